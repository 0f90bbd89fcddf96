package pmap

import (
	"log/slog"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/placement"
)

// TestLookupSkipsOtherClones checks that a read does not visit the map entries that other clones have for the
// same chunk.
func TestLookupSkipsOtherClones(t *testing.T) {
	const clones = 200
	m, err := Open(Options{FS: pebblefs.NewMem(), Dir: "map", CacheBytes: 1 << 20, OpenFiles: 100, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	for epoch := placement.Epoch(1); epoch <= clones; epoch++ {
		e := Entry{Kind: KindZero, Zero: 1 << (epoch % 16)}
		if err := m.DB.Set(AppendKey(nil, placement.Key{Family: 1, Node: epoch}), e.Append(nil), pebble.NoSync); err != nil {
			t.Fatal(err)
		}
	}
	if err := m.Flush(nil); err != nil {
		t.Fatal(err)
	}
	var found []placement.Epoch
	before := m.skips.Load()
	err = m.LookupAlong(placement.Key{Family: 1}, []placement.Epoch{clones + 1, 150, 149, 70, 1}, func(n placement.Epoch, _ *Entry) bool {
		found = append(found, n)
		return true
	})
	if others := m.skips.Load() - before; err != nil || !slices.Equal(found, []placement.Epoch{150, 149, 70, 1}) || others != 3 {
		t.Errorf("found the epochs %v, and visited %d entries of other clones: %v", found, others, err)
	}
}
