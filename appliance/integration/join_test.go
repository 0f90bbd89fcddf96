package integration

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"petal/appliance/api"
)

// TestJoinAfterStart checks that an empty node that has been started before can join like a new one, with
// files owned by the directory's owner. A node with a disk is refused and keeps the disk. A name set later in
// petal.toml renames the node, unless it is taken.
func TestJoinAfterStart(t *testing.T) {
	ctx := context.Background()
	first, second := startNode(t, ""), startNode(t, "")
	first.stop()
	first.edit(t, "", fmt.Sprintf("[cluster]\nlisten = \"127.0.0.1:%d\"\n", freePort(t)))
	first.edit(t, "[node]\n", "[node]\nname = \"n1\"\n")
	must(t, runLimit, binary, "cluster", "init", "--config", first.file())
	first.start(t)
	token, err := first.client().CreateToken(ctx, api.NewToken{})
	if err != nil {
		t.Fatal(err)
	}
	join := func() outcome {
		return run(t, runLimit, binary, "node", "join", "--config", second.file(), "--token", token.Token)
	}

	second.createDisk(t, "data", 1<<20)
	second.stop()
	listen := fmt.Sprintf("[cluster]\nlisten = \"127.0.0.1:%d\"\n", freePort(t))
	second.edit(t, "", listen)
	if o := join(); o.status == 0 || !strings.Contains(o.stderr, "disk data") || !strings.Contains(o.stderr, "petal cluster init") {
		t.Fatalf("a node with a disk: status %d\n%s", o.status, o.stderr)
	}
	second.edit(t, listen, "")
	second.start(t)
	if _, err := second.client().Disk(ctx, "data"); err != nil {
		t.Errorf("the disk of a node that was refused: %v", err)
	}
	for _, o := range []outcome{second.petal(t, "disk", "delete", "data", "--permanently"), second.petal(t, "target", "delete", "iqn.2026-11.petal:data")} {
		if o.status != 0 && !strings.Contains(o.stderr, "not found") {
			t.Fatal(o.stderr)
		}
	}
	second.stop()

	second.edit(t, "", listen)
	second.edit(t, "[node]\n", "[node]\nname = \"n2\"\n")
	owner := os.Geteuid()
	if owner == 0 {
		owner = 65534
		second.give(t, owner)
	}
	if o := join(); o.status != 0 {
		t.Fatalf("an empty node: status %d\n%s", o.status, o.stderr)
	}
	second.wantOwner(t, owner)

	known := func(name, site string) func() bool {
		return func() bool {
			nodes, err := first.client().Nodes(ctx)
			return err == nil && slices.ContainsFunc(nodes, func(n api.Node) bool { return n.ID == 2 && n.Name == name && n.Site == site && n.State == "up" })
		}
	}
	second.start(t)
	if o := second.petal(t, "disk", "create", "early", "--open", "--size", "1MiB"); o.status != 0 {
		t.Errorf("a disk at once: %s", o.stderr)
	}
	eventually(t, healLimit, "the node is up", known("n2", ""))
	if o := first.petal(t, "node", "list"); strings.Count(o.stdout, first.status(t).Version) != 2 {
		t.Errorf("not the versions of both nodes:\n%s", o.stdout)
	}
	second.stop()
	second.wantOwner(t, owner)
	second.edit(t, "\"n2\"", "\"n3\"")
	second.edit(t, "[cluster]\n", "[cluster]\nsite = \"rack-7\"\n")
	second.start(t)
	eventually(t, healLimit, "it is called what its file says", known("n3", "rack-7"))
	second.stop()
	second.edit(t, "\"n3\"", "\"n1\"")
	second.start(t)
	eventually(t, healLimit, "the status says why it is not", func() bool {
		st := second.status(t)
		return st.Node == "n3" && strings.Contains(strings.Join(st.Problems, "\n"), "did not accept the node's name \"n1\" from petal.toml")
	})
}

// wantOwner checks that one user owns all files of a node.
func (n *node) wantOwner(t *testing.T, uid int) {
	t.Helper()
	filepath.WalkDir(n.dir, func(path string, _ fs.DirEntry, err error) error {
		if info, err := os.Lstat(path); err != nil || int(info.Sys().(*syscall.Stat_t).Uid) != uid {
			t.Errorf("%s is not of user %d (%v)", path, uid, err)
		}
		return nil
	})
}

// give makes a user the owner of all files of a node.
func (n *node) give(t *testing.T, uid int) {
	t.Helper()
	if err := filepath.WalkDir(n.dir, func(path string, _ fs.DirEntry, err error) error { return os.Lchown(path, uid, uid) }); err != nil {
		t.Fatal(err)
	}
	for dir := filepath.Dir(n.dir); dir != os.TempDir() && dir != "/"; dir = filepath.Dir(dir) {
		if err := os.Chmod(dir, 0o755); err != nil { // so that the user can reach the files
			t.Fatal(err)
		}
	}
}

func (n *node) petal(t *testing.T, args ...string) outcome {
	return run(t, runLimit, binary, append(args, "--admin", filepath.Join(n.dir, "admin.sock"))...)
}
