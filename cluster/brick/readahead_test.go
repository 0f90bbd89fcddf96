package brick

import (
	"fmt"
	"testing"

	"petal/cluster/brick/pmap"
	"petal/journal/vfs"
	"petal/placement"
)

// TestReadAhead checks how far a prefetch of one chunk reads ahead.
func TestReadAhead(t *testing.T) {
	const chunks, moved = 64, 50 // the chunk "moved" lies apart from the others
	g, fault, must := startFaultRig(t)
	key := func(i int) placement.Key { return placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(i)} }
	for i := range chunks {
		must(g.append(&modelRecord{r: &Record{Key: key(i), Ahead: RunChunks - 1 - i%RunChunks}, mask: placement.Full}))
	}
	must(g.destageAll())
	must(g.append(&modelRecord{r: &Record{Key: key(moved)}, mask: placement.Full}))
	must(g.destageAll())
	prefetch := func(i, after int) {
		g.b.Prefetch(Prefetch{Family: 1, Lineage: []placement.Epoch{1}, First: key(i).Chunk, Count: 1, Awaited: after > 0, HardDisk: true, AheadAfter: after})
		for g.b.Step() {
		}
	}
	// ahead caches the chunks before "at" that the picture marks with a c, and returns the number of chunks read ahead.
	ahead := func(picture string, at int) (n int) {
		g.o.Cache.DropFamily(1)
		for i, c := range picture {
			if c == 'c' {
				prefetch(at-len(picture)+i, 0)
			}
		}
		prefetch(at, 4)
		for i := at + 1; i < chunks; i++ {
			if g.o.Cache.Has(key(i)) != 0 {
				n++
			}
		}
		return n
	}
	for picture, want := range map[string]int{"": 0, "ccc": 0, "cccc": 4, "cccccccccccc": 12, "cc..cc.": 7, "cccc...cccc": 4, "cccc...": 0} {
		if n := ahead(picture, 20); n != want {
			t.Errorf("after %q, %d chunks were read ahead, want %d", picture, n, want)
		}
	}
	if n := ahead("cccccccc", moved-3); n != 2 {
		t.Errorf("%d chunks were read ahead, although only 2 are adjacent", n)
	}

	g.b.reader.sweep.waiting = make([]sweepTurn, aheadShared/5-1)
	for i := range g.b.reader.sweep.waiting {
		g.b.reader.sweep.waiting[i].start = make(chan struct{})
	}
	if n := ahead("cccccccc", 20); n != 5 {
		t.Errorf("%d chunks were read ahead in front of a long queue, want 5", n)
	}
	g.b.reader.sweep = sweep{}

	var e pmap.Entry
	must(g.b.pmap.Lookup(key(26), &e))
	plan, err := vfs.ParsePlan(fmt.Sprintf("read data/* at=%d+512 fail EIO", e.Place(0).Offset()))
	must(err)
	fault.SetPlan(plan)
	ahead("cccccccc", 20)
	if prefetch(21, 4); g.o.Cache.Has(key(21)) != placement.Full {
		t.Error("the next request includes the unreadable sector again")
	}
}
