package integration

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petal/appliance/api"
)

// TestRemote checks that a token allows what its role permits until it is removed, that admin.listen can be
// set and changed while the node runs, and that the log records who did what.
func TestRemote(t *testing.T) {
	n := startNode(t, "")
	ctx, address := context.Background(), fmt.Sprintf("127.0.0.1:%d", freePort(t))
	reload := func(old, new string) {
		t.Helper()
		n.edit(t, old, new)
		if err := n.client().Reload(ctx); err != nil {
			t.Fatal(err)
		}
	}
	token := must(t, runLimit, binary, "access", "create", "ci", "--role", "operator", "--expires", "90d", "--admin", filepath.Join(n.dir, "admin.sock"))
	file := filepath.Join(n.dir, "token")
	if err := os.WriteFile(file, []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}
	reload("", "listen = \""+address+"\"\n") // appended to [admin], the last table
	must(t, runLimit, binary, "disk", "create", "data", "--open", "--size", "64M", "--node", address, "--token-file", file)

	c, err := api.NewRemoteClient(address, token)
	if err != nil {
		t.Fatal(err)
	}
	refused := func(err error, want api.Kind) {
		t.Helper()
		if e, ok := errors.AsType[*api.Error](err); !ok || e.Kind != want {
			t.Errorf("%#v, want it to be %s", err, want)
		}
	}
	refused(c.RemoveNode(ctx, "x"), api.Forbidden)
	moved := fmt.Sprintf("127.0.0.2:%d", freePort(t))
	reload(address, moved)
	_, err = c.Status(ctx)
	refused(err, api.Unreachable)
	if c, err = api.NewRemoteClient(moved, token); err != nil {
		t.Fatal(err)
	}
	if disks, err := c.Disks(ctx); err != nil || len(disks) != 1 {
		t.Errorf("%+v, %v", disks, err)
	}
	if err := n.client().RemoveAccess(ctx, "ci"); err != nil {
		t.Fatal(err)
	}
	_, err = c.Disks(ctx)
	refused(err, api.Unauthorized)
	n.stop()
	for _, want := range []string{`who="token ci" what="create disk"`, `who="token ci" what="remove node"`,
		fmt.Sprintf(`who="uid %d" what="remove access token"`, os.Getuid()), "a request over the network was refused"} {
		if !strings.Contains(n.log.String(), want) {
			t.Errorf("the log does not say %s", want)
		}
	}
	if strings.Contains(n.log.String(), strings.TrimSpace(token)) {
		t.Error("the log holds a token")
	}
}
