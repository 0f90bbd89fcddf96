package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

const (
	// scheduleRetry is the pause after a reported failure. Each attempt may delay writes by a second.
	scheduleRetry = time.Minute
	// quietAttempts is how often an error that may pass is retried at once, before it is reported.
	quietAttempts = 3
	// clockSlack is how far the newest snapshot may lie in the future without a new one being due. The
	// node that made it may have a clock that is slightly ahead.
	clockSlack = time.Minute
)

// scheduler creates the snapshots that are due, and deletes those that have expired. One node does
// this for all: the first one that holds data and is up. If two do it for a moment, the second
// snapshot is refused, because its name follows from the time for which it is due.
type scheduler struct {
	n *Node

	mu      sync.Mutex
	cutting map[meta.ID]bool // disks of which a snapshot is being made
	waiting bool             // a schedule waits for one of these
	retries map[scheduleStep]retry
}

// scheduleStep names one of the two jobs of a schedule. Each is retried by itself.
type scheduleStep struct {
	subject string
	prune   bool
}

type retry struct {
	failures int           // in a row
	after    time.Duration // by Env.Clock
}

// watchSchedules starts the scheduler. It runs until the node is closed.
func (n *Node) watchSchedules() {
	(&scheduler{n: n, cutting: map[meta.ID]bool{}, retries: map[scheduleStep]retry{}}).look()
}

func (r *scheduler) look() {
	n := r.n
	if n.ctx.Err() != nil {
		return
	}
	defer n.env.Clock.AfterFunc(n.opt.Times.Lease, func() { n.run(r.look) })
	s, now := n.State(), n.env.Wall()
	if !n.isFirstUp(s) {
		return
	}
	pending := map[scheduleStep]bool{} // has an entry for each step of each schedule
	for _, x := range s.AllSchedules() {
		subject, old := s.ScheduleSubject(x), prunable(s, x)
		_, due := dueAt(s, x, now)
		pending[scheduleStep{subject, false}], pending[scheduleStep{subject, true}] = due, len(old) > 0
		if !due && len(old) == 0 {
			n.proposeIfAny(s.EndTrouble(meta.ScheduleTrouble, subject, "schedule "+subject+" works again"))
		}
		r.prune(s, scheduleStep{subject, true}, old)
	}
	for _, t := range s.Troubles(meta.ScheduleTrouble) {
		if _, exists := pending[scheduleStep{subject: t.Subject}]; !exists {
			n.proposeIfAny(s.EndTrouble(t.Kind, t.Subject, "schedule "+t.Subject+" no longer exists"))
		}
	}
	r.mu.Lock()
	maps.DeleteFunc(r.retries, func(step scheduleStep, _ retry) bool { return !pending[step] })
	r.mu.Unlock()
	r.startDue()
}

// startDue begins the snapshots that are due. A disk can be in only one cut at a time, so schedules
// that share a disk run one after the other.
func (r *scheduler) startDue() {
	s, now := r.n.State(), r.n.env.Wall()
	if r.n.ctx.Err() != nil || !r.n.isFirstUp(s) {
		return
	}
	for _, x := range s.AllSchedules() {
		step := scheduleStep{subject: s.ScheduleSubject(x)}
		if at, due := dueAt(s, x, now); due && r.mayTry(step) && r.claim(s, x.Disks) {
			r.create(s, x, step, s.UnusedSnapshotName(scheduledName(x, at), x.Disks...))
		}
	}
}

func (r *scheduler) mayTry(step scheduleStep) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	x, failed := r.retries[step]
	return !failed || r.n.env.Clock.Now() >= x.after
}

// claim reserves disks for a snapshot. It returns false if one of them is in another cut.
func (r *scheduler) claim(s *meta.State, disks []meta.ID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if slices.ContainsFunc(disks, func(id meta.ID) bool { return r.cutting[id] || s.DiskByID(id).Held }) {
		r.waiting = true
		return false
	}
	for _, id := range disks {
		r.cutting[id] = true
	}
	return true
}

// release ends a claim, and reports whether a schedule may have been waiting for that.
func (r *scheduler) release(disks []meta.ID) (waited bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range disks {
		delete(r.cutting, id)
	}
	waited, r.waiting = r.waiting, false
	return waited
}

