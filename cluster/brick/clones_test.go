package brick

import (
	"slices"
	"testing"

	"petal/placement"
)

// TestLookupSkipsOtherClones checks that a read does not visit the map entries that other clones have for the
// same chunk.
func TestLookupSkipsOtherClones(t *testing.T) {
	const clones = 200
	g := newRig(1, nil)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	defer g.b.Kill()
	for epoch := placement.Epoch(1); epoch <= clones; epoch++ {
		kind := Write
		if epoch > 1 {
			kind = Zero // takes no space
		}
		g.b.Commit(g.prepare(t, epoch, int(epoch%16), kind).r)
	}
	g.destageAndFlush(t)
	var found []placement.Epoch
	before := g.b.pmap.skips.Load()
	err := g.b.pmap.lookupAlong(placement.Key{Family: 1}, []placement.Epoch{clones + 1, 150, 149, 70, 1}, func(n placement.Epoch, _ *entry) bool {
		found = append(found, n)
		return true
	})
	if others := g.b.pmap.skips.Load() - before; err != nil || !slices.Equal(found, []placement.Epoch{150, 149, 70, 1}) || others != 3 {
		t.Errorf("found the epochs %v, and visited %d entries of other clones: %v", found, others, err)
	}
}
