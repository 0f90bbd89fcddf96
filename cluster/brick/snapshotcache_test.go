package brick

import (
	"testing"

	"petal/placement"
)

// TestCacheAfterSnapshot checks that data cached before a snapshot is served from memory after it, and that a
// late commit to the old epoch is visible at the new one.
func TestCacheAfterSnapshot(t *testing.T) {
	g := newRig(13, nil)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	put := func(epoch placement.Epoch, m placement.Mask) {
		t.Helper()
		if err := g.append(&modelRecord{r: &Record{Key: placement.Key{Family: 1, Node: epoch, Chunk: 1}}, mask: m}); err != nil {
			t.Fatal(err)
		}
		if err := g.destageAll(); err != nil {
			t.Fatal(err)
		}
	}
	put(1, placement.Full)
	reads := g.b.Stats().Reads
	check := func(epoch placement.Epoch, atOnce bool) {
		t.Helper()
		over := false
		op := &ReadOp{Family: 1, Lineage: g.lineage(epoch), Chunk: 1, Count: placement.BlocksPerChunk, Done: func(*ReadOp) { over = true }}
		if g.b.Read(op); over != atOnce {
			t.Errorf("epoch %d: a hit: %v, want %v", epoch, over, atOnce)
		}
		for g.b.Step() {
		}
		op.Bufs.Release()
		for range 8 {
			if err := g.verify(epoch, 1); err != nil {
				t.Fatal(err)
			}
		}
		if n := g.b.Stats().Reads - reads; n != 0 {
			t.Errorf("epoch %d: %d reads of the disk", epoch, n)
		}
	}
	check(1, true)
	check(4, false) // the cache does not know yet that the intermediate epochs are empty
	check(4, true)
	put(3, 1<<2)
	check(4, false)
	check(4, true)
	put(4, 1<<5)
	check(4, true)
	check(3, false)
	check(2, false)
	check(4, true)
}
