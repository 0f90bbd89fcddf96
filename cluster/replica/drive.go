package replica

import (
	"time"

	"petal/cluster/link"
	"petal/cluster/wire"
)

// DriveState describes how the drive of a brick responds.
type DriveState uint32

// While a drive is slow or stalled, the links of its brick continue with their other complete copies, if any
// (docs/internals/protocol.md, Exclusion).
const (
	DriveWorks   DriveState = iota
	DriveSlow               // it responds, but far more slowly than the drives of other nodes
	DriveStalled            // it does not respond
)

// SetDrive reports the state of a brick's drive.
func (s *Server) SetDrive(number uint32, state DriveState) {
	for _, st := range s.bricks() {
		if st.number == number {
			st.drive.Store(uint32(state))
		}
	}
}

func (st *store) driveState() DriveState { return DriveState(st.drive.Load()) }

// stepsAside is the state of a member that leaves its link because of a slow or stalled drive.
type stepsAside struct {
	left      bool          // the member has stopped serving, and has asked to be excluded
	leftAt    time.Duration // time at which the member stopped serving
	stayUntil time.Duration // the member does not leave for slowness before this time
}

// stayComplains is a time, in units of Times.Complain. If a slow member leaves its link and no other member takes
// over, the slow member resumes serving, and does not leave again for that time. The time is also multiplied by
// the member's slot number plus one, so that two slow members do not leave at the same moment again.
const stayComplains = 5

// checkDrive detects a drive failure that no write has reported because the link was idle or only read. It also
// leaves the link while the drive is slow or stalled, and returns afterwards. The mutex is held.
func (l *linkMember) checkDrive() {
	x, drive, now := &l.stepsAside, l.store.driveState(), l.s.now()
	complain, inSync := l.s.c.Times.Current().Complain, l.m.Config().InSync
	complete := inSync &^ l.filling.With(l.self)
	switch err := l.store.Failed(); {
	case l.broken:
	case err != nil:
		l.fail(err)
	case !x.left:
		if inSync.Has(l.self) && (drive == DriveStalled && complete != 0 || drive == DriveSlow && complete&l.peers != 0 && now >= x.stayUntil) {
			x.left, x.leftAt = true, now
			l.s.c.Log.Error("taking this node's copy of some data out of service, because the drive is too slow or not responding", "link", l.id)
			l.answerInFlight(wire.Failed)
			l.step(&link.Event{Kind: link.EventDurable, Failed: true})
		}
	case drive == DriveWorks && (l.m.State() == link.Out || l.m.State() == link.Closed):
		x.left = false
		l.s.c.Log.Info("bringing this node's copy of some data back into service, because the drive is responding again", "link", l.id)
		l.step(&link.Event{Kind: link.EventRepaired})
	case drive != DriveStalled && inSync.Has(l.self) && inSync.Len() == 1:
		// The other members were excluded first, so this one serves again. If this member were still reporting a
		// failure when one of them returned, this member would be excluded in favour of a copy that lacks blocks.
		x.left = false
		l.step(&link.Event{Kind: link.EventRepaired})
	case drive == DriveSlow && l.m.State() == link.Closed && now-x.leftAt >= complain:
		// The member has not been excluded in time, which means that no other member can take over. Serving
		// from a slow drive is better than not serving at all.
		x.left, x.stayUntil = false, now+stayComplains*complain*time.Duration(1+l.self)
		l.s.c.Log.Warn("serving some data from a slow drive, because no other copy has taken over", "link", l.id)
		l.step(&link.Event{Kind: link.EventRepaired})
	}
}
