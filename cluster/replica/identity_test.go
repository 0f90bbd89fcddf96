package replica

import (
	"testing"
	"time"

	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// TestOnlyAnOpenHeadCancels checks R12: only the head of an open link with a lease gives a final answer to a
// cancellation. Any other member redirects it or reports an unknown outcome, and does not block the
// operation.
func TestOnlyAnOpenHeadCancels(t *testing.T) {
	for _, c := range []struct {
		name string
		at   int
		lead func(w *world)
		want wire.Status
		head placement.NodeID
	}{
		{"open head", 0, func(*world) {}, wire.Canceled, 0},
		{"not head", 1, func(*world) {}, wire.Redirect, 1},
		{"not open", 0, func(w *world) { // the other is away
			w.nodes[1].stop(true)
			w.link(placement.LinkID{GMap: 1}).config.Ver++
			w.apply()
			w.run(5 * time.Millisecond)
		}, wire.NotReady, 0},
		{"out of sync", 1, func(w *world) {
			w.auto = false
			w.exclude(2)
			w.run(5 * time.Millisecond)
		}, wire.Redirect, 1},
		{"without lease", 0, func(w *world) { w.nodes[0].s.SetLease(0, 0) }, wire.NotReady, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, 1, 2, placement.Mirror)
			w.opened()
			x := w.op(w.nodes[0], Write, w.chunkOf(0, 0), 0, 4096)
			c.lead(w)
			st, head := wire.Status(0xff), placement.NodeID(0)
			w.nodes[c.at].s.Cancel(x.ID, x.Key, func(s wire.Status, h placement.NodeID) { st, head = s, h })
			if st != c.want || head != c.head {
				t.Errorf("%v, head %d; want %v, %d", st, head, c.want, c.head)
			}
			if w.nodes[c.at].s.canceled(x.ID) != (c.want == wire.Canceled) {
				t.Error("the answer says one thing and the node does another")
			}
		})
	}
}

// TestResendOfARecoveredRecordIsKnown checks R12: a member recognizes the operation of a record that it
// received during opening.
func TestResendOfARecoveredRecordIsKnown(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	c := w.chunkOf(0, 0)
	a, b := pattern(1, 4096), pattern(2, 4096)
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool { return m.Kind == wire.Replicate }
	x := w.write(w.nodes[0], c, 0, a)
	w.run(10 * time.Millisecond) // durable at the head only
	w.drop = nil
	w.nodes[0].stop(true)
	w.nodes[0].start()
	w.opened()
	w.nodes[0].stop(true)
	w.exclude(1)
	w.opened()
	w.want(w.nodes[1], c, 0, a)
	w.ok(w.write(w.nodes[1], c, 0, b))
	w.ok(w.again(w.nodes[1], x, a))
	w.want(w.nodes[1], c, 0, b)
}

// TestResendOfARangeIsKnown checks the same for committed records that the member had lost.
func TestResendOfARangeIsKnown(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	c := w.chunkOf(0, 0)
	a, b := pattern(1, 4096), pattern(2, 4096)
	image := w.nodes[1].disk.Crash(1)
	x := w.write(w.nodes[0], c, 0, a)
	w.ok(x)
	w.run(10 * time.Millisecond)
	w.nodes[1].back(image)
	w.restartAll()
	w.nodes[0].stop(true)
	w.exclude(1)
	w.opened()
	w.ok(w.write(w.nodes[1], c, 0, b))
	w.ok(w.again(w.nodes[1], x, a))
	w.want(w.nodes[1], c, 0, b)
}

// TestResendAfterAllRestartedIsKnown checks R12: an operation of any kind is still recognized after its
// record was destaged and left all journals, and all nodes then lost power.
func TestResendAfterAllRestartedIsKnown(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	testenv.NoRace(t)
	for name, data := range map[string][]byte{"block": pattern(1, 4096), "chunk": pattern(1, 65536), "zero": nil} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 1, 2, placement.Mirror)
			w.opened()
			c := w.chunkOf(0, 0)
			later := pattern(2, 4096)
			x := w.op(w.nodes[0], Zero, c, 0, 4096)
			if data != nil {
				x = w.write(w.nodes[0], c, 0, data)
			} else {
				w.nodes[0].s.Do(&x.Op)
			}
			w.ok(x)
			w.nodes[0].forgetJournal()
			for round := range map[string]int{"block": 2, "chunk": 1, "zero": 1}[name] {
				if round > 0 { // operations loaded from the map are stored there again
					w.nodes[0].forgetJournal()
				}
				for _, n := range w.nodes {
					n.stop(true)
				}
				w.restartAll()
				w.ok(w.write(w.nodes[0], c, 0, later))
				w.ok(w.again(w.nodes[0], x, data))
				w.want(w.nodes[0], c, 0, later)
			}
		})
	}
}
