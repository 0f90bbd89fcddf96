package integration

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petal/tools/testenv"
)

// rot restarts a node, and meanwhile changes a byte of the given block in its first data file.
func (n *node) rot(t *testing.T, block []byte) {
	t.Helper()
	n.stop()
	file := filepath.Join(n.dir, "brick", "data", "00000000")
	data, err := os.ReadFile(file)
	at := bytes.Index(data, block)
	if err != nil || at < 0 {
		t.Fatalf("the block is not in %s: %v", file, err)
	}
	data[at]++
	if err := os.WriteFile(file, data, 0o600); err != nil {
		t.Fatal(err)
	}
	n.start(t)
}

// TestExportOfDamagedDisk checks that an export names a block without a good copy and leaves no file, and that its hint works.
func TestExportOfDamagedDisk(t *testing.T) {
	testenv.Long(t)
	n, block := startNode(t, ""), blockOf("this block is going to rot")
	write := func() {
		t.Helper()
		if err := openDisk(t, n.portals[0], "iqn.2026-11.petal:data").Write(t.Context(), 0, block); err != nil {
			t.Fatal(err)
		}
	}
	n.createDisk(t, "data", 1<<20)
	write()
	n.rot(t, block)

	image := filepath.Join(t.TempDir(), "data.img")
	o := n.petal(t, "disk", "export", "data", image)
	if o.status != 1 || !strings.Contains(o.stderr, `at offset 0 of disk "data" cannot be read`) || !strings.Contains(o.stderr, "overwrite them") {
		t.Errorf("status %d\n%s", o.status, o.stderr)
	}
	if _, err := os.Stat(image); err == nil {
		t.Fatal("the failed export has left a file")
	}
	write()
	n.ask(t, "disk", "export", "data", image)
	if got, err := os.ReadFile(image); err != nil || !bytes.HasPrefix(got, block) {
		t.Errorf("the image lacks the new block: %v", err)
	}
}

// TestBackupOfDamagedCopyByMap damages a block that only a copy by map still uses. The backup must fail and name the block.
// Once the snapshot of the copy is deleted, as the manual advises, a backup must save all other blocks.
func TestBackupOfDamagedCopyByMap(t *testing.T) {
	testenv.Long(t)
	const size, second = 8 << 20, 64 << 10
	n, vault, block, intact := startNode(t, ""), newVault(t, nil), blockOf("this block is going to rot"), blockOf("intact")
	n.createDisk(t, "data", size)
	n.ask(t, "disk", "set", "data", "--offload", "map")
	host, ctx := gaugedCopy{offloader{openDisk(t, n.portals[0], "iqn.2026-11.petal:data"), t}, size / 2 / 512}, t.Context()
	if err := cmp.Or(host.Write(ctx, 0, block), host.Write(ctx, second/512, intact), host.byODX(1, 0, 2048), host.Write(ctx, 0, intact)); err != nil {
		t.Fatal(err)
	}
	sources, err := n.client().Snapshots(ctx, "data")
	if err != nil || len(sources) != 1 {
		t.Fatalf("the snapshots after a copy by map are %v: %v", sources, err)
	}
	source := sources[0].String()
	n.rot(t, block)

	n.wants(t, 6, source, "cluster", "scrub", "now", "--wait")
	n.wants(t, 0, "", vault.add("s")...)
	n.wants(t, 0, "", "backup", "plan", "set", "data", "--store", "s", "--every", "366d")
	n.wants(t, 7, fmt.Sprint("4096 bytes at offset ", size/2), "backup", "now", "data")
	n.wants(t, 1, "[backup-failing]", "status")

	n.wants(t, 0, "", "snapshot", "delete", source)
	eventually(t, healLimit, "the snapshot is gone", func() bool { return !strings.Contains(n.petal(t, "snapshot", "list").stdout, source) })
	n.wants(t, 6, "4 KiB of the disk was already lost", "backup", "now", "data")
	image, want := filepath.Join(t.TempDir(), "image"), make([]byte, size)
	for _, off := range []int{0, second, size/2 + second} {
		copy(want[off:], intact)
	}
	n.wants(t, 6, "has zeros there", vault.restore("data", "--image", image)...)
	if got, err := os.ReadFile(image); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the backup lacks more than the damaged block: %v", err)
	}
}
