package replica

import (
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/wire"
	"petal/placement"
)

// TestUnavailableBlocksStayMissing checks R9: a block whose only copy is unreadable is not mistaken for an
// unwritten block. It stays missing, and reading it is a medium error.
func TestUnavailableBlocksStayMissing(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	c := w.chunkOf(0, 0)
	w.nodes[1].stop(true)
	w.exclude(2)
	w.opened()
	data := pattern(1, 65536)
	w.ok(w.write(w.nodes[0], c, 0, data))
	w.nodes[0].destage()
	w.nodes[0].corrupt(t, data[:512])
	w.nodes[1].start()
	w.until("it is let in", 10*time.Second, func() bool { return w.link(link10).config.InSync.Len() == 2 })
	w.run(backfillLostAfter)
	w.opened()
	for _, n := range w.nodes {
		x := w.read(n, c, 0, 4096)
		w.done(x)
		if x.Status == wire.OK {
			t.Errorf("node %d reads it: %x...", n.id, x.data[:4])
		}
		w.want(n, c, 4096, data[4096:]) // the other blocks are readable
	}
	// The link does not wait for blocks that no member has. Otherwise no member could ever leave it.
	if l := w.link(link10); l.filling != 0 || w.nodes[1].brick.MissingCount(link10) != 1 {
		t.Errorf("filling %v, %d blocks are missing", l.filling, w.nodes[1].brick.MissingCount(link10))
	}
}

// TestLateFetchIsIgnored checks R9: blocks requested under an earlier version are ignored, because they may
// have been rewritten since.
func TestLateFetchIsIgnored(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	c := w.chunkOf(0, 0)
	l := w.nodes[1].s.member(link10)
	m := brick.Mark{Key: placement.Key{Family: testFamily, Node: testEpoch, Chunk: c}, Bucket: placement.BucketOf(testFamily, c), Mask: 1}
	for _, ver := range []uint64{l.ver - 1, l.ver} {
		l.backfill.inFlight, l.backfill.unanswered = 1, 0
		l.backfill.receive(m, &fetch{l: l, key: m.Key, mask: 1, status: wire.OK, zeros: 1}, ver, 0, 0, true)
		if taken := l.backfill.inFlight > 0; taken != (ver == l.ver) {
			t.Errorf("asked for under version %d, at %d: taken: %t", ver, l.ver, taken)
		}
	}
	w.run(10 * time.Millisecond)
}

// TestFetchBeforeAMoveIsIgnored checks that fetched blocks are ignored if a move is in flight or has been committed since
// the request, because they may hold the parent's older data.
func TestFetchBeforeAMoveIsIgnored(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	c := w.chunkOf(0, 0)
	l := w.nodes[1].s.member(link10)
	m := brick.Mark{Key: placement.Key{Family: testFamily, Node: testEpoch, Chunk: c}, Bucket: placement.BucketOf(testFamily, c), Mask: 1}
	ignores := func(when string) {
		l.backfill.inFlight = 1
		l.backfill.receive(m, &fetch{l: l, key: m.Key, mask: 1, status: wire.OK, zeros: 1}, l.ver, 0, 0, true)
		if l.backfill.inFlight > 0 {
			t.Fatalf("the blocks were stored although a move %s", when)
		}
	}
	ref := l.addTask(&task{rec: &brick.Record{Kind: brick.Move}})
	ignores("is in flight")
	l.removeTask(ref)
	l.backfill.moves++
	ignores("has been committed")
}

// TestHeadReadsMissingBlocksElsewhere checks R9: a head fetches blocks that it has not copied yet from
// another member, both for reads and for partial writes.
func TestHeadReadsMissingBlocksElsewhere(t *testing.T) {
	w, c, data := written(t)
	w.continueAlone()
	image := w.nodes[0].disk.Crash(1)
	b := pattern(2, 8192)
	copy(data[4096:], b)
	w.ok(w.write(w.nodes[0], c, 4096, b))
	w.nodes[1].start()
	w.healed()
	w.nodes[0].back(image)
	w.nodes[0].start()
	w.nodes[0].s.SetFillRate(1)
	w.nodes[0].s.fill.take(w.now, 1<<30) // suspend backfill
	w.opened()
	if w.nodes[0].brick.MissingCount(link10) == 0 {
		t.Fatal("it misses nothing: the test shows nothing")
	}
	w.want(w.nodes[0], c, 0, data)
	small := pattern(3, 512)
	copy(data[8192:], small)
	w.ok(w.write(w.nodes[0], c, 8192, small))
	w.want(w.nodes[0], c, 0, data)
}
