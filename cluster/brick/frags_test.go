package brick

import (
	"syscall"
	"testing"

	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/placement"
	"petal/tools/testenv"
)

// TestFrags checks that random 4 KiB writes after a snapshot take little more space than their size, and that
// a chunk with more than a few blocks moves to an extent and frees its slots.
func TestFrags(t *testing.T) {
	g := newRig(13, nil)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	g.epoch = 2
	put := func(c, i int) {
		t.Helper()
		k := placement.Key{Family: 1, Node: 2, Chunk: placement.Chunk(c)}
		if err := g.append(&modelRecord{r: &Record{Key: k}, mask: 1 << i}); err != nil {
			t.Fatal(err)
		}
	}
	used := func(when string, extents int64, bytes int64) {
		t.Helper()
		if err := g.audit(); err != nil {
			t.Fatalf("%s: %v", when, err)
		}
		if g.b.alloc.Counts().Used != extents || g.b.Usage(1, 0) != bytes {
			t.Errorf("%s: %d extents and %d bytes are used, want %d and %d", when, g.b.alloc.Counts().Used, g.b.Usage(1, 0), extents, bytes)
		}
	}
	for c := range 40 {
		put(c, c%16)
	}
	used("40 blocks of 40 chunks", 3, 40<<12)
	for c := range 8 {
		put(c, c%16) // overwritten in place
		put(c, (c+1)%16)
	}
	used("8 more", 3, 48<<12)
	for i := range 4 * 5 {
		put(i/5, i%5)
	}
	used("four chunks have 5", 7, 40<<12+4*extent.Size)
	for c := 40; c < 44; c++ {
		put(c, 0)
	}
	used("four slots used again", 7, 44<<12+4*extent.Size)
	for c := range 44 {
		if err := g.verify(2, placement.Chunk(c)); err != nil {
			t.Fatal(err)
		}
	}
	g.crash()
	if err := g.restart(nil); err != nil {
		t.Fatal(err)
	}
	used("after a crash", 7, 44<<12+4*extent.Size)
}

// TestFragsOfEpochs checks that each epoch has its own frag extents, which are freed with it, and that the
// blocks of a record are adjacent.
func TestFragsOfEpochs(t *testing.T) {
	g := newRig(13, nil)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	for c := range 8 {
		for epoch := placement.Epoch(1); epoch < 4; epoch++ {
			k := placement.Key{Family: 1, Node: epoch, Chunk: placement.Chunk(c)}
			if err := g.append(&modelRecord{r: &Record{Key: k}, mask: 1<<3 | 1<<9}); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := g.audit(); err != nil {
		t.Fatal(err)
	}
	epochs := map[uint64]placement.Epoch{}
	err := g.b.pmap.Scan([]byte{pmap.KeyData}, []byte{pmap.KeyData + 1}, func(k placement.Key, e *pmap.Entry) error {
		if x := e.Slot[3].Extent(); epochs[x] != 0 && epochs[x] != k.Node {
			t.Errorf("extent %d has slots of epochs %d and %d", x, epochs[x], k.Node)
		} else {
			epochs[x] = k.Node
		}
		if e.Slot[9] != e.Slot[3]+1 {
			t.Errorf("%+v: slots %#x and %#x", k, e.Slot[3], e.Slot[9])
		}
		return nil
	})
	if err != nil || len(epochs) != 3 {
		t.Errorf("%d extents, %v", len(epochs), err)
	}
}

// TestFullOfFrags checks that a full brick overwrites blocks in slots in place, even just after other blocks
// of the chunk were zeroed. The zeroed blocks have lost their space.
func TestFullOfFrags(t *testing.T) {
	g := newRig(14, func(o *Options) { o.CapacityBytes = o.capacityFor(8) })
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	put := func(c int, m placement.Mask, kind Kind) error {
		return g.append(&modelRecord{r: &Record{Kind: kind, Key: placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(c)}}, mask: m})
	}
	n := 0
	for err := error(nil); err == nil; n++ {
		if err = put(n, 0b1011, Write); err == nil {
			err = g.destageAll()
		} else if err != syscall.ENOSPC {
			t.Fatal(err)
		}
	}
	if n--; n < 7*16/3 {
		t.Fatalf("8 extents took only %d chunks of 3 blocks", n)
	}
	for c := range n {
		if err := put(c, 0b1010, Write); err != nil {
			t.Fatalf("chunk %d of %d is overwritten: %v", c, n, err)
		}
		if err := put(c, 0b0010, Zero); err != nil {
			t.Fatal(err)
		}
		if err := put(c, 0b0010, Write); c == 0 && err != syscall.ENOSPC {
			t.Fatalf("block that was zeroed: %v, want ENOSPC", err)
		}
		if err := g.destageAll(); err != nil {
			t.Fatalf("chunk %d: %v", c, err)
		}
		if err := g.verify(1, placement.Chunk(c)); err != nil {
			t.Fatal(err)
		}
	}
	if err := g.audit(); err != nil {
		t.Fatal(err)
	}
}

// TestGiveBack checks that the extents that small writes reserve but do not need are returned to the file
// system if they stay unused between two map flushes.
func TestGiveBack(t *testing.T) {
	testenv.Long(t)
	testenv.NoRace(t)
	g := newRig(15, func(o *Options) { o.CapacityBytes = 0 })
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	const chunks = 4 * extent.Step
	for c := range placement.Chunk(chunks) {
		if err := g.append(&modelRecord{r: &Record{Key: placement.Key{Family: 1, Node: 1, Chunk: c}}, mask: 1}); err != nil {
			t.Fatal(err)
		}
	}
	backed := g.b.alloc.Counts().Free + g.b.alloc.Counts().Used
	if backed < chunks {
		t.Fatalf("%d chunks have only %d extents", chunks, backed)
	}
	for range 3 {
		if err := g.audit(); err != nil {
			t.Fatal(err)
		}
	}
	if a := g.b.alloc.Counts(); a.Used != chunks/16 || a.Free < 2*extent.Step || a.Free > 3*extent.Step {
		t.Errorf("of %d extents %d are used and %d free", backed, a.Used, a.Free)
	}
	if err := g.verify(1, 7); err != nil {
		t.Error(err)
	}
}
