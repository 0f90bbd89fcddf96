package replica

import (
	"time"

	"petal/cluster/link"
)

// rejoinProbe keeps a member with a slow drive from asking to rejoin. After the first sync point (R9), every
// write at the head would have to wait for that drive. So the member first times two durable writes. If
// either takes longer than a quarter of Times.Complain, it probes again after Times.Complain.
type rejoinProbe struct {
	l          *linkMember
	passed     bool          // the drive has just passed the probe
	allowed    bool          // all parts of the current Rejoin may be sent
	passedOnce bool          // the first of the two writes was fast enough
	running    bool          // a write is in progress, or a timer will start one
	passedAt   time.Duration // time at which passed was set
}

// allows reports whether a part of a Rejoin may be sent. If not, the state machine receives EventRepaired
// once the drive passes the probe, and then starts a new Rejoin. The mutex is held.
func (x *rejoinProbe) allows(msg *link.Msg) bool {
	now := x.l.s.now()
	if msg.First {
		x.allowed = x.passed && now-x.passedAt < x.l.s.c.Times.Current().Complain
		x.passed = false
	}
	if !x.allowed {
		x.run()
	}
	return x.allowed
}

// run times one durable write. The mutex is held.
func (x *rejoinProbe) run() {
	if x.running {
		return
	}
	x.running = true
	l := x.l
	began := l.s.now()
	l.afterUnlock = append(l.afterUnlock, func() {
		l.store.Touch(func(err error) {
			l.runLocked(func() {
				x.running = false
				if err == nil { // else the drive has failed
					x.measured(l.s.now() - began)
				}
			})
		})
	})
}

func (x *rejoinProbe) measured(took time.Duration) {
	l, complain := x.l, x.l.s.c.Times.Current().Complain
	switch {
	case took > complain/4 || l.full || l.store.driveState() != DriveWorks:
		x.passedOnce = false
	case !x.passedOnce:
		// Require a second write. A single write can be fast by chance, if it reaches the drive just before a
		// slow write completes.
		x.passedOnce = true
		x.run()
		return
	default:
		x.passedOnce, x.passed, x.passedAt = false, true, l.s.now()
		l.step(&link.Event{Kind: link.EventRepaired})
		return
	}
	if l.m.State() != link.Out || l.closed || l.full {
		return
	}
	l.s.c.Log.Warn("this node's copy of some data stays out of service, because the drive is still too slow", "link", l.id, "took", took)
	x.running = true
	l.s.c.Clock.AfterFunc(complain, func() {
		l.lock()
		if x.running = false; !l.closed && l.m.State() == link.Out {
			x.run()
		}
		l.unlockAndRun()
	})
}
