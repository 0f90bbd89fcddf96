package replica

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// stubborn is a brick that rejects all records while its error is set.
type stubborn struct {
	spy
	err error
}

func (d *stubborn) Append(r *brick.Record) error {
	if d.err != nil {
		return d.err
	}
	return d.spy.Append(r)
}

// TestNoSpaceAtTheHead checks that a write for which the head has no space fails with NoSpace and changes
// nothing. This is not a drive failure: the head stays, and accepts writes again when there is space.
func TestNoSpaceAtTheHead(t *testing.T) {
	testenv.SlowRace(t)
	w := newWorld(t, 9, 2, placement.Mirror)
	w.opened()
	c := w.chunkOf(0, 0)
	h := w.head(c)
	h.stop(true)
	var d *stubborn
	h.startOn(func(s spy) Store { d = &stubborn{spy: s}; return d })
	w.healed()
	h = w.head(c)
	w.ok(w.write(h, c, 0, pattern(1, 4096)))
	for _, x := range []struct {
		err  error
		want wire.Status
	}{{syscall.ENOSPC, wire.NoSpace}, {syscall.EINVAL, wire.Invalid}, {syscall.EIO, wire.Failed}} {
		d.err = x.err
		got := w.write(h, c, 0, pattern(2, 4096))
		w.done(got)
		if got.Status != x.want {
			t.Errorf("%v ends a write with %v, want %v", x.err, got.Status, x.want)
		}
	}
	w.run(5 * time.Second)
	if slices.ContainsFunc(w.asked, func(p Proposal) bool { return p.Kind == Complain }) || h.status(link10).Full || w.head(c) != h {
		t.Errorf("the head does not go on: %+v", h.status(link10))
	}
	d.err = nil
	w.want(h, c, 0, pattern(1, 4096))
	w.ok(w.write(h, c, 0, pattern(3, 4096)))
	w.want(h, c, 0, pattern(3, 4096))
	w.run(20 * time.Millisecond)
	w.same()
}

// freeing is a full brick that is about to free some space.
type freeing struct {
	stubborn
	coming bool
}

func (d *freeing) Freeing() bool { return d.coming }

// TestWriteWaitsForFreedSpace checks that a write waits, for a limited time, for space that was just
// unmapped.
func TestWriteWaitsForFreedSpace(t *testing.T) {
	w := newWorld(t, 9, 2, placement.Mirror)
	w.opened()
	c := w.chunkOf(0, 0)
	h := w.head(c)
	h.stop(true)
	var d *freeing
	h.startOn(func(s spy) Store { d = &freeing{stubborn: stubborn{spy: s}}; return d })
	w.healed()
	h = w.head(c)
	d.err, d.coming = syscall.ENOSPC, true
	x := w.write(h, c, 0, pattern(1, 4096))
	w.run(50 * time.Millisecond)
	d.err = nil
	w.ok(x)
	w.want(h, c, 0, pattern(1, 4096))
	d.err = syscall.ENOSPC
	x = w.write(h, c, 4096, pattern(2, 4096))
	w.done(x)
	if x.Status != wire.NoSpace {
		t.Errorf("when none comes: %v", x.Status)
	}
}
