package pmap

import (
	"math/rand/v2"
	"testing"

	"petal/cluster/brick/extent"
	"petal/placement"
	"petal/tools/testenv"
)

// randomEntry returns an absent entry, or one with 1 to 16 blocks in an extent.
func randomEntry(r *rand.Rand) (e Entry, value []byte) {
	if r.IntN(8) == 0 {
		return e, nil
	}
	e = Entry{Kind: KindExtent, Extent: r.Uint64N(extent.Max), Valid: placement.Span(0, 1+r.IntN(placement.BlocksPerChunk))}
	for i := range e.Valid.All() {
		e.Sum[i] = r.Uint32()
	}
	return e, e.Append(nil)
}

// TestHotEntriesAreCurrent checks that the cache returns only the map's present entries while it grows and evicts, even if
// the map changes between a miss and its put. It also checks that the cache stays within its limit.
func TestHotEntriesAreCurrent(t *testing.T) {
	testenv.SlowRace(t)
	const chunks = 20_000
	r, h := rand.New(rand.NewPCG(1, 2)), &hotEntries{limit: 700 << 10}
	entries, values := make([]Entry, chunks), make([][]byte, chunks)
	hits := 0
	for range 200_000 {
		c := r.IntN(chunks)
		k := placement.Key{Family: 1, Node: 1 + placement.Epoch(c%3), Chunk: placement.Chunk(c / 3)}
		var got Entry
		gen, ok := h.get(k, &got)
		if ok && got != entries[c] {
			t.Fatalf("%v: got %+v, want %+v", k, got, entries[c])
		}
		read := values[c]
		if r.IntN(3) == 0 {
			entries[c], values[c] = randomEntry(r)
			h.set(k, &entries[c])
		}
		if ok {
			hits++
		} else {
			h.put(k, read, gen)
		}
	}
	size := 0
	for i := range h.shards {
		size += len(h.shards[i].sets) * hotSetBytes
	}
	if hits < 50_000 || int64(size) > h.limit {
		t.Errorf("%d hits with %d bytes", hits, size)
	}
}

// TestHotEntriesCoverage checks that the smallest cache holds the entries of nearly all chunks of 2 GiB.
func TestHotEntriesCoverage(t *testing.T) {
	const chunks = 2 << 30 / placement.ChunkSize
	h, e := &hotEntries{limit: hotBytesMin + 2<<20}, Entry{Kind: KindExtent, Valid: placement.Full}
	value, misses := e.Append(nil), 0
	for range 3 {
		misses = 0
		for c := range placement.Chunk(chunks) {
			k := placement.Key{Family: 1, Node: 1, Chunk: c}
			if gen, ok := h.get(k, &e); !ok {
				h.put(k, value, gen)
				misses++
			}
		}
	}
	if misses > chunks/5 {
		t.Errorf("%d of %d lookups miss", misses, chunks)
	}
}
