package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
)

// The schedule of a run takes a snapshot of the disk every minute.
const (
	scheduleName = "minutely"
	scheduleKeep = 2
)

// schedulesFrom is the first seed that may enable Schedules.
const schedulesFrom = 8_600_000

func (s *Sim) startSchedule() {
	x := plans.Schedule{Name: scheduleName, Disks: []meta.ID{s.state().Disk(diskName).ID}, Every: time.Minute, Keep: plans.Keep{Last: scheduleKeep}}
	s.propose(s.machines[0], meta.Command(x.Command()))
}

// skipMinutes keeps advancing the wall clocks of all machines by a minute. The schedule takes one snapshot a
// minute, and most runs last less than a minute.
func (s *Sim) skipMinutes(rng *rand.Rand, until time.Duration) {
	if s.e.now < until {
		s.advanceClocks(time.Minute)
		s.e.after(between(rng, 0, s.scaled(12*time.Second)), nil, nil, func() { s.skipMinutes(rng, until) })
	}
}

func (s *Sim) advanceClocks(d time.Duration) {
	for _, m := range s.machines {
		m.clock.wall = m.clock.wall.Add(d)
	}
}

// observeSchedule records when the scheduled snapshots were taken, and checks that the newest ones are not deleted.
func (s *Sim) observeSchedule(before, now *meta.State) {
	d := now.Disk(diskName)
	for _, x := range slices.Backward(now.Scheduled(d.ID, scheduleName)) {
		if before.Snapshot(d.ID, x.Name) == nil {
			s.scheduled = slices.DeleteFunc(s.scheduled, func(old *snapshot) bool { return old.name == x.Name }) // a clock was set back
			s.scheduled = append(s.scheduled, &snapshot{name: x.Name, call: s.lastUnheld, ret: s.history.now(), scheduled: true})
			s.report.Counts.Scheduled++
		}
	}
	for _, x := range s.scheduled[max(0, len(s.scheduled)-scheduleKeep):] {
		if now.Snapshot(d.ID, x.name) == nil {
			s.failf("the schedule has deleted snapshot %s, which is one of the newest %d", x.name, scheduleKeep)
		}
	}
	if !d.Held && s.cfg.Faults&Schedules != 0 {
		s.lastUnheld = s.history.now()
	}
}

// finishSchedule checks that the schedule works once the faults have ended, and removes it. Its snapshots are then read
// like the others.
func (s *Sim) finishSchedule() {
	if s.cfg.Faults&Schedules == 0 {
		return
	}
	m, taken := s.members()[0], s.report.Counts.Scheduled
	all := func() []*disks.Snapshot { return s.state().Scheduled(s.state().Disk(diskName).ID, scheduleName) }
	if newest := all(); len(newest) > 0 {
		s.advanceClocks(max(0, newest[0].Created.Add(time.Minute).Sub(m.clock.realtime())))
	}
	if !s.until(3*time.Minute, func() bool { return s.report.Counts.Scheduled > taken && len(all()) <= scheduleKeep }) {
		s.failf("the schedule takes no snapshot, or keeps too many (%d):\n%s", len(all()), s.jobStatus())
		return
	}
	s.propose(m, meta.Command(&metapb.RemoveSchedule{Name: scheduleName}))
	s.e.run(s.e.now + s.times.Lease) // an attempt may still be running
	s.snapshots, s.scheduled = append(s.snapshots, s.scheduled...), nil
}

// jobsRecover checks that no job is failing on the healed cluster, and that all reports of failures have ended.
func (s *Sim) jobsRecover() {
	if !s.cfg.Bare && !s.until(healWithin, func() bool { return s.jobStatus() == "" }) {
		s.failf("jobs keep failing after the faults:\n%s", s.jobStatus())
	}
}

// jobStatus lists the failing items of all members' jobs, and the failures that the cluster state reports.
func (s *Sim) jobStatus() string {
	var b strings.Builder
	for _, m := range s.members() {
		w, ok := m.proc.(*fullNode)
		if !ok {
			continue
		}
		for _, j := range w.node.Jobs().Status() {
			for _, x := range j.Items {
				if x.State == job.Failing || x.State == job.WaitingForSpace {
					fmt.Fprintf(&b, "machine %d: %s: %v\n", m.id, x.Name, x.Err)
				}
			}
			for _, t := range w.node.State().Troubles(j.Name) {
				fmt.Fprintf(&b, "machine %d reports: %s\n", m.id, t.Text)
			}
		}
	}
	return b.String()
}
