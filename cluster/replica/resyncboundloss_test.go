package replica

import (
	"testing"
	"time"

	"petal/cluster/link"
	"petal/placement"
)

// TestResyncBoundAfterLoss checks R8. During an attempt to rejoin, the bound from before the attempt applies.
// After a failed attempt the bound rises, because the member may have lost the records that it received. A
// member that has lost records has no bound until both members are in sync again.
func TestResyncBoundAfterLoss(t *testing.T) {
	w, c, _ := written(t)
	l := w.nodes[0].s.member(link10)
	x := &l.resyncBound
	bucket := placement.BucketOf(testFamily, c)
	knows := func(what string, session, both uint64, want bool) {
		t.Helper()
		l.lock()
		defer l.unlockAndRun()
		till, ok := l.lastUnmarked(&link.Effect{Bucket: bucket, Session: session})
		if ok != want || x.bound != both || ok && till != (placement.Stamp{Ver: 1, Seq: 1}) {
			t.Errorf("%s: up to %v, known %t, of version %d; want %t, %d", what, till, ok, x.bound, want, both)
		}
	}
	note := func(ver uint64) {
		t.Helper()
		done := false
		l.recordJoin(ver, func() { done = true })
		w.run(time.Millisecond)
		if !done || uint64(w.nodes[0].brick.Super().Links[link10].ResyncBound) != ver || x.durable != ver {
			t.Errorf("version %d: noted %d, and in the superblock %+v", ver, x.durable, w.nodes[0].brick.Super().Links[link10])
		}
	}
	knows("in sync", 1, 1, true)
	note(2)
	knows("the same attempt", 1, 1, true)
	knows("the next one", 2, 2, true)
	note(3)
	w.partition(1, 2)
	knows("the same, and the connection has broken", 2, 3, true)
	w.heal(1, 2)

	init := func(what string, lost bool, both uint64) {
		t.Helper()
		l.store.lostRecords = lost
		var y resyncBound
		y.init(l)
		if y.lost != lost || y.bound != both || y.durable != both {
			t.Errorf("begins when %s with %+v", what, y)
		}
	}
	init("records are lost", true, 0)
	init("all is there", false, 3)

	x.lost = true
	knows("records are lost", 2, 3, false)
	w.link(link10).config.Ver = 5
	w.apply()
	w.run(100 * time.Millisecond)
	w.opened()
	knows("both were in sync since", 2, 5, true)
	x.lost = true
	w.continueAlone()
	w.until("it is written down", time.Second, func() bool { return w.nodes[0].brick.Super().Links[link10].Solo })
	if m := w.nodes[0].brick.Super().Links[link10]; m.ResyncBound != 0 {
		t.Errorf("alone, and records are lost: %+v in the superblock", m)
	}
}

// TestResyncBoundOfABucket checks R8: for any number of copies, the bound is known only for buckets that have
// records.
func TestResyncBoundOfABucket(t *testing.T) {
	for _, scheme := range []placement.Scheme{placement.Mirror, placement.Mirror3} {
		w := newWorld(t, 1, 3, scheme)
		w.opened()
		c := w.chunkOf(0, 0)
		h := w.head(c)
		w.ok(w.write(h, c, 0, pattern(1, 4096)))
		w.run(20 * time.Millisecond)
		l := h.s.member(link10)
		done := false
		l.recordJoin(2, func() { done = true })
		w.run(time.Millisecond)
		if !done {
			t.Fatal("the superblock can't be written")
		}
		if both := h.brick.Super().Links[link10].ResyncBound; both != 2 {
			t.Errorf("%v: the superblock says %d", scheme, both)
		}
		for i, want := range []bool{true, false} {
			bucket := placement.BucketOf(testFamily, w.chunkOf(0, i))
			l.lock()
			till, ok := l.lastUnmarked(&link.Effect{Bucket: bucket, Session: 1})
			l.unlockAndRun()
			if ok != want {
				t.Errorf("%v: a bucket with %d records is known up to %v: %t", scheme, 1-i, till, ok)
			}
		}
	}
}
