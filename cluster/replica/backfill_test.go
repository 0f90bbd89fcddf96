package replica

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/wire"
	"petal/placement"
)

// TestBackfillBackoff checks that the pause grows, up to backfillIdle, after each pass in which all members
// report the blocks as absent. A pass with missing replies resets it to the minimum.
func TestBackfillBackoff(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	l := w.nodes[1].s.member(link10)
	p := &l.backfill
	l.lock()
	defer l.unlockAndRun()
	pass := func(failed int, gone uint64) time.Duration {
		p.unanswered, p.absent, p.pausedUntil = failed, gone, 0
		p.endPass()
		return max(0, p.pausedUntil-w.now)
	}
	var pauses []time.Duration
	for range 8 {
		pauses = append(pauses, pass(0, 1))
	}
	if want := []time.Duration{backfillRetry, 2 * backfillRetry, 4 * backfillRetry, 8 * backfillRetry, 16 * backfillRetry,
		32 * backfillRetry, backfillIdle, backfillIdle}; !slices.Equal(pauses, want) {
		t.Errorf("nobody has it: pauses of %v, want %v", pauses, want)
	}
	if got := pass(1, 1); got != backfillRetry {
		t.Errorf("somebody has not answered: a pause of %v", got)
	}
	pass(0, 1)
	if got := pass(0, 0); got != 0 {
		t.Errorf("all was there: a pause of %v", got)
	}
	if got := pass(0, 1); got != backfillRetry {
		t.Errorf("the first block that nobody has: a pause of %v", got)
	}
}

// TestNewPeerEndsBackoff checks that missing blocks are requested immediately when a member reconnects or the
// version changes.
func TestNewPeerEndsBackoff(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	l := w.nodes[1].s.member(link10)
	for _, x := range []struct {
		what    string
		happens func()
	}{
		{"a connection", func() { w.partition(1, 2); w.heal(1, 2) }},
		{"a version", func() { w.link(link10).config.Ver++; w.apply() }},
	} {
		l.lock()
		l.backfill.backoff, l.backfill.pausedUntil = backfillIdle, w.now+backfillIdle
		l.unlockAndRun()
		x.happens()
		w.run(100 * time.Millisecond)
		if l.backfill.backoff != 0 || l.backfill.pausedUntil != 0 {
			t.Errorf("%s: it rests until %v, at %v", x.what, l.backfill.pausedUntil, w.now)
		}
	}
	w.opened()
}

// TestBackfillAnswers checks that a received block resets the backoff, and that a block is considered absent
// only if all members have answered.
func TestBackfillAnswers(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	c := w.chunkOf(0, 0)
	l := w.nodes[1].s.member(link10)
	p := &l.backfill
	m := brick.Mark{Key: placement.Key{Family: testFamily, Node: testEpoch, Chunk: c}, Bucket: placement.BucketOf(testFamily, c), Mask: 3}
	for _, x := range []struct {
		what   string
		f      fetch
		heard  bool
		retry  time.Duration
		failed int
		gone   uint64
	}{
		{"one of two", fetch{status: wire.OK, zeros: 1, bad: 2}, true, 0, 0, 1},
		{"none", fetch{status: wire.OK, bad: 3}, true, backfillIdle, 0, 2},
		{"none, and another has not answered", fetch{status: wire.OK, bad: 3}, false, backfillIdle, 1, 0},
		{"not now", fetch{status: wire.NotReady}, true, backfillIdle, 1, 0},
		{"no answer", fetch{status: wire.Failed}, true, backfillIdle, 1, 0},
	} {
		p.inFlight, p.backoff, p.unanswered, p.absent = 1, backfillIdle, 0, 0
		x.f.l, x.f.key, x.f.mask = l, m.Key, m.Mask
		p.receive(m, &x.f, l.ver, 0, 0, x.heard)
		if p.backoff != x.retry || p.unanswered != x.failed || p.absent != x.gone {
			t.Errorf("%s: retry %v, %d failed, %d gone; want %v, %d, %d", x.what, p.backoff, p.unanswered, p.absent, x.retry, x.failed, x.gone)
		}
		w.run(10 * time.Millisecond)
	}
}

// refusing is a brick that rejects all copied blocks.
type refusing struct {
	spy
	err error
}

func (d *refusing) AppendFill(*brick.Record) error { return d.err }

// TestRefusedBackfillBacksOff checks that a member backs off when its brick rejects copied blocks, and
// reports itself as full only if it is.
func TestRefusedBackfillBacksOff(t *testing.T) {
	for _, err := range []error{syscall.ENOSPC, syscall.EIO} {
		w := newWorld(t, 9, 2, placement.Mirror)
		w.opened()
		n := w.nodes[1]
		n.stop(true)
		w.exclude(n.id)
		w.opened()
		w.ok(w.write(w.nodes[0], w.chunkOf(0, 0), 0, pattern(1, 65536)))
		n.startOn(func(s spy) Store { return &refusing{s, err} })
		w.until("it is in sync", 10*time.Second, func() bool { return w.link(link10).config.InSync.Len() == 2 })
		w.run(time.Second)
		w.sent[wire.Fetch] = 0
		w.run(10 * backfillRetry)
		if asked := w.sent[wire.Fetch]; asked < 5 || asked > 11 {
			t.Errorf("%v: asked for %d times in %v", err, asked, 10*backfillRetry)
		}
		if st := n.status(link10); st.Full != (err == syscall.ENOSPC) || st.Missing != 16 {
			t.Errorf("%v: %+v", err, st)
		}
	}
}

// TestNothingLeftAtTheEnd checks that a member that has copied everything reports no missing blocks, even
// before the copies reach its map.
func TestNothingLeftAtTheEnd(t *testing.T) {
	w, c, _ := written(t)
	w.nodes[0].destage()
	w.nodes[1].destage()
	w.continueAlone()
	w.ok(w.write(w.nodes[0], c, 0, pattern(2, 65536)))
	w.nodes[1].start()
	left := func() (blocks uint64) {
		for _, l := range w.nodes[1].s.Status() {
			blocks += l.Missing
		}
		return blocks
	}
	w.until("it is known what is left", 10*time.Second, func() bool { return left() == 16 })
	w.until("all is copied", 10*time.Second, func() bool {
		l := w.link(link10)
		return l.config.InSync.Len() == 2 && l.filling == 0
	})
	if w.nodes[1].brick.MissingCount(link10) == 0 {
		t.Fatal("the map knows it already: the test shows nothing")
	}
	if n := left(); n != 0 {
		t.Errorf("%d blocks are left", n)
	}
}
