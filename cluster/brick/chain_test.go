package brick

import (
	"errors"
	"math/rand/v2"
	"testing"

	"petal/cluster/brick/pmap"
	"petal/placement"
	"petal/tools/testenv"
)

// TestChainsAreCurrent writes to a chunk in a tree of epochs. After each write it checks, for several lineages, that a
// search which uses chains finds the same places as one in the map. A repeated search must not need the map.
func TestChainsAreCurrent(t *testing.T) {
	testenv.SlowRace(t)
	g, r := newRig(7, func(*Options) {}), rand.New(rand.NewPCG(3, 4))
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(g.start())
	lineages := [][]placement.Epoch{{4, 2, 1}, {3, 2, 1}, {4, 2}, {4, 1}}
	cached := 0
	for i := range 200 {
		key := placement.Key{Family: 1, Node: 1 + placement.Epoch(r.IntN(4)), Chunk: placement.Chunk(i / 20)}
		must(g.append(&modelRecord{r: &Record{Key: key}, mask: placement.Span(r.IntN(14), 1+r.IntN(3))}))
		must(g.destageAll())
		for _, lineage := range [][]placement.Epoch{lineages[0], lineages[i%len(lineages)], lineages[0]} {
			var want places
			var none *overlay
			left := placement.Full
			must(g.b.pmap.LookupAlong(key, lineage, func(_ placement.Epoch, e *pmap.Entry) bool {
				left = none.fromMap(e, left, &want)
				return true
			}))
			op := ReadOp{Family: 1, Lineage: lineage, Chunk: key.Chunk, First: r.IntN(placement.BlocksPerChunk), Count: 1}
			must(g.b.find(&op, &op.place))
			if got := op.place[op.First]; got.slot != want[op.First].slot || got.sum != want[op.First].sum {
				t.Fatalf("write %d, lineage %v: block %d is at %+v, want %+v", i, lineage, op.First, got, want[op.First])
			}
			op.First, op.Count, op.noWait = 0, placement.BlocksPerChunk, true
			if err := g.b.find(&op, &op.place); !errors.Is(err, pmap.ErrNotInMemory) {
				must(err)
				cached++
				for k, got := range op.place {
					if got.slot != want[k].slot || got.sum != want[k].sum {
						t.Fatalf("write %d, lineage %v: the chain has block %d at %+v, want %+v", i, lineage, k, got, want[k])
					}
				}
			}
		}
	}
	if cached < 500 {
		t.Errorf("only %d of 600 repeated searches were answered from memory", cached)
	}
}
