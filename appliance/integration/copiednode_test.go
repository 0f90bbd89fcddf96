package integration

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// copiedNode is a copy of the machine of n4 with other addresses. Only the last node dials all others, so the outcome does not depend on the leader.
type copiedNode struct {
	t           *testing.T
	dir, config string
}

// copyLastNode copies n4, which must be paused or dead.
func copyLastNode(t *testing.T, d *demo) copiedNode {
	from, dir := filepath.Join(d.dir, "n4"), filepath.Join(t.TempDir(), "n4")
	must(t, runLimit, "cp", "-a", "--sparse=always", from, dir)
	c := copiedNode{t, dir, filepath.Join(dir, "petal.toml")}
	text, err := os.ReadFile(c.config)
	if err != nil {
		t.Fatal(err)
	}
	moved := strings.NewReplacer(from, dir, "127.0.0.4:", "127.0.0.7:", "127.0.1.4:", "127.0.1.7:", "127.0.2.4:", "127.0.2.7:")
	if err := os.WriteFile(c.config, []byte(moved.Replace(string(text))), 0o600); err != nil {
		t.Fatal(err)
	}
	os.Remove(filepath.Join(dir, "pid"))
	return c
}

func (c copiedNode) start() {
	cmd := command(c.t, binary, "serve", "--config", c.config)
	if err := cmd.Start(); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	c.awaitServing()
}

func (c copiedNode) awaitServing() {
	eventually(c.t, healLimit, "the copy serves", func() bool {
		st, err := api.NewClient(filepath.Join(c.dir, "admin.sock")).Status(c.t.Context())
		return err == nil && st.Cluster.Lease
	})
}

func wantAlreadyRunning(t *testing.T, config, at string) {
	t.Helper()
	if o := run(t, runLimit, binary, "serve", "--config", config); o.status != 3 || !strings.Contains(o.stderr, "already running at "+at) {
		t.Fatalf("a second process of n4 ended with status %d:\n%s", o.status, ends(o.stderr))
	}
}

// TestCopiedNodeIsRefused starts the copy of a running node while no other node could tell it of the original.
func TestCopiedNodeIsRefused(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	d := startCluster(t, t.TempDir(), "--size", "64MiB")
	d.play("pause", 4)
	c := copyLastNode(t, d)
	d.play("resume", 4)
	d.play("kill", 1, 2, 3)
	wantAlreadyRunning(t, c.config, "127.0.1.4:")
}

// TestCopiedNodeStays moves a node to another machine, and then starts the old machine again.
func TestCopiedNodeStays(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "64MiB")
	d.play("kill", 4)
	c := copyLastNode(t, d)
	c.start()
	wantAlreadyRunning(t, filepath.Join(d.dir, "n4", "petal.toml"), "127.0.1.7:")
	d.well("disk", "create", "later", "--open", "--size", "64MiB")
	eventually(t, healLimit, "the copy follows the cluster", func() bool {
		_, err := api.NewClient(filepath.Join(c.dir, "admin.sock")).Disk(t.Context(), "later")
		return err == nil
	})
	c.awaitServing()
}

// TestCopiedNodeSupersedes starts a copy that cannot reach the original. The copy becomes the node, and the original says so.
func TestCopiedNodeSupersedes(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "64MiB")
	d.play("pause", 4)
	c := copyLastNode(t, d)
	c.start()
	d.play("resume", 4)
	eventually(t, healLimit, "the original says why it serves nothing", func() bool {
		o := d.at(4, "status")
		return o.status == 1 && strings.Contains(o.stdout, "[node-duplicate]") && strings.Contains(o.stdout, "state    suspended")
	})
	c.awaitServing()
	l := d.loadOn(1, 2, scaledLoad())
	l.await(8)
	l.finish()
}
