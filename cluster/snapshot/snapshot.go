// Package snapshot takes snapshots of disks, and implements the operations that use snapshots.
//
//	cut.go         takes snapshots and rolls disks back
//	switch.go      switches a disk over to a copy of its data, for example one with another scheme
//	references.go  copies ranges by reference, for hosts' offloaded copies
//	schedules.go   job "schedule": takes the snapshots that are due and deletes expired ones (retention.go)
//	clock.go       job "deadline-clock": advances the clock that ends locks
//	autolock.go    job "auto-lock": locks the snapshots of a disk that is overwritten unusually fast (rewrites.go)
//	merge.go       job "merge": frees the space of deleted snapshots whose blocks later snapshots or disks may share
//	copy.go        job "copy": copies disks, also to change their scheme
//	conversion.go  the part of that job which copies a disk's snapshots
//	safety.go      the conditions under which that job switches a disk to its copy
//	checkpoint.go  the wait before a merge or a copy frees its source
//	gaps.go        job "gap": makes the lost parts of disks writable
//	cleanup.go     job "cleanup": deletes the snapshots that petal took for its own use
//
// All progress is in the cluster state or on the bricks. The first node that is up runs the jobs, except that
// all nodes share the merges. If a node fails, another continues its work. Two nodes may both run a job for a moment;
// each job explains why that is safe.
//
// The code in cut.go and references.go uses callbacks instead of a job.Task, because it also serves requests from outside jobs.
package snapshot

import (
	"log/slog"
	"slices"
	"sync"
	"time"

	"petal/cluster/badsector"
	"petal/cluster/barrier"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/cluster/times"
	"petal/cluster/volume"
	"petal/placement"
)

// The names of the jobs. The comment on each name describes the subject that identifies an item of that job.
const (
	ScheduleJob = meta.ScheduleTrouble // the result of meta.State.ScheduleSubject
	MergeJob    = disks.MergeTrouble   // the number of the family
	CopyJob     = "copy"               // the ID of the new disk, in hexadecimal
	GapJob      = "gap"                // the number of the gmap
	CleanupJob  = "cleanup"            // the ID of the snapshot's disk, in hexadecimal
	ClockJob    = "deadline-clock"     // empty
	AutoLockJob = "auto-lock"          // the ID of the disk, in hexadecimal
)

// Config has the parameters of a Manager. All are required.
type Config struct {
	Self     placement.NodeID
	Jobs     *job.Runner
	Volumes  *volume.Coordinator
	Barriers *barrier.Raiser
	Clock    times.Clock
	Times    times.Source
	Wall     func() time.Time
	Log      *slog.Logger

	State func() *meta.State
	NewID func() meta.ID
	// Propose proposes a command, and calls done when this node has applied it or the proposal has failed.
	Propose func(cmd *metapb.Command, done func(*meta.State, error))
	// Checkpoint calls brick.Brick.Checkpoint on a brick of any node. done gets an error if there is no answer in time.
	Checkpoint func(b placement.Brick, done func(JournalMarks, error))
	// Workers returns the nodes that hold data and are up, beginning with the one that leads. It returns nil while this node has no lease.
	Workers func() []placement.NodeID
	// Throttle charges bytes to the node's limit on copying and returns 0, or returns how long to wait before asking
	// again. It is called only on nodes that hold data.
	Throttle func(bytes int) time.Duration
}

// Manager takes snapshots and runs this package's jobs on one node. Its methods are safe for concurrent use.
type Manager struct {
	c Config

	reserved sync.Map      // the names of the temporary snapshots that requests to this node are using
	idle     idleSchedules // used only by scheduleItems
	merged   mergePosition // used only by the merge that is running

	// ending holds the merges that have processed all their blocks. It is used only by the merge that is running.
	ending map[disks.Merge]*checkpoint

	readErrors badsector.Errors // of the sources of merges and disk copies

	mu         sync.Mutex
	sourceCuts map[meta.ID][]func() // for each disk, the offloaded copies that wait for a new snapshot to read from
}

// New returns a Manager whose jobs have not started.
func New(c Config) *Manager {
	return &Manager{c: c, sourceCuts: map[meta.ID][]func(){}, ending: map[disks.Merge]*checkpoint{}}
}

// Start adds the jobs to Config.Jobs. The node calls it when it begins to serve.
func (m *Manager) Start() {
	lease := m.c.Times.Current().Lease
	m.c.Jobs.Add(job.Job{
		Name: ScheduleJob, Items: m.scheduleItems, Every: lease, Scale: m.c.Times,
		Pause: lease, MaxPause: time.Minute, // each attempt may delay writes by a second
		ReportAfter: 3 * lease, MaxReports: plans.MaxSchedules, Gone: "no longer exists",
	})
	m.c.Jobs.Add(job.Job{
		Name: ClockJob, Items: func() []job.Item { return clockItems(m) }, Every: lease, Scale: m.c.Times,
		Pause: lease / 2, MaxPause: 2 * lease, ReportAfter: 30 * lease, Gone: "has ended",
	})
	m.c.Jobs.Add(job.Job{
		Name: AutoLockJob, Items: func() []job.Item { return autoLockItems(m) }, Every: 2 * lease, Scale: m.c.Times,
		Pause: 2 * lease, MaxPause: examineEvery, ReportAfter: 150 * lease, Gone: "has ended",
	})
	m.c.Jobs.Add(job.Job{
		Name: MergeJob, Items: m.mergeItems, Every: lease, Scale: m.c.Times,
		Active: func() bool { return slices.Contains(m.mergers(), m.c.Self) },
		Owns:   func(subject string) bool { return job.Assign(subject, m.mergers()) == m.c.Self },
		Pause:  lease / 2, MaxPause: 8 * lease, ReportAfter: 8 * lease, Gone: "has ended",
	})
	m.c.Jobs.Add(job.Job{
		Name: CopyJob, Items: m.copyItems, Every: lease, Scale: m.c.Times,
		Pause: copyPauseLeases * lease, ReportAfter: 30 * lease, Gone: "has ended",
	})
	m.c.Jobs.Add(job.Job{
		Name: GapJob, Items: m.gapItems, Every: lease / 2, Scale: m.c.Times,
		Pause: lease / 2, MaxPause: 2 * lease, ReportAfter: 30 * lease, Gone: "has ended",
	})
	m.c.Jobs.Add(job.Job{
		Name: CleanupJob, Items: m.cleanupItems, Every: lease, Scale: m.c.Times, Local: true,
		Pause: lease / 2, MaxPause: 8 * lease, ReportAfter: 30 * lease, Gone: "has ended",
	})
}

// propose proposes a command, and waits until this node has applied it.
func (m *Manager) propose(t *job.Task, cmd *metapb.Command) (*meta.State, error) {
	return job.Call(t, func(done func(*meta.State, error)) { m.c.Propose(cmd, done) })
}

// take is Take for jobs.
func (m *Manager) take(t *job.Task, disks []CutDisk, labels ...string) error {
	_, err := job.Call(t, func(done func(*meta.State, error)) { m.TakeAsync(disks, labels, done) })
	return err
}
