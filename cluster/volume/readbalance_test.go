package volume

import (
	"math/rand/v2"
	"testing"
	"time"

	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// TestCachedReadsStayLocal checks that reads return to this node's copy once they hit its cache, although its
// drive is slower than the other node.
func TestCachedReadsStayLocal(t *testing.T) {
	const remote, drive, reads = 200 * time.Microsecond, 2 * promptTime, 2000
	b := readBench(t, []placement.NodeID{1, 2}, func(placement.NodeID, *wire.Message) (time.Duration, wire.Status) { return remote, wire.OK })
	sentAway := func() uint64 {
		before := b.c.counts.remote.Load()
		for i := range uint64(reads) {
			b.v.Read(i*placement.ChunkSize*2, placement.BlockSize, func(_ [][]byte, loan any, err error) {
				if err != nil {
					t.Fatal(err)
				}
				b.v.Release(loan)
			})
			b.run(2 * drive)
		}
		return b.c.counts.remote.Load() - before
	}
	hit := b.local.deliverRead
	b.local.deliverRead = func(f func()) { b.clock.AfterFunc(drive, f) }
	if n := sentAway(); n < reads*9/10 {
		t.Errorf("with a cold cache and a slow drive, only %d of %d reads went to the other node", n, reads)
	}
	b.local.deliverRead = hit
	sentAway() // the probes find the warm cache
	if n := sentAway(); n > reads/10 {
		t.Errorf("with a warm cache, %d of %d reads went to the other node", n, reads)
	}
}

// TestPromptCopyKeepsItsReads checks that concurrent reads stay on this node while its drive answers promptly, although
// the other node is faster. They must go to the other node once the drive has stalled.
func TestPromptCopyKeepsItsReads(t *testing.T) {
	const remote, drive, depth, rounds = 200 * time.Microsecond, 800 * time.Microsecond, 8, 50
	b := readBench(t, []placement.NodeID{1, 2}, func(placement.NodeID, *wire.Message) (time.Duration, wire.Status) { return remote, wire.OK })
	b.local.deliverRead = func(f func()) { b.clock.AfterFunc(drive, f) }
	// round starts concurrent reads, and returns the number of those that were sent to the other node at once.
	round := func() uint64 {
		before := b.c.counts.remote.Load()
		for i := range uint64(depth) {
			b.v.Read((depth-i)*placement.ChunkSize*2, placement.BlockSize, func(_ [][]byte, loan any, err error) {
				if err != nil {
					t.Fatal(err)
				}
				b.v.Release(loan)
			})
		}
		defer b.run(drive + remote)
		return b.c.counts.remote.Load() - before
	}
	var away uint64
	for range rounds {
		away += round()
	}
	if away > depth*rounds/10 {
		t.Errorf("%d of %d reads went to the other node", away, depth*rounds)
	}
	var held []func()
	b.local.deliverRead = func(f func()) { held = append(held, f) }
	round()
	b.run(promptTime)
	if away := round(); away < depth-1 {
		t.Errorf("with a stalled drive, only %d of %d reads went to the other node", away, depth)
	}
	for _, f := range held {
		f()
	}
	b.run(time.Second)
}

// readInBursts reads n bytes in bursts of the given depth. It returns the share of the ops that went to other nodes.
func readInBursts(b *bench, n, depth int) float64 {
	const bursts = 200
	before, rng := b.c.counts.remote.Load(), rand.New(rand.NewPCG(1, 1))
	for range bursts {
		left := depth
		for range depth {
			b.v.Read(uint64(rng.IntN(1<<30/n)*n), n, func(_ [][]byte, loan any, err error) {
				if left--; err != nil {
					b.t.Fatal(err)
				}
				b.v.Release(loan)
			})
		}
		for left > 0 {
			b.run(100 * time.Microsecond)
		}
	}
	return float64(b.c.counts.remote.Load()-before) / float64(bursts*depth*max(1, n/placement.ChunkSize))
}

// TestLargeReadsLeaveOnlyToGain checks that reads which take longer than promptTime stay on this node if the other is no faster,
// and that they leave if this node's drive is the limit.
func TestLargeReadsLeaveOnlyToGain(t *testing.T) {
	testenv.SlowRace(t)
	const size = 4 * placement.ChunkSize
	for name, c := range map[string]struct {
		latency, perOp time.Duration // of each drive
		least, most    float64
	}{
		"concurrent drives": {latency: 2 * promptTime, most: 0.05},
		"serial drives":     {perOp: promptTime / 8, least: 0.2, most: 0.5},
	} {
		var b *bench
		var freeAt [3]time.Duration
		drive := func(id placement.NodeID) time.Duration {
			freeAt[id] = max(freeAt[id], b.clock.now) + c.perOp
			return freeAt[id] - b.clock.now + c.latency
		}
		b = readBench(t, []placement.NodeID{1, 2}, func(id placement.NodeID, _ *wire.Message) (time.Duration, wire.Status) {
			return drive(id) + 200*time.Microsecond, wire.OK
		})
		b.local.deliverRead = func(f func()) { b.clock.AfterFunc(drive(1), f) }
		if away := readInBursts(b, size, 8); away < c.least || away > c.most {
			t.Errorf("%s: %.2f of the reads went to the other node, want %.2f to %.2f", name, away, c.least, c.most)
		}
	}
}

// TestReadsUseFewNodes checks that one of four nodes reads from only one other, unless that is slow.
func TestReadsUseFewNodes(t *testing.T) {
	var asked [5]int
	late := [5]time.Duration{}
	b := readBench(t, []placement.NodeID{1, 2, 3, 4}, func(id placement.NodeID, _ *wire.Message) (time.Duration, wire.Status) {
		asked[id]++
		return 300*time.Microsecond + late[id], wire.OK
	})
	readInBursts(b, placement.BlockSize, 8) // measures the nodes
	asked = [5]int{}
	if readInBursts(b, placement.BlockSize, 8); asked[2]+asked[4] > asked[3]/10 {
		t.Errorf("the nodes got %v reads", asked[2:])
	}
	asked, late[3] = [5]int{}, 5*time.Millisecond
	if readInBursts(b, placement.BlockSize, 8); asked[3] > (asked[2]+asked[4])/5 {
		t.Errorf("while node 3 was slow, the nodes got %v reads", asked[2:])
	}
}
