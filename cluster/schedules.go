package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// scheduleRetry is how long after a failure the next attempt is made: each may have writes wait for
// a second.
const scheduleRetry = time.Minute

// watchSchedules makes the snapshots that are due, and deletes those that are not kept any more.
// One node does it for all: the first one that holds data and is up. If two think so for a
// moment, no harm is done, since a snapshot's name follows from the time for which it is due.
func (n *Node) watchSchedules() {
	if n.ctx.Err() != nil {
		return
	}
	defer n.env.Clock.AfterFunc(n.opt.Times.Lease, func() { n.run(n.watchSchedules) })
	s := n.State()
	if !n.isFirstUp(s) {
		return
	}
	now := n.env.Wall().UTC()
	failed := time.Duration(n.scheduleFailed.Load())
	wait := failed > 0 && n.env.Clock.Now()-failed < scheduleRetry
	for _, x := range schedules(s) {
		for _, id := range x.Disks {
			for _, snap := range expired(scheduled(s, id, x.Name), x.Keep) {
				if s.Replicates(snap) {
					continue
				}
				n.ProposeAsync(command(&metapb.DeleteSnapshot{Disk: s.DiskByID(id).Name, Name: snap.Name}), func(*meta.State, error) {}) // the next look tries again
			}
		}
		if at, due := dueAt(s, x, now); due && !wait {
			n.makeScheduled(s, x, at)
		}
	}
}

// upServers returns the servers that hold data and are up, in the same order at every node.
func upServers(s *meta.State) []*meta.Server {
	return slices.DeleteFunc(s.DataServers(), func(v *meta.Server) bool { return !v.Down.IsZero() })
}

// isFirstUp reports whether this node is the first one that holds data and is up.
func (n *Node) isFirstUp(s *meta.State) bool {
	up := upServers(s)
	return len(up) > 0 && up[0].ID == n.self && n.Leased()
}

// makeScheduled makes a schedule's snapshot for a time at which one is due.
func (n *Node) makeScheduled(s *meta.State, x *meta.Schedule, at time.Time) {
	var disks []CutDisk
	for _, id := range x.Disks {
		disks = append(disks, CutDisk{Disk: s.DiskByID(id).Name, Snapshot: x.Name + "-" + at.Format("2006-01-02T15:04Z")})
	}
	n.CutAsync(disks, []string{meta.ScheduleLabel + x.Name}, func(_ *meta.State, err error) {
		if err != nil && !errors.Is(err, meta.ErrExists) && n.ctx.Err() == nil {
			n.scheduleFailed.Store(int64(n.env.Clock.Now()) + 1)
			n.opt.Log.Warn("a scheduled snapshot could not be made; trying again", "schedule", x.Name, "error", err)
		}
	})
}

// SetSchedule makes a schedule, or takes the place of the one of that name. It is durable on return.
func (n *Node) SetSchedule(ctx context.Context, x *meta.Schedule) error {
	_, err := n.Propose(ctx, command(x.Command()))
	return err
}

// RemoveSchedule removes a schedule and leaves its snapshots.
func (n *Node) RemoveSchedule(ctx context.Context, name string) error {
	_, err := n.Propose(ctx, command(&metapb.RemoveSchedule{Name: name}))
	return err
}

// LastScheduled returns when a schedule's newest snapshot was made that all its disks have; zero:
// there is none.
func LastScheduled(s *meta.State, x *meta.Schedule) (last time.Time) {
	for i, id := range x.Disks {
		made := scheduled(s, id, x.Name)
		if len(made) == 0 {
			return time.Time{}
		}
		if at := made[0].Created; i == 0 || at.Before(last) {
			last = at
		}
	}
	return last
}

// scheduled returns the snapshots of a disk that a schedule has made, newest first.
func scheduled(s *meta.State, disk meta.ID, name string) []*meta.Snapshot {
	all := slices.DeleteFunc(s.Snapshots(disk), func(x *meta.Snapshot) bool { return !slices.Contains(x.Labels, meta.ScheduleLabel+name) })
	slices.SortStableFunc(all, func(a, b *meta.Snapshot) int { return cmp.Compare(b.Created.UnixMilli(), a.Created.UnixMilli()) })
	return all
}

// dueAt returns the latest time for which a schedule wants a snapshot, and whether one of its
// disks has none since. Times are multiples of Every, so a day begins at midnight UTC. Of those
// that were missed while the cluster was off only the last one is made.
func dueAt(s *meta.State, x *meta.Schedule, now time.Time) (at time.Time, due bool) {
	at = now.Truncate(x.Every)
	return at, slices.ContainsFunc(x.Disks, func(id meta.ID) bool {
		made := scheduled(s, id, x.Name)
		return len(made) == 0 || made[0].Created.Before(at) || made[0].Created.After(now.Add(x.Every)) // a clock was wrong
	})
}

// expired returns those of a schedule's snapshots, newest first, that are not to be kept.
func expired(all []*meta.Snapshot, keep meta.Keep) (out []*meta.Snapshot) {
	classes := []struct {
		left   int
		period func(time.Time) string
		last   string
	}{
		{left: max(1, keep.Last), period: func(t time.Time) string { return fmt.Sprint(t.UnixNano()) }},
		{left: keep.Hourly, period: func(t time.Time) string { return t.Format("2006-01-02 15") }},
		{left: keep.Daily, period: func(t time.Time) string { return t.Format(time.DateOnly) }},
		{left: keep.Weekly, period: func(t time.Time) string { y, w := t.ISOWeek(); return fmt.Sprint(y, " ", w) }},
		{left: keep.Monthly, period: func(t time.Time) string { return t.Format("2006-01") }},
	}
	for _, snap := range all {
		kept := false
		for i := range classes {
			c := &classes[i]
			if p := c.period(snap.Created.UTC()); c.left > 0 && p != c.last {
				c.left, c.last, kept = c.left-1, p, true
			}
		}
		if !kept {
			out = append(out, snap)
		}
	}
	return out
}
