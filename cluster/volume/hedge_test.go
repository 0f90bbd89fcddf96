package volume

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"petal/cluster/slab"
	"petal/cluster/volume/volumetest"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// readBench returns a bench whose nodes answer reads with the delay and status that late returns. Node 1 is
// the bench itself, which has the blocks in memory.
func readBench(t *testing.T, nodes []placement.NodeID, late func(s placement.NodeID, m *wire.Message) (time.Duration, wire.Status)) *bench {
	b := newBench(t, placement.Mirror, nodes...)
	for _, s := range nodes {
		b.node[s] = func(m *wire.Message) *wire.Message {
			d, st := late(s, m)
			if d < 0 {
				return nil
			}
			reply := status(st)(m)
			reply.Op = m.Op
			if st == wire.OK {
				reply = readReply(b.local.pool, m)
			}
			b.clock.AfterFunc(d, func() { b.receive(s, reply) })
			return nil
		}
	}
	return b
}

// readReply returns a reply whose blocks identify their position.
func readReply(pool *slab.Pool, m *wire.Message) *wire.Message {
	r := &wire.Message{Kind: wire.Reply, Op: m.Op, From: m.From, To: m.To}
	first, n := int(m.From/placement.BlockSize), int(m.To-m.From)/placement.BlockSize
	r.Mask = placement.Span(first, n)
	buf := pool.Get(n * placement.BlockSize)
	copy(buf.Bytes(), blocksOf(uint64(m.Key.Chunk)*placement.BlocksPerChunk+uint64(first), n))
	r.Data.Add(buf, 0, buf.Len())
	buf.Release()
	r.SetSums()
	return r
}

func blocksOf(first uint64, n int) (out []byte) {
	for i := range uint64(n) {
		out = append(out, volumetest.Pattern(first+i, placement.BlockSize)...)
	}
	return out
}

// TestHedge checks that a late read is also sent to another copy, that the first good reply is used, and that
// the other op is cleaned up.
func TestHedge(t *testing.T) {
	const fast = time.Millisecond
	for _, c := range []struct {
		name          string
		first, second time.Duration // negative: never
		status        wire.Status   // of the second
		from, to      time.Duration
		wins          uint64
	}{
		{"the second is faster", 300 * time.Millisecond, fast, wire.OK, lateAtFirst, lateAtFirst + 5*time.Millisecond, 1},
		{"the first never answers", -1, fast, wire.OK, lateAtFirst, lateAtFirst + 5*time.Millisecond, 1},
		{"the first is faster after all", 15 * time.Millisecond, 300 * time.Millisecond, wire.OK, 15 * time.Millisecond, 16 * time.Millisecond, 0},
		{"the second can't", 50 * time.Millisecond, fast, wire.Redirect, 50 * time.Millisecond, 51 * time.Millisecond, 0},
		{"the second never answers", 50 * time.Millisecond, -1, wire.OK, 50 * time.Millisecond, 51 * time.Millisecond, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			var asked []placement.NodeID
			b := readBench(t, []placement.NodeID{2, 3, 4}, func(s placement.NodeID, _ *wire.Message) (time.Duration, wire.Status) {
				if asked = append(asked, s); len(asked) == 1 {
					return c.first, wire.OK
				}
				return c.second, c.status
			})
			b.c.copies.reads.Store(hedgeCost) // enough to pay for one
			at := b.chunkAt(2)
			began := b.clock.now
			var got volumetest.ReadResult
			var took time.Duration
			b.v.Read(at+512, 8192, func(vec [][]byte, loan any, err error) {
				took, got.Err = b.clock.now-began, err
				if err == nil {
					got.Data = slices.Concat(vec...)
					b.v.Release(loan)
				}
			})
			b.run(6 * time.Second)
			if got.Err != nil || !bytes.Equal(got.Data, blocksOf(at/4096, 3)[512:512+8192]) {
				t.Fatalf("%v, or other data", got.Err)
			}
			if took < c.from || took > c.to {
				t.Errorf("it took %v, want %v to %v", took, c.from, c.to)
			}
			if len(asked) != 2 || asked[0] == asked[1] {
				t.Errorf("asked %v", asked)
			}
			if h, w := b.c.counts.hedges.Load(), b.c.counts.hedgeWins.Load(); h != 1 || w != c.wins {
				t.Errorf("%d hedges, %d won", h, w)
			}
			if n := b.c.outstanding.Load(); n != 0 {
				t.Errorf("%d ops are left", n)
			}
		})
	}
}

// TestHedgesArePaidFor checks that hedges stay within their budget when every copy is slow.
func TestHedgesArePaidFor(t *testing.T) {
	testenv.SlowRace(t)
	asked := 0
	b := readBench(t, []placement.NodeID{2, 3, 4}, func(placement.NodeID, *wire.Message) (time.Duration, wire.Status) {
		asked++
		return 100 * time.Millisecond, wire.OK
	})
	b.c.copies.reads.Store(1 << 20) // a large accumulated budget
	rng := rand.New(rand.NewPCG(1, 1))
	const reads = 5000
	left := reads
	for range reads {
		b.v.Read(uint64(rng.IntN(1<<18))*4096, 4096, func(_ [][]byte, loan any, err error) {
			if left--; err != nil {
				t.Fatal(err)
			}
			b.v.Release(loan)
		})
		b.run(time.Millisecond)
		// Keep the nodes' estimates from adapting to the slow reads.
		for _, s := range *b.c.copies.nodes.Load() {
			s.p995.Store(int64(5 * time.Millisecond))
		}
	}
	b.run(10 * time.Second)
	if left != 0 {
		t.Fatalf("%d reads have not ended", left)
	}
	hedges := asked - reads
	if most := reads/hedgeCost + hedgesSavedMax; hedges > most || hedges < most/2 {
		t.Errorf("%d hedges for %d reads, want %d at most", hedges, reads, most)
	}
}

