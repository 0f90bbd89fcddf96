package cache

import (
	"math/rand/v2"
	"testing"

	"petal/cluster/slab"
	"petal/placement"
	"petal/tools/testenv"
)

// parents is a tree of epochs: 2 is the child of 1, and has two children.
var parents = [...]placement.Epoch{2: 1, 3: 2, 4: 2, 5: 4}

// none stands for a block that was never written in an epoch.
const none = 1<<64 - 1

// twin is the reference model: the contents of each chunk in each epoch.
type twin map[placement.Key]*[16]uint64

func (t twin) at(k placement.Key) *[16]uint64 {
	if t[k] == nil {
		t[k] = new([16]uint64)
		for i := range t[k] {
			t[k][i] = none
		}
	}
	return t[k]
}

// see returns the blocks that a reader at an epoch sees, and the epochs in which they are found.
func (t twin) see(k placement.Key) (tags [16]uint64, found [16]placement.Epoch) {
	for i := range tags {
		at := k
		for t.at(at)[i] == none && parents[at.Node] != 0 {
			at.Node = parents[at.Node]
		}
		if found[i] = at.Node; t.at(at)[i] != none {
			tags[i] = t.at(at)[i]
		}
	}
	return tags, found
}

// twinFill is a read in flight.
type twinFill struct {
	f     *Fill
	tags  [16]uint64
	found [16]placement.Epoch
	first int
	n     int
}

// end caches the data that was read, and checks that any data taken from the cache matches it.
func (x *twinFill) end(t *testing.T, pool *slab.Pool) {
	defer x.f.End()
	tags := x.tags[x.first:][:x.n]
	var r Refs
	if epoch := x.found[x.first]; x.f.Get(epoch, x.first, 1, &r) {
		if got := tagsIn(r); !equal(got, tags[:1]) {
			t.Fatalf("block %d of epoch %d: a fill got %v, want %v", x.first, epoch, got, tags[:1])
		}
		r.Release()
		x.f.Put(epoch, placement.Span(x.first, 1), 0, nil)
	}
	b := filled(pool, tags...)
	defer b.Release()
	for epoch := range placement.Epoch(len(parents)) {
		var found placement.Mask
		for i := x.first; i < x.first+x.n; i++ {
			if x.found[i] == epoch {
				found |= 1 << i
			}
		}
		if found != 0 {
			x.f.Put(epoch, found, placement.Span(x.first, x.n), b)
		}
	}
}

// TestTwin compares the cache with a map under random work, without and with
// snapshots. The cache may forget, but what it has must be right, and its budget
// must hold.
func TestTwin(t *testing.T) {
	testenv.SlowRace(t)
	for seed := range uint64(12) {
		r := rand.New(rand.NewPCG(seed, 1))
		const budget = 1 << 20
		c, pool := newCache(t, budget)
		holds, epochs := twin{}, 1
		if seed%2 == 1 {
			epochs = len(parents) - 1
		}
		var fills []twinFill
		tag, hits, inherited := uint64(0), 0, 0
		for range 20000 {
			k := placement.Key{Family: placement.Family(1 + r.IntN(2)), Node: placement.Epoch(1 + r.IntN(epochs)), Chunk: placement.Chunk(r.IntN(40 / epochs))}
			first := r.IntN(16)
			n := 1 + r.IntN(16-first)
			act := r.IntN(10)
			if epochs > 1 { // write mostly to old epochs, and read from all
				n = 1 + r.IntN(min(n, 3))
				if act < 3 {
					k.Node = placement.Epoch(1 + r.IntN(int(k.Node)))
					act = r.IntN(6) * 2
				}
			}
			switch act {
			case 0, 1, 2: // a committed write of a scattered mask
				mask := placement.Mask(r.Uint32()) & placement.Span(first, n)
				var tags []uint64
				for i := range 16 {
					if mask&(1<<i) != 0 {
						tag++
						tags = append(tags, tag)
						holds.at(k)[i] = tag
					}
				}
				if len(tags) > 0 {
					b := filled(pool, tags...)
					c.Put(k, mask, b)
					b.Release()
				}
			case 3: // committed zeros
				for i := first; i < first+n; i++ {
					holds.at(k)[i] = 0
				}
				c.Put(k, placement.Span(first, n), pool.Zero())
			case 4:
				if epochs > 1 { // the blocks are removed from the epoch
					for i := first; i < first+n; i++ {
						holds.at(k)[i] = none
					}
				}
				c.Drop(k, placement.Span(first, n))
			case 5:
				if f := c.BeginFill(k, 0, nil); f != nil {
					x := twinFill{f: f, first: first, n: n}
					x.tags, x.found = holds.see(k)
					fills = append(fills, x)
				}
			case 6:
				if len(fills) == 0 {
					break
				}
				i := r.IntN(len(fills))
				fills[i].end(t, pool)
				fills = append(fills[:i], fills[i+1:]...)
			case 7:
				if r.IntN(200) == 0 {
					c.DropFamily(k.Family)
				}
			default:
				got, ok := get(c, k, first, n)
				if !ok {
					break
				}
				hits++
				want, found := holds.see(k)
				if !equal(got, want[first:first+n]) {
					t.Fatalf("seed %d: %v blocks %d+%d: %v, want %v", seed, k, first, n, got, want[first:first+n])
				}
				if found[first] != k.Node {
					inherited++
				}
			}
			if s := c.Stats(); s.Bytes > budget {
				t.Fatalf("seed %d: %d bytes of %d", seed, s.Bytes, budget)
			} else if pinned := pool.Stats().InUse + entryBytes*s.Entries; s.Bytes < pinned || epochs == 1 && s.Bytes != pinned {
				t.Fatalf("seed %d: counted %d, pinned %d in %d entries", seed, s.Bytes, pinned, s.Entries)
			}
		}
		for _, x := range fills {
			x.f.End()
		}
		if hits < 500 || epochs > 1 && inherited < 50 {
			t.Errorf("seed %d: only %d hits, %d of older epochs; the test proves little", seed, hits, inherited)
		}
		if c.Stats().Evicted == 0 {
			t.Errorf("seed %d: nothing was evicted", seed)
		}
	}
}
