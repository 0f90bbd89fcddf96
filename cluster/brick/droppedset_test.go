package brick

import (
	"math"
	"math/rand/v2"
	"testing"

	"petal/placement"
)

// TestDroppedSet compares the set with a map, for small numbers and for the highest ones.
func TestDroppedSet(t *testing.T) {
	var keys []placement.Key
	for _, f := range []placement.Family{1, 2, 3, 5, math.MaxUint32 - 1, math.MaxUint32} {
		for _, e := range []placement.Epoch{0, 1, 2, 3, 4, 6, math.MaxUint32} {
			keys = append(keys, placement.Key{Family: f, Node: e})
		}
	}
	for seed := range uint64(200) {
		rng, set, twin := rand.New(rand.NewPCG(seed, 0)), droppedSet{}, map[placement.Key]bool{}
		for range len(keys) {
			added := keys[rng.IntN(len(keys))]
			set.add(added)
			twin[added] = true
			for _, k := range keys {
				if want := twin[k] || twin[placement.Key{Family: k.Family}]; set.has(k) != want {
					t.Fatalf("seed %d: after adding %+v, has(%+v) is not %v; the runs are %x", seed, added, k, want, set.runs)
				}
			}
		}
	}
}

// TestDroppedSetStaysSmall drops the snapshots of a lasting disk, and disks with snapshots, in pairs of reversed order.
func TestDroppedSetStaysSmall(t *testing.T) {
	var set droppedSet
	for i := range uint32(10000) {
		n := 2 + (i ^ 1)
		set.add(placement.Key{Family: 1, Node: placement.Epoch(n)})
		set.add(placement.Key{Family: placement.Family(n), Node: 7})
		set.add(placement.Key{Family: placement.Family(n)})
	}
	if len(set.runs) != 2 {
		t.Errorf("the set has %d runs, want one for the epochs and one for the families", len(set.runs))
	}
}
