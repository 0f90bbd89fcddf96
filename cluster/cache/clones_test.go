package cache

import (
	"testing"

	"petal/placement"
)

// TestManyClonesShareABlock checks that the entries which a write to a chunk visits do not grow with the number
// of clones that have read it, and that no clone keeps a block after it has changed.
func TestManyClonesShareABlock(t *testing.T) {
	const clones = 2000
	c, pool := newCache(t, 4<<20)
	at := func(epoch placement.Epoch) placement.Key { return placement.Key{Family: 1, Node: epoch} }
	put(c, pool, at(1), 0, 7)
	put(c, pool, at(2), 1, 8) // the first clone also has a block of its own
	for epoch := placement.Epoch(2); epoch < 2+clones; epoch++ {
		f := c.BeginFill(at(epoch), 1, nil)
		var found Refs
		if !f.Get(1, 0, 1, &found) {
			t.Fatalf("clone %d does not find the template's block", epoch)
		}
		found.Release()
		f.Put(1, 1, 1, nil)
		f.End()
		if got, _ := get(c, at(epoch), 0, 1); !equal(got, []uint64{7}) {
			t.Fatalf("clone %d reads %v", epoch, got)
		}
	}
	visited := 0
	for e := c.shards[0].borrowers[at(0)]; e != nil; e = e.nextBorrower {
		visited++
	}
	if entries := c.Stats().Entries; visited != borrowersMax || entries != borrowersMax+2 {
		t.Errorf("the chunk has %d borrowers and %d entries", visited, entries)
	}
	put(c, pool, at(1), 0, 9)
	for epoch := placement.Epoch(2); epoch < 2+clones; epoch++ {
		if got, ok := get(c, at(epoch), 0, 1); ok {
			t.Fatalf("clone %d still reads %v", epoch, got)
		}
	}
	if got, _ := get(c, at(2), 1, 1); !equal(got, []uint64{8}) {
		t.Errorf("the first clone reads %v in its own block", got)
	}
}
