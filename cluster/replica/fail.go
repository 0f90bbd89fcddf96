package replica

import (
	"petal/cluster/link"
	"petal/cluster/wire"
)

// A failed brick accepts no more records, and its contents are unknown. Its links continue with the other
// copies: each member on the brick stops serving and proposes its own exclusion (R6). Operations in flight
// fail immediately and release their locks. The other members decide whether these operations take effect,
// and the coordinator learns the outcome when it resends the operations (R12). Operations that were waiting for
// those locks, and all later ones, are refused by admit.

// fail reports a drive failure to the state machine and answers the operations in flight. The mutex is held.
func (l *linkMember) fail(err error) {
	if !l.broken {
		l.broken = true
		l.s.c.Log.Error("a drive error has taken this node's copy of some data out of service", "link", l.id, "error", err)
	}
	l.answerInFlight(wire.Failed)
	l.step(&link.Event{Kind: link.EventDurable, Failed: true})
}

// answerInFlight answers the operations in flight with st and releases their locks. It is for cases in which
// this member will never learn their outcome. The mutex is held.
func (l *linkMember) answerInFlight(st wire.Status) {
	for _, t := range l.tasks {
		// check ackedEarly before op, because a task that is acknowledged early clears op without the mutex
		if t == nil || t.ackedEarly || t.op == nil {
			continue
		}
		op, held := t.op, t.held
		t.op, t.held = nil, false
		t.users.Add(1) // keep the task from being recycled, because the task contains the lock that is released below
		l.afterUnlock = append(l.afterUnlock, func() {
			if held {
				l.store.locks.Release(&t.lock)
			}
			l.s.answer(op, st)
			t.unref()
		})
	}
}

// Withhold sets whether a brick refuses all new operations with NotReady. Unlike a failure of the brick,
// withholding does not change the brick's links or the operations in flight. A withheld brick refuses operations
// even for links that have no other copy.
func (s *Server) Withhold(number uint32, withheld bool) {
	for _, st := range s.bricks() {
		if st.number == number {
			st.withheld.Store(withheld)
		}
	}
}

// leaveForSpace leaves the link because there is no space for a record. The other members continue
// without this one, which rejoins when there is space again. The mutex is held.
func (l *linkMember) leaveForSpace() {
	l.full = true
	l.store.avail.Store(0) // report no free space until the next measurement
	l.s.c.Log.Error("taking this node's copy of some data out of service, because the drive is full", "link", l.id)
	l.step(&link.Event{Kind: link.EventDurable, Failed: true})
}

// checkSpace asks to rejoin a link that was left for lack of space, once there is space. The mutex is held.
func (l *linkMember) checkSpace() {
	if l.full && !l.broken && l.m.State() == link.Out && l.store.avail.Load() >= rejoinSpaceBytes {
		l.full = false
		l.s.c.Log.Info("bringing this node's copy of some data back into service, because the drive has free space again", "link", l.id)
		l.step(&link.Event{Kind: link.EventRepaired})
	}
}
