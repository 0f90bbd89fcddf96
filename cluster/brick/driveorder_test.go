package brick

import (
	"math/rand/v2"
	"slices"
	"testing"

	"petal/placement"
	"petal/tools/testenv"
)

// TestDriveOrder checks that each chunk with data is returned once, across batches and sets, that adjacent chunks form
// one run, and that scattered chunks form short runs.
func TestDriveOrder(t *testing.T) {
	testenv.SlowRace(t)
	o, rng := realOptions(t), rand.New(rand.NewPCG(1, 2))
	b := openNew(t, o)
	var whole, scattered []placement.Key
	for _, c := range rng.Perm(3 * RunChunks) {
		whole = append(whole, placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(c)})
		write(t, b, record(b, rng, whole[len(whole)-1], placement.Full, Write))
	}
	done := make(chan error, driveOrderBatch+RunChunks)
	for c := range placement.Chunk(cap(done)) {
		k, kind := placement.Key{Family: 2, Node: 2, Chunk: c}, Zero
		if c >= driveOrderBatch-2*RunChunks {
			scattered, kind = append(scattered, k), Write
		}
		r := record(b, rng, k, 0b100, kind)
		r.Done = func(r *Record, err error) { b.Commit(r); done <- err }
		if err := b.Append(r); err != nil {
			t.Fatal(err)
		}
	}
	for range cap(done) {
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	b = reopen(t, o)
	defer b.Close()

	runs := func(families ...placement.Family) (keys []placement.Key, longest int) {
		var sets []ChunkSet
		for _, f := range families {
			sets = append(sets, ChunkSet{f, func(c placement.Chunk) placement.Chunk { return c }})
		}
		for order := NewDriveOrder(b, sets, DrivePosition{}); !order.Done(); {
			run, err := order.Next(LongRunChunks)
			if err != nil {
				t.Fatal(err)
			}
			keys, longest = append(keys, run...), max(longest, len(run))
		}
		return keys, longest
	}
	if keys, longest := runs(1); !slices.Equal(keys, whole) || longest != len(whole) {
		t.Errorf("the longest run has %d chunks, and the order is %v, want that of the writes: %v", longest, keys, whole)
	}
	if _, longest := runs(2); longest != RunChunks {
		t.Errorf("the longest run of scattered chunks has %d", longest)
	}
	got, _ := runs(1, 2)
	slices.SortFunc(got, placement.CompareKeys)
	if want := slices.SortedFunc(slices.Values(slices.Concat(whole, scattered)), placement.CompareKeys); !slices.Equal(got, want) {
		t.Errorf("got the chunks %v, want %v", got, want)
	}
}
