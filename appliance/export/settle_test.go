package export

import (
	"context"
	"crypto/rand"
	"log/slog"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster"
	"petal/cluster/times"
	"petal/journal/vfs"
	"petal/tools/testenv"
)

// pausedClock is the clock of a process that can be paused. It has then advanced before any timer has fired.
type pausedClock struct {
	bubbleClock
	paused atomic.Int64 // the sum of the pauses, in nanoseconds
}

func (c *pausedClock) Now() time.Duration {
	return c.bubbleClock.Now() + time.Duration(c.paused.Load())
}

// memoryNode is like loneNode for a test in a synctest bubble.
func memoryNode(t *testing.T, clock times.Clock) *cluster.Node {
	brick := cluster.BrickOptions{Path: "/brick", Journal: 16 << 20, Segment: 1 << 20, Capacity: 256 << 20}
	node, err := cluster.OpenWith(cluster.Options{Name: "n1", CacheBytes: 1 << 20, MemoryBytes: 64 << 20, Times: times.Default(),
		Bricks: []cluster.BrickOptions{brick}},
		cluster.Env{FS: vfs.NewMemory(1 << 30), Clock: clock, Wall: time.Now, Rand: func(b []byte) { rand.Read(b) },
			Bricks: []cluster.BrickEnv{{FS: vfs.NewMemory(1 << 30), MapFS: pebblefs.NewMem(), Path: brick.Path}}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { node.Close(context.Background()) })
	return node
}

// TestSettleOutwaitsOrphans takes a disk from its hosts at a node that has recently been without a lease. No command is in
// flight there, but heads may still accept the writes that the node had sent.
func TestSettleOutwaitsOrphans(t *testing.T) {
	testenv.PastLoss(t)
	// Pebble pools objects with channels, which must not enter or leave a bubble. Two collections empty every sync.Pool.
	emptyPools := func() { runtime.GC(); runtime.GC() }
	emptyPools()
	defer emptyPools()
	synctest.Test(t, settleOutwaitsOrphans)
}

func settleOutwaitsOrphans(t *testing.T) {
	const name = "iqn.2026-11.petal:data"
	clock := &pausedClock{bubbleClock: bubbleClock{time.Now().Add(-time.Hour)}}
	e := New(Config{Node: memoryNode(t, clock), Log: slog.New(slog.DiscardHandler)})
	defer e.server.Close()
	if _, err := e.node.CreateDisk(t.Context(), cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512, Target: name}); err != nil {
		t.Fatal(err)
	}
	e.Start(nil)
	lapses := make(chan time.Time, 1)
	e.node.OnLease(func(leased bool) {
		if !leased && len(lapses) == 0 {
			lapses <- time.Now()
		}
	})
	clock.paused.Add(int64(times.Default().Lease))
	var expiry time.Time
	select {
	case lapsed := <-lapses:
		expiry = lapsed.Add(times.Default().Admission)
	case <-time.After(time.Minute):
		t.Fatal("the node has kept its lease")
	}
	if err := e.node.Targets.UnmapLUN(t.Context(), name, e.node.State().Target(name).LUNs[0], true); err != nil {
		t.Fatal(err)
	}
	e.Apply(e.node.State())
	if !time.Now().Before(expiry) {
		t.Fatal("the orphans have expired before the change, so the test shows nothing")
	}
	if err := e.AwaitSettled(t.Context()); err != nil || !time.Now().Equal(expiry) {
		t.Errorf("the state is settled %v before the orphans expire: %v", time.Until(expiry), err)
	}
}
