package cluster

import (
	"slices"
	"sync"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/query"
	"petal/placement"
)

// A mirrored write takes as long as its slowest copy, so one slow drive delays all hosts. A node therefore
// sets such a drive aside: the drive's brick leaves its links, just as it would if the drive had stalled. The
// drive returns to service after a trial, which is a period in which its probes are fast.
//
// Setting a drive aside lowers redundancy. A node does not do it if other nodes have slow drives too, because
// the likely cause is then overload.

// A strike is a probe that took Times.Complain or longer. A drive is slow once it has slowStrikes strikes.
const slowStrikes = 3

// These intervals are multiples of Times.Complain.
const (
	forgetStrikes = 3 // the time without a strike after which earlier strikes are forgotten
	firstTrial    = 5 // how long a drive that was set aside must be fast before it is used again
)

// trialDoublings limits how often the length of the trial doubles. The length doubles each time that the same drive is
// set aside again. A drive that is slow only under load passes every trial, because it has no load while it is set
// aside. If trials had a fixed length, such a drive would delay hosts half of the time.
const trialDoublings = 5

var errSlow = &change.Error{Why: "its drive is far slower than the others",
	Advice: "check the drive in the kernel's log; the brick returns to service by itself when the drive is fast again"}

// driveSpeed judges a drive by the duration of its probes. It is safe for concurrent use.
type driveSpeed struct {
	mu      sync.Mutex
	strikes int
	calm    time.Duration // time since the last strike; while the drive is set aside, its progress in the trial
	aside   bool
	repeats int // how often the drive has returned, up to trialDoublings
}

// add records a probe that took the given time and was followed by a pause. It returns true if the probe was
// a strike, and the drive is still in use although it is slow.
func (d *driveSpeed) add(took, pause, complain time.Duration) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.aside && took >= complain/4: // the trial has a stricter limit, because a member on a drive this slow could not rejoin its links
		d.calm = max(d.calm-took, 0)
	case d.aside:
		if d.calm += took + pause; d.calm >= firstTrial*complain<<d.repeats {
			d.aside, d.strikes, d.repeats = false, 0, min(d.repeats+1, trialDoublings)
		}
	case took >= complain:
		d.strikes, d.calm = d.strikes+1, 0
		return d.strikes >= slowStrikes
	default:
		if d.calm += took + pause; d.calm >= forgetStrikes*complain {
			d.strikes = 0
		}
	}
	return false
}

// setAside sets the drive aside if it is still slow, and reports whether that was a change.
func (d *driveSpeed) setAside() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.aside || d.strikes < slowStrikes {
		return false
	}
	d.aside, d.calm = true, 0
	return true
}

func (d *driveSpeed) isAside() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.aside
}

// isSlow reports whether the drive is slow, whether or not it has been set aside.
func (d *driveSpeed) isSlow() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.strikes >= slowStrikes
}

// lags reports whether the drive is in use and has had a strike recently.
func (d *driveSpeed) lags() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.strikes > 0 && !d.aside
}

// anyLags returns this node's answer to query.DrivesLag.
func (l *brickList) anyLags(query.None) bool {
	st := l.storage.Load()
	return st != nil && slices.ContainsFunc(st.bricks, func(b openBrick) bool { return b.probe.speed.lags() })
}

// setAsideUnlessOverloaded sets a slow drive aside, unless another node answers that one of its own drives
// lags. A drive lags after a single strike, before it counts as slow. Two drives that become slow at about
// the same time therefore both stay in use.
func (l *brickList) setAsideUnlessOverloaded(b openBrick) {
	overloaded := false // the callbacks do not overlap
	query.DrivesLag.AskEach(l.ctx, l.queries, query.None{}, func(_ placement.NodeID, lags bool) { overloaded = overloaded || lags },
		func([]placement.NodeID) {
			if !overloaded && l.ctx.Err() == nil && b.probe.speed.setAside() {
				l.opt.Log.Warn("a drive is far too slow; its data is served from other copies where they exist", "brick", b.number, "path", b.conf.Path)
			}
		})
}

// isSpared reports whether the cluster can do without a brick. That is the case if the brick is not an
// in-sync member of any link, and no data depends on its shards or its outdated copies.
func isSpared(s *meta.State, at placement.Brick) bool {
	inSync := slices.ContainsFunc(s.LinksOn(at.Server, at.Number), func(id placement.LinkID) bool {
		m, _ := s.MemberOn(id, at)
		return s.Link(id).InSync.Has(m)
	})
	return !inSync && len(s.OnlyOnBrick(at)) == 0
}
