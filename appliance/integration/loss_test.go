package integration

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"petal/tools/testenv"
)

// TestLossIsTold replaces the brick that has the only copy of a disk with an empty one. Hosts then read
// zeros, and the node must report the loss, even after a restart, until an administrator clears it.
func TestLossIsTold(t *testing.T) {
	testenv.PastLoss(t)
	n := startNode(t, "")
	n.createDisk(t, "data", 1<<20)
	n.stop()
	if err := os.RemoveAll(filepath.Join(n.dir, "brick")); err != nil {
		t.Fatal(err)
	}
	serve := command(t, binary, "serve", "--config", n.file(), "--accept-loss")
	if err := serve.Start(); err != nil {
		t.Fatal(err)
	}
	eventually(t, healLimit, "the node serves with an empty brick", func() bool {
		_, err := n.client().Status(context.Background())
		return err == nil
	})
	serve.Process.Signal(syscall.SIGTERM)
	serve.Wait()
	n.start(t)
	n.createDisk(t, "later", 1<<20)
	for _, c := range []struct {
		args   []string
		status int
		words  string
	}{
		{[]string{"status"}, 1, "[data-lost] data of disk data is"},
		{[]string{"cluster", "status"}, 1, "`petal disk set data --clear-loss`"},
		{[]string{"disk", "list"}, 0, "DATA LOST"},
		{[]string{"disk", "show", "data"}, 0, `[data-lost] 100% of disk "data"`},
		{[]string{"disk", "show", "data", "--json"}, 0, `"lost_links": 128`},
		{[]string{"disk", "show", "later"}, 0, "healthy"},
		{[]string{"disk", "set", "data", "--clear-loss"}, 0, "healthy"},
		{[]string{"status"}, 0, ""},
	} {
		if o := n.petal(t, c.args...); o.status != c.status || !strings.Contains(o.stdout, c.words) {
			t.Errorf("petal %s: status %d, want %d and %q\n%s%s", strings.Join(c.args, " "), o.status, c.status, c.words, o.stdout, o.stderr)
		}
	}
}