// TestHedgesUnderTrouble checks that every read completes exactly once, with correct data or an error,
// however the copies behave.
func TestHedgesUnderTrouble(t *testing.T) {
	testenv.CI(t)
	seeds := uint64(10)
	if testing.Short() {
		seeds = 2
	}
	for seed := range seeds {
		rng := rand.New(rand.NewPCG(seed, 5))
		b := readBench(t, []placement.NodeID{1, 2, 3}, func(placement.NodeID, *wire.Message) (time.Duration, wire.Status) {
			st := wire.OK
			switch rng.IntN(10) {
			case 0:
				return -1, st
			case 1:
				st = []wire.Status{wire.Redirect, wire.NotReady, wire.OldVVer, wire.MissingHere, wire.TooOld, wire.Medium}[rng.IntN(6)]
			}
			return time.Duration(rng.IntN(40)) * time.Millisecond, st
		})
		const blocks = 1024
		for i := range uint64(blocks) {
			b.local.blocks[fakeBlock{3, placement.Chunk(i / placement.BlocksPerChunk), int(i % placement.BlocksPerChunk)}] = blocksOf(i, 1)
		}
		b.local.deliverRead = func(f func()) {
			if rng.IntN(3) == 0 {
				f() // as if it were cached
				return
			}
			b.clock.AfterFunc(time.Duration(rng.IntN(40))*time.Millisecond, f)
		}
		ended := 0
		const reads = 300
		for i := range reads {
			b.c.copies.reads.Add(hedgeCost)
			n := 1 + rng.IntN(40)
			off := uint64(rng.IntN(blocks-40)) * 4096
			b.v.Read(off, n*4096, func(vec [][]byte, loan any, err error) {
				if ended++; err == nil {
					if !bytes.Equal(slices.Concat(vec...), blocksOf(off/4096, n)) {
						t.Error("other data")
					}
					b.v.Release(loan)
				}
			})
			b.run(time.Duration(rng.IntN(8)) * time.Millisecond)
			switch rng.IntN(60) {
			case 0:
				s := placement.NodeID(2 + rng.IntN(2))
				b.c.Down(s)
				b.c.Up(s)
			case 1:
				b.lapse()
				if ended != i+1 {
					t.Fatalf("seed %d: %d of %d reads have ended with the lease", seed, ended, i+1)
				}
				b.leased()
			}
		}
		b.run(10 * time.Second)
		if n := b.c.outstanding.Load(); ended != reads || n != 0 || b.c.counts.hedges.Load() == 0 {
			t.Fatalf("seed %d: %d of %d reads have ended, %d ops are left, %d hedges", seed, ended, reads, n, b.c.counts.hedges.Load())
		}
		if seed == 0 {
			t.Logf("%d hedges, %d won", b.c.counts.hedges.Load(), b.c.counts.hedgeWins.Load())
		}
	}
}

// TestHedgesCutTheTail checks that hedges reduce tail latency when all copies are occasionally late.
func TestHedgesCutTheTail(t *testing.T) {
	const reads, usual, late = 2000, time.Millisecond, 250 * time.Millisecond
	tail := func(paid uint64) (p999 time.Duration, hedges, wins uint64) {
		answers := 0
		b := readBench(t, []placement.NodeID{2, 3, 4}, func(placement.NodeID, *wire.Message) (time.Duration, wire.Status) {
			if answers++; answers%150 == 0 {
				return late, wire.OK
			}
			return usual, wire.OK
		})
		b.c.copies.paid.Store(paid)
		rng := rand.New(rand.NewPCG(1, 1))
		var took []time.Duration
		for range reads {
			began := b.clock.now
			b.v.Read(uint64(rng.IntN(1<<18))*placement.BlockSize, placement.BlockSize, func(_ [][]byte, loan any, err error) {
				if err != nil {
					t.Fatal(err)
				}
				took = append(took, b.clock.now-began)
				b.v.Release(loan)
			})
			b.run(2 * usual)
		}
		b.run(2 * late)
		if len(took) != reads {
			t.Fatalf("%d of %d reads have ended", len(took), reads)
		}
		slices.Sort(took)
		return took[reads*999/1000], b.c.counts.hedges.Load(), b.c.counts.hedgeWins.Load()
	}
	without, none, _ := tail(1 << 60) // no budget for hedges
	with, hedges, wins := tail(0)
	t.Logf("p99.9 of %d reads: %v without hedges, %v with %d, of which %d won", reads, without, with, hedges, wins)
	if without < late || with > late/4 || none != 0 || wins == 0 {
		t.Error("they do not help")
	}
	if most := uint64(reads/hedgeCost + hedgesSavedMax); hedges > most {
		t.Errorf("%d hedges, want %d at most", hedges, most)
	}
}
