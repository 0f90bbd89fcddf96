package replica

import (
	"testing"
	"time"

	"petal/cluster/shard"
	"petal/cluster/wire"
	"petal/placement"
)

// TestFetchedWithoutData checks that a reply that lists blocks without their data is ignored.
func TestFetchedWithoutData(t *testing.T) {
	w := newWorld(t, 7, 2, placement.Mirror)
	w.opened()
	l := w.nodes[0].s.member(placement.LinkID{GMap: 1, Position: 0})
	key := placement.Key{Family: testFamily, Node: testEpoch, Chunk: w.chunkOf(0, 0)}
	var got shard.Blocks
	ended := false
	l.lock()
	f := &fetch{l: l, to: 1 - l.self, key: key, mask: 1, done: func(f *fetch) { ended, _ = true, f.takeBlocks(&got, new(placement.Seals)) }}
	l.sendFetch(f)
	l.unlockAndRun()
	w.nodes[0].s.Receive(w.nodes[1].id, 1, &wire.Message{Kind: wire.Fetched, Flags: wire.FlagZero, Link: l.id, Ver: l.ver, Key: key, Index: f.tag, Mask: 1})
	if ended {
		t.Fatal("blocks that did not come were taken")
	}
	w.until("the true answer", time.Second, func() bool { return ended })
	got.Release()
}
