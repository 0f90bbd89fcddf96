package replica

import (
	"testing"

	"petal/cluster/brick"
	"petal/placement"
)

// busiest is a brick that records its highest number of concurrent reads for other members.
type busiest struct {
	spy
	now, most int
}

func (d *busiest) Read(op *brick.ReadOp) {
	if op.Raw {
		d.now++
		d.most = max(d.most, d.now)
		done := op.Done
		op.Done = func(op *brick.ReadOp) {
			op.Done = done
			d.now--
			done(op)
		}
	}
	d.spy.Read(op)
}

func (d *busiest) ReadTogether(ops []*brick.ReadOp) { readEach(d, ops) }

// TestCopyingYieldsToHosts checks that a node with host I/O reads only a few chunks at a time for copying,
// and otherwise as many as requested. The limit applies to all links together, and no link starves.
func TestCopyingYieldsToHosts(t *testing.T) {
	for _, hosts := range []bool{false, true} {
		w := manyLinks(t, 2, 2, 16)
		w.opened()
		w.nodes[1].stop(true)
		w.exclude(2)
		w.opened()
		for p := range uint32(16) {
			for i := range 8 {
				c := w.chunkOf(p, i)
				w.ok(w.write(w.nodes[0], c, 0, pattern(byte(i), 65536)))
			}
		}
		d := &busiest{spy: w.nodes[0].s.stores[0].Store.(spy)}
		w.nodes[0].s.stores[0].Store = d
		w.run(2 * hostActiveFor)
		stop := false
		var work func()
		work = func() {
			if !stop {
				w.read(w.nodes[0], w.chunkOf(0, 0), 0, 4096)
				w.after(hostActiveFor/4, work)
			}
		}
		if hosts {
			work()
		}
		w.nodes[1].start()
		w.healed()
		stop = true
		if hosts && d.most > copiesBusy || !hosts && (d.most <= copiesBusy || d.most > copiesIdle) {
			t.Errorf("hosts at work: %t: %d chunks are read at a time", hosts, d.most)
		}
		w.same()
	}
}

// TestFilledDespiteLoss checks that blocks which no member in sync has are considered lost, unless an absent member may
// have them. Members that are all filling must not wait for each other.
func TestFilledDespiteLoss(t *testing.T) {
	w := newWorld(t, 1, 3, placement.Mirror3)
	w.opened()
	l := w.nodes[0].s.member(link10)
	self := placement.Members(0).With(l.self)
	l.lock()
	defer l.unlockAndRun()
	for _, x := range []struct {
		what    string
		filling placement.Members
		slots   bool // another member is out of sync
		want    bool
	}{
		{"it is not filling", 0, false, false},
		{"two are whole", self, false, true},
		{"all are filling", 7, false, true},
		{"one is away", self, true, false},
	} {
		l.filling = x.filling
		if x.slots {
			l.nodes[3].Store(9)
		}
		l.afterUnlock = nil
		l.backfill.proposeDespiteLoss()
		if got := len(l.afterUnlock) > 0; got != x.want {
			t.Errorf("%s: filled: %t", x.what, got)
		}
		l.nodes[3].Store(0)
		l.afterUnlock = nil
	}
	l.filling = 0
}

// TestCopyQueuePassesTurnOn checks that a member that has nothing to copy when its turn comes does not stall
// the queue.
func TestCopyQueuePassesTurnOn(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	s := w.nodes[1].s
	s.lastHostIO.Store(int64(w.now))
	for range copiesBusy {
		s.copyIn.enter()
	}
	idle, served := &s.member(link10).backfill, false
	for range 2 * copiesBusy {
		s.copyIn.room(copiesBusy, turn{}, idle.slotFree)
	}
	s.copyIn.room(copiesBusy, turn{}, func() { served = true })
	for range copiesBusy {
		s.copyIn.leave()
		s.copyIn.next(copiesBusy)
	}
	if !served {
		t.Error("nobody is copied to, and one waits for its turn")
	}
}