// create makes a snapshot of the claimed disks of a schedule.
func (r *scheduler) create(s *meta.State, x *meta.Schedule, step scheduleStep, name string) {
	var disks []CutDisk
	for _, id := range x.Disks {
		disks = append(disks, CutDisk{Disk: s.DiskByID(id).Name, Snapshot: name})
	}
	r.n.SnapshotAsync(disks, []string{meta.ScheduleLabel + x.Name}, func(_ *meta.State, err error) {
		if err != nil && !errors.Is(err, meta.ErrExists) { // then another node has just made it
			r.failed(step, "it cannot create a snapshot", err)
		}
		if r.release(x.Disks) {
			r.n.run(r.startDue)
		}
	})
}

// prunable returns the expired snapshots of a schedule, except those that a replication or a running
// copy still reads.
func prunable(s *meta.State, x *meta.Schedule) (out []*meta.Snapshot) {
	for _, id := range x.Disks {
		to := s.CopyOf(id)
		out = append(out, slices.DeleteFunc(expired(s.Scheduled(id, x.Name), x.Keep), func(snap *meta.Snapshot) bool {
			return s.Replicates(snap) || to != nil && to.Copy.Snapshot == snap.Name && to.Copy.Waits == ""
		})...)
	}
	return out
}

func (r *scheduler) prune(s *meta.State, step scheduleStep, old []*meta.Snapshot) {
	if !r.mayTry(step) {
		return
	}
	for _, snap := range old {
		r.n.ProposeAsync(meta.Command(&metapb.DeleteSnapshot{Disk: s.DiskByID(snap.Disk).Name, Name: snap.Name}), func(_ *meta.State, err error) {
			if err != nil && !errors.Is(err, meta.ErrNotFound) {
				r.failed(step, "it cannot delete an expired snapshot", err)
			}
		})
	}
}

// failed plans the next attempt of a step, and reports the failure to the cluster.
func (r *scheduler) failed(step scheduleStep, what string, err error) {
	n := r.n
	if n.ctx.Err() != nil {
		return
	}
	lasting := errors.Is(err, meta.ErrInUse) || errors.Is(err, meta.ErrInvalid)
	r.mu.Lock()
	next := retry{r.retries[step].failures + 1, n.env.Clock.Now() + n.opt.Times.Lease}
	report := lasting || next.failures > quietAttempts
	if report {
		next.after = n.env.Clock.Now() + scheduleRetry
	}
	r.retries[step] = next
	r.mu.Unlock()
	n.opt.Log.Warn("a schedule has failed and will try again", "schedule", step.subject, "step", what, "error", err)
	if !report {
		return
	}
	hint := meta.HintOf(err)
	if !lasting || hint == "" {
		hint = "`petal cluster status` shows the nodes and disks that have a problem"
	}
	text := fmt.Sprintf("schedule %s is failing: %s: %s; %s", step.subject, what, strings.TrimPrefix(err.Error(), "cluster: "), hint)
	n.proposeIfAny(n.State().BeginTrouble(meta.ScheduleTrouble, step.subject, text))
}

// SetSchedule makes a schedule, or takes the place of the one of that name. It is durable on return.
func (n *Node) SetSchedule(ctx context.Context, x *meta.Schedule) error {
	_, err := n.Propose(ctx, meta.Command(x.Command()))
	return err
}

// RemoveSchedule removes a schedule and leaves its snapshots.
func (n *Node) RemoveSchedule(ctx context.Context, name string) error {
	_, err := n.Propose(ctx, meta.Command(&metapb.RemoveSchedule{Name: name}))
	return err
}

func scheduledName(x *meta.Schedule, at time.Time) string {
	return x.Name + "-" + at.UTC().Format("2006-01-02T15:04Z")
}

// dueAt returns the latest time for which a schedule wants a snapshot, and whether one of its
// disks lacks it. Times are multiples of Every, so a day begins at midnight UTC. Of those
// that were missed while the cluster was off only the last one is made. A snapshot is also due if
// the newest one is from a later period, because a clock has been set back since.
func dueAt(s *meta.State, x *meta.Schedule, now time.Time) (at time.Time, due bool) {
	at = now.Truncate(x.Every)
	return at, slices.ContainsFunc(x.Disks, func(id meta.ID) bool {
		made := s.Scheduled(id, x.Name)
		if len(made) == 0 {
			return true
		}
		newest := made[0].Created
		return newest.Before(at) || !newest.Before(at.Add(x.Every)) && newest.After(now.Add(clockSlack))
	})
}
