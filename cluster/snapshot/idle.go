package snapshot

import (
	"cmp"
	"slices"
	"time"

	"petal/cluster/meta"
)

// idleSchedules remembers the schedules that had no work. Finding the work of a schedule visits all snapshots of
// its disks, which is too slow to repeat every few seconds for thousands of disks.
type idleSchedules struct {
	state    *meta.State
	changed  map[meta.ID]bool // disks whose snapshots or automatic locks have changed since the previous round
	backedUp map[meta.ID]bool // disks that have a backup plan

	// These map each idle schedule to the start of the period in which it had no work, for the previous round
	// and for the current one. A pointer can serve as the key because a schedule is never modified, only
	// replaced.
	before, now map[*meta.Schedule]time.Time
}

// follow prepares for a round of calls to the method work, which will use the state s.
func (c *idleSchedules) follow(s *meta.State) {
	c.changed, c.backedUp = map[meta.ID]bool{}, map[meta.ID]bool{}
	for _, x := range s.BackupPlans() {
		for _, id := range x.Disks {
			c.backedUp[id] = true
		}
	}
	if len(c.now) > 0 {
		s.SnapshotsSince(c.state, func(then, now *meta.Snapshot) { c.changed[cmp.Or(now, then).Disk] = true })
		s.AutoLocksSince(c.state, func(then, now *meta.AutoLock) { c.changed[cmp.Or(now, then).Disk] = true })
	}
	c.state, c.before, c.now = s, c.now, map[*meta.Schedule]time.Time{}
}

// work reports whether a schedule has to take a snapshot, and whether it has to delete any.
func (c *idleSchedules) work(x *meta.Schedule, zone *time.Location, now time.Time) (due, prunes bool) {
	s := c.state
	at, _ := period(x, zone, now)
	since, idle := c.before[x]
	if !idle || !since.Equal(at) || slices.ContainsFunc(x.Disks, func(id meta.ID) bool { return c.changed[id] }) {
		_, due = dueAt(s, x, zone, now)
		prunes = len(prunable(s, x, zone)) > 0
	}
	// An expired snapshot is kept while a replication, a backup or a copy reads it. These can stop needing
	// it without a change to any snapshot, so the schedules of such disks are never remembered as idle.
	retains := func(id meta.ID) bool { return s.Replication(id) != nil || s.CopyOf(id) != nil || c.backedUp[id] }
	if !due && !prunes && !slices.ContainsFunc(x.Disks, retains) {
		c.now[x] = at
	}
	return due, prunes
}
