package integration

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// pausedWriter calls a function before it accepts the first byte.
type pausedWriter struct{ first func() }

func (w *pausedWriter) Write(b []byte) (int, error) {
	if w.first != nil {
		w.first()
		w.first = nil
	}
	return len(b), nil
}

// TestTokenFromUseToRemoval follows a token through a cluster that logs only errors. Its requests must appear
// in the audit log and the events. Removing it on one node must end its download from another. A node that
// restarts without a quorum must accept tokens only for its status.
func TestTokenFromUseToRemoval(t *testing.T) {
	testenv.Long(t)
	d, ctx := startDemo(t, t.TempDir(), "--nodes", "3", "--set", longLeases, "--set", `log.level="error"`), t.Context()
	clientFor := func(name string) *api.Client {
		c, err := api.NewRemoteClient(d.dashboard(2), d.token(name))
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	ci, other := clientFor("ci"), clientFor("other")
	image, data := filepath.Join(t.TempDir(), "image"), make([]byte, 32<<20) // more than the buffers of a connection
	rand.NewChaCha8([32]byte{}).Read(data)
	if err := os.WriteFile(image, data, 0o600); err != nil {
		t.Fatal(err)
	}
	d.well("disk", "import", "--open", "--format", "raw", image, "data")
	_, created := ci.CreateDisk(ctx, api.NewDisk{Name: "small", Size: 1 << 20, NoExport: true})
	_, mapped := ci.MapDisk(ctx, "iqn.2026-11.petal:data", api.Mapping{Disk: "small", Open: true})
	_, cut := ci.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{"data"}, Name: "s"})
	if err := errors.Join(created, mapped, cut, ci.Send(ctx, "data", api.Contents{Snapshot: "s"}, io.Discard)); err != nil {
		t.Fatal(err)
	}
	err := ci.Send(ctx, "data", api.Contents{Snapshot: "s"}, &pausedWriter{func() { d.well("access", "remove", "ci") }})
	if err == nil {
		t.Error("the download has run to its end")
	}
	if _, err := ci.Disks(ctx); err == nil {
		t.Error("the token is still accepted")
	}

	events := d.well("events")
	for _, want := range []string{`created disk small .* \(by token ci from 127\.[\d.]+\)`,
		`mapped disk small as LUN .* \(by token ci from`, `created snapshot s of .* \(by token ci from`,
		fmt.Sprintf(`removed access token ci \(by uid %d on n1\)`, os.Getuid())} {
		if !regexp.MustCompile(want).MatchString(events) {
			t.Errorf("no event matches %s:\n%s", want, events)
		}
	}
	const download = `who="token ci" what="send contents" request.name=data .*request.snapshot=s outcome=`
	for _, want := range []string{download + `started from=127\.`, download + `done from=127\.[\d.:]+ bytes=33\d{6}`,
		download + `"the cluster does not know this token`,
		`was refused.* from=127\.[\d.]+ why="GET /v1/disks: `} {
		eventually(t, runLimit, "the log of n2 matches "+want, func() bool { return regexp.MustCompile(want).MatchString(d.logOf(2)) })
	}
	if want := `who="uid \d+" what="remove access token" .* from="admin socket, pid \d+"`; !regexp.MustCompile(want).MatchString(d.logOf(1)) {
		t.Errorf("the log of n1 does not match %s", want)
	}

	d.play("kill", 1, 2, 3)
	alone := command(t, binary, "demo", "start", "--dir", d.dir, "2") // it returns when n2 serves
	if err := alone.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { alone.Process.Kill(); alone.Wait() })
	eventually(t, healLimit, "n2 shows its status", func() bool { _, err := other.Status(ctx); return err == nil })
	_, err = other.Disks(ctx)
	if e, ok := errors.AsType[*api.Error](err); !ok || e.Kind != api.Unavailable {
		t.Errorf("without a quorum: %v", err)
	}
	d.play("start", 1)
	eventually(t, healLimit, "n2 accepts the token again", func() bool { _, err := other.Disks(ctx); return err == nil })
}
