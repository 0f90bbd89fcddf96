package integration

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// disked returns a node with the given number of bricks, each with a small journal.
func disked(t *testing.T, name string, disks int) *node {
	t.Helper()
	text := "[cluster]\nlisten = \"127.0.0.1:" + strconv.Itoa(freePort(t)) + "\"\n"
	for range disks {
		text += fmt.Sprintf("[[brick]]\npath = %q\njournal = \"256MiB\"\n", t.TempDir())
	}
	n := &node{dir: t.TempDir(), log: &syncBuffer{}}
	n.writeConfig(t, text)
	n.edit(t, "[node]\n", fmt.Sprintf("[node]\nname = %q\n", name))
	n.edit(t, "scale = 5", "scale = 1")
	return n
}

// brick returns a node's brick as the cluster knows it. Its path is empty if it does not exist.
func (n *node) brick(t *testing.T, node string, number uint32) (found api.NodeBrick) {
	t.Helper()
	nodes, err := n.client().Nodes(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	for _, x := range nodes {
		for _, b := range x.Bricks {
			if x.Name == node && b.Number == number {
				found = b
			}
		}
	}
	return found
}

// withoutAsyncIO makes the test's nodes write their journals with pwritev, because strace cannot select the calls of
// io_submit by file.
func withoutAsyncIO(t *testing.T) { t.Setenv("PETAL_ASYNC_IO", "off") }

// breaks makes all further writes to a brick's journal fail, as if its drive had been pulled. See withoutAsyncIO.
func (n *node) breaks(t *testing.T, path string) {
	t.Helper()
	defer inject(t, n.status(t).PID, writeCalls, "error=EIO", journalFiles(path)...)()
	eventually(t, healLimit, "the brick has failed", func() bool {
		for _, b := range n.status(t).Bricks {
			if b.Path == path {
				return b.State == "failed"
			}
		}
		return false
	})
}

// TestDisksComeAndGo adds one drive to a node, drains and removes a second, and pulls a third, under verified
// load. Data must move to the new drive and off the drained one. The pulled drive's data must be rebuilt as
// soon as it is declared lost. Hosts must see no error and lose no data.
func TestDisksComeAndGo(t *testing.T) {
	testenv.Long(t)
	withoutAsyncIO(t)
	testenv.Need(t, testenv.Strace)
	a, b := disked(t, "n1", 3), disked(t, "n2", 2)
	must(t, runLimit, binary, "cluster", "init", "--config", a.file())
	a.start(t)
	token, err := a.client().CreateToken(context.Background(), api.NewToken{})
	if err != nil {
		t.Fatal(err)
	}
	must(t, runLimit, binary, "node", "join", "--config", b.file(), "--token", token.Token)
	b.start(t)
	eventually(t, healLimit, "both are up, with all disks", func() bool {
		return a.brick(t, "n1", 2).State == "ok" && a.brick(t, "n2", 1).State == "ok"
	})
	a.createDisk(t, "data", 128<<20)
	l := startLoad(t, a.url("data"), "--portals", b.portals[0], "--sessions", "2", scaledLoad())

	fresh := filepath.Join(t.TempDir(), "disk3")
	if o := b.petal(t, "brick", "add", fresh, "--force", "--journal", "256MiB"); o.status != 0 {
		t.Fatalf("status %d\n%s", o.status, o.stderr)
	}
	eventually(t, healLimit, "data has moved to the new disk", func() bool { return a.brick(t, "n2", 2).Links > 30 })
	l.flows()

	old := a.brick(t, "n1", 1).Path
	if o := a.petal(t, "brick", "remove", "n1", old); o.status != 5 || !strings.Contains(o.stderr, "it holds") {
		t.Errorf("removing a disk with data: status %d\n%s", o.status, o.stderr)
	}
	if o := b.petal(t, "brick", "drain", "n1", old, "--wait"); o.status != 0 || !strings.Contains(o.stdout, "holds no data: safe to pull") {
		t.Fatalf("status %d\n%s%s", o.status, o.stdout, o.stderr)
	}
	if o := a.petal(t, "brick", "remove", "n1", "1"); o.status != 0 || o.stderr != "" {
		t.Fatalf("status %d\n%s", o.status, o.stderr)
	}
	if st := a.status(t); len(st.Bricks) != 2 {
		t.Errorf("the disks are %+v", st.Bricks)
	}
	l.flows()

	b.breaks(t, b.status(t).Bricks[1].Path)
	l.flows()
	if o := a.petal(t, "brick", "drain", "n2", "1", "--wait"); o.status != 0 {
		t.Fatalf("status %d\n%s", o.status, o.stderr)
	}
	if o := b.petal(t, "brick", "remove", "n2", "1"); o.status != 0 || o.stderr != "" {
		t.Fatalf("status %d\n%s", o.status, o.stderr)
	}
	eventually(t, healLimit, "the disk has all its copies", func() bool {
		d, err := a.client().Disk(context.Background(), "data")
		return err == nil && d.Health.State == "healthy"
	})
	l.flows()
	r := l.finish()
	t.Logf("longest stall %v, %d sectors judged", stall(r), r.Verified.SectorsJudged)
	b.stop() // each node restarts with the bricks that its file lists now
	b.start(t)
	eventually(t, healLimit, "it has the new disk and the first", func() bool {
		st := b.status(t)
		return len(st.Bricks) == 2 && st.Bricks[1].Path == fresh && st.Bricks[1].State == "ok"
	})
}

// TestRemovedBrickIsStillConfigured removes a drive as the dashboard does, so that petal.toml still lists it. It must stay out of
// use through reloads and restarts, also with an empty mount point, until `petal drive add` names it.
func TestRemovedBrickIsStillConfigured(t *testing.T) {
	testenv.Long(t)
	t.Run("removed by this version", func(t *testing.T) { removedBrickIsStillConfigured(t, binary) })
	t.Run("removed by 0.4", func(t *testing.T) { removedBrickIsStillConfigured(t, testenv.Need(t, testenv.Petal04)) })
}

func removedBrickIsStillConfigured(t *testing.T, program string) {
	n := disked(t, "n1", 2)
	must(t, runLimit, program, "cluster", "init", "--config", n.file())
	n.run(t, command(t, program, "serve", "--config", n.file()))
	eventually(t, healLimit, "it has both drives", func() bool { return n.brick(t, "n1", 1).State == "ok" })
	path := n.brick(t, "n1", 1).Path
	listed, err := os.ReadFile(n.file())
	if err == nil {
		err = n.client().RemoveBrick(t.Context(), "n1", 1)
	}
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, healLimit, "the drive is closed", func() bool { return len(n.status(t).Bricks) == 1 })
	staysUnused := func(after string) {
		t.Helper()
		eventually(t, healLimit, "the node has looked at the drive", func() bool {
			st := n.status(t)
			return len(st.UnusedBricks) > 0 || len(st.Bricks) > 1 && !st.Bricks[1].Opening
		})
		if st := n.status(t); len(st.Bricks) != 1 || len(st.Problems) > 0 {
			t.Fatalf("after %s, the drives are %+v, and the problems %q", after, st.Bricks, st.Problems)
		}
	}
	n.stop()
	n.start(t)
	staysUnused("a restart")
	n.wants(t, 0, "petal drive add "+path, "status")
	n.wants(t, 0, "is in use", "drive", "add", path, "--force", "--capacity", "2GiB")
	if text, _ := os.ReadFile(n.file()); strings.Count(string(text), "256MiB") != 2 || !strings.Contains(string(text), `capacity = "2GiB"`) {
		t.Errorf("petal.toml has become\n%s", text)
	}

	n.wants(t, 0, "is removed: safe to pull\n", "drive", "remove", "n1", path)
	if err := errors.Join(os.RemoveAll(path), os.Mkdir(path, 0o700), os.WriteFile(n.file(), listed, 0o600), n.client().Reload(t.Context())); err != nil {
		t.Fatal(err)
	}
	staysUnused("a reload of the old file")
	if files, _ := os.ReadDir(path); len(files) > 0 {
		t.Errorf("the mount point has the files %v", files)
	}
	n.wants(t, 0, "is removed", "drive", "remove", "n1", path)
	if unused := n.status(t).UnusedBricks; len(unused) > 0 {
		t.Errorf("petal.toml still lists %q", unused)
	}
	n.wants(t, 0, "is in use", "drive", "add", path, "--force", "--journal", "256MiB")
}
