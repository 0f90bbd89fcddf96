package snapshot

import (
	"petal/cluster/job"
	"petal/cluster/meta/change"
)

// clockStepLeases is the length of a step of disks.Clock, in leases. The time scale thus changes how often the clock
// advances, but not its speed.
const clockStepLeases = 15

// clockItems lists the advance of disks.Clock, which has work only while some deadline is open.
func clockItems(m *Manager) []job.Item {
	advance := func(t *job.Task) error { return advanceClock(m, t) }
	return []job.Item{{Name: "the clock that ends locks", Idle: !m.c.State().ClockNeeded(), Run: advance}}
}

// advanceClock completes steps of the clock until no deadline is open. If two nodes run it for a moment, the
// cluster accepts each step from only one of them.
func advanceClock(m *Manager, t *job.Task) error {
	for s := m.c.State(); s.ClockNeeded(); s = m.c.State() {
		clock := s.Clock()
		if err := t.Sleep(clock.Step); err != nil {
			return err
		}
		if _, err := m.propose(t, clock.Advance(clockStepLeases*m.c.Times.Current().Lease)); err != nil {
			return except(change.ErrStale, err)
		}
	}
	return nil
}
