package job

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"petal/cluster/times"
)

// Config has the parameters of a Runner. All are required.
type Config struct {
	Context context.Context // interrupts all attempts when it is canceled
	Clock   times.Clock
	Wall    func() time.Time
	Log     *slog.Logger
	// Run calls f, which may block, on a new goroutine. In a simulation it calls f directly. It drops f if the node is
	// closing.
	Run func(f func())

	Node    string                 // identifies this node in the subjects of reports; it contains no slash
	Up      func(node string) bool // reports whether a node is a member of the cluster and is up
	Leads   func() bool            // reports whether this node runs the jobs of the whole cluster
	Reports Reports
}

// Runner runs the jobs of one node. Its methods are safe for concurrent use.
type Runner struct {
	c Config

	mu         sync.Mutex
	jobs       []*entry
	lanes      map[any]*lane // the lanes that have work
	coroutines map[*coroutine]bool
	closed     bool
}

// entry is a job that has been added. Runner.mu guards the field removed and all fields after it.
type entry struct {
	Job
	lease    time.Duration  // the lease time that Job.Scale gave when the job was added
	attempts sync.WaitGroup // the attempts that are running
	listing  sync.Mutex     // held during refresh; taken before Runner.mu

	added       time.Duration
	removed     bool
	active      bool // this node runs the job
	waking      bool // a call of WakeAfter is waiting
	items       []*item
	finished    uint64        // successful attempts since the job last had no work
	busySince   time.Duration // when the job last had no work
	meter       rateMeter
	trend       trend
	lastSuccess time.Time
	lastFailure time.Time
	lastError   error
}

// scaled converts an interval of the job to the present time scale.
func (e *entry) scaled(d time.Duration) time.Duration {
	if e.Scale == nil || d == Never {
		return d
	}
	return time.Duration(float64(d) * (float64(e.Scale.Current().Lease) / float64(e.lease)))
}

// item is an Item with its history. Runner.mu guards all fields.
type item struct {
	Item
	job *entry

	queued      bool
	cancel      context.CancelFunc // not nil while an attempt is running
	done, total uint64             // progress of the attempt
	first       uint64             // the first progress that it has reported, which a resumed attempt did not make itself
	firstAt     time.Duration
	notBefore   time.Duration
	listedAt    time.Duration // when the job last listed it

	healthy      bool          // it has succeeded, or been idle, since its last failure
	err          error         // the last failure; nil if the item is healthy or has not been tried
	pause        time.Duration // from that failure to the next attempt
	failingSince time.Duration
	lasting      bool // it has been failing for Job.ReportAfter
}

// identity recognizes an item from one listing to the next.
type identity struct {
	job     *entry
	subject string
	key     any
}

// lane holds the items of one Item.Lane.
type lane struct {
	key     any
	queue   []*item // waiting to run
	running []*Task // oldest first; there are several only after Task.Widen
}

func New(c Config) *Runner {
	return &Runner{c: c, lanes: map[any]*lane{}, coroutines: map[*coroutine]bool{}}
}

// Add starts a job, and returns a function that removes it. That function interrupts the job's attempts and
// blocks until they have returned. It need not be called for a job that runs until the node closes.
func (r *Runner) Add(j Job) (remove func()) {
	e := &entry{Job: j, added: r.c.Clock.Now()}
	if j.Scale != nil {
		e.lease = j.Scale.Current().Lease
	}
	r.mu.Lock()
	r.jobs = append(r.jobs, e)
	r.mu.Unlock()
	var tick func()
	tick = func() {
		if r.refresh(e) {
			r.after(e.scaled(e.Every), tick)
		}
	}
	r.after(0, tick)
	return func() {
		e.listing.Lock()
		r.mu.Lock()
		e.removed, r.jobs = true, slices.DeleteFunc(r.jobs, func(other *entry) bool { return other == e })
		r.update(e, nil)
		r.mu.Unlock()
		e.listing.Unlock()
		e.attempts.Wait()
	}
}

// Wake makes the runner list the items of a job now, without waiting for the job's interval. It does not block.
func (r *Runner) Wake(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.jobs {
		if e.Name == name {
			r.after(0, func() { r.refresh(e) })
		}
	}
}

// WakeAfter is like Wake, but waits first. It does nothing while an earlier call for the job is waiting.
func (r *Runner) WakeAfter(name string, d time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.jobs {
		if e.Name == name && !e.waking {
			e.waking = true
			r.after(d, func() {
				r.mu.Lock()
				e.waking = false
				r.mu.Unlock()
				r.refresh(e)
			})
		}
	}
}

// Close makes all waiting attempts return, so that they release their buffers. The caller must first cancel
// Config.Context and wait for all calls of Config.Run. It must also make sure that no operation in flight
// still uses those buffers.
func (r *Runner) Close() {
	r.mu.Lock()
	all := r.coroutines
	r.closed, r.coroutines = true, nil
	r.mu.Unlock()
	for co := range all {
		co.stop()
	}
}

func (r *Runner) after(d time.Duration, f func()) { r.c.Clock.AfterFunc(d, func() { r.c.Run(f) }) }

// refresh lists the items of a job, queues those that are due, and updates the job's reports. It returns false if the
// job has ended.
func (r *Runner) refresh(e *entry) bool {
	e.listing.Lock()
	defer e.listing.Unlock()
	if e.removed || r.c.Context.Err() != nil {
		return false
	}
	var listed []Item
	active := r.runs(e)
	if active {
		listed = e.Items()
	}
	r.mu.Lock()
	e.active = active
	r.update(e, listed)
	r.mu.Unlock()
	if active {
		r.report(e)
	}
	return true
}

// runs reports whether this node runs a job at present.
func (r *Runner) runs(e *entry) bool {
	if e.Active != nil {
		return e.Active()
	}
	return e.Local || r.c.Leads()
}

// update replaces the items of a job with those that it has listed. The caller holds mu.
func (r *Runner) update(e *entry, listed []Item) {
	busy, backlog := slices.ContainsFunc(e.items, (*item).pending), e.backlog()
	if !busy {
		e.finished, e.busySince = 0, r.c.Clock.Now()
	}
	e.meter.sample(r.c.Clock.Now(), busy || backlog > 0)
	e.trend.add(r.c.Clock.Now(), backlog)
	unlisted := make(map[identity]*item, len(e.items))
	for _, it := range e.items {
		unlisted[identity{e, it.Subject, it.Key}] = it
	}
	before, now := e.items, r.c.Clock.Now()
	e.items = make([]*item, 0, len(listed))
	for _, x := range listed {
		id := identity{e, x.Subject, x.Key}
		it := unlisted[id]
		if delete(unlisted, id); it == nil {
			it = &item{job: e}
		}
		if it.Version != x.Version {
			it.notBefore, it.pause = 0, 0
		}
		it.Item, it.listedAt, e.items = x, now, append(e.items, it)
		switch {
		case it.cancel != nil && it.PausedUntil != "":
			it.cancel()
		case it.cancel != nil:
		case it.Idle || it.PausedUntil != "":
			it.queued = false
			it.recover()
		case !it.queued && now >= it.notBefore:
			r.enqueue(it)
		}
	}
	for _, it := range before {
		if unlisted[identity{e, it.Subject, it.Key}] != it {
			continue
		}
		if it.queued = false; it.cancel != nil {
			it.cancel()
		}
		if it.err != nil && now-it.listedAt < e.GoneAfter {
			e.items = append(e.items, it)
		}
	}
}

// pending reports whether the item is running, is waiting for its turn, is paused, will be tried again after a failure, or
// holds up further work.
func (it *item) pending() bool {
	return it.cancel != nil || it.queued || it.err != nil || it.PausedUntil != "" || it.Backlog > 0 && !it.Idle
}

// backlog returns the amount of work that the job has (see Item.Backlog). The caller holds mu.
func (e *entry) backlog() (n int) {
	for _, it := range e.items {
		if it.err != nil || it.PausedUntil != "" || !it.Due.IsZero() {
			continue
		}
		if n += it.Backlog; it.pending() {
			n++
		}
	}
	return n
}

// recover forgets the item's failures.
func (it *item) recover() {
	if it.err != nil {
		it.notBefore = 0
	}
	it.healthy, it.err, it.pause, it.lasting = true, nil, 0, false
}

// enqueue adds an item to its lane, and starts the lane's coroutine unless it is running. The caller holds mu.
func (r *Runner) enqueue(it *item) {
	key := cmp.Or[any](it.Lane, identity{it.job, it.Subject, it.Key})
	l := r.lanes[key]
	if l == nil {
		l = &lane{key: key}
		r.lanes[key] = l
		r.spawn(func(co *coroutine) { r.serve(l, co, 1) })
	}
	it.queued, l.queue = true, append(l.queue, it)
}

// serve runs items of a lane for as long as dequeue finds one. width is the number of attempts that may run at once.
func (r *Runner) serve(l *lane, co *coroutine, width int) {
	for t := r.dequeue(l, nil, width); t != nil; t = r.dequeue(l, t, t.width) {
		t.co = co
		t.attempt()
	}
}

// dequeue removes the attempt that has ended, if any, from a lane, and begins an attempt at the next item. It returns nil
// if that item must wait for the running attempts. If nothing is left, it removes the lane and returns nil.
func (r *Runner) dequeue(l *lane, ended *Task, width int) *Task {
	r.mu.Lock()
	defer r.mu.Unlock()
	l.running = slices.DeleteFunc(l.running, func(t *Task) bool { return t == ended })
	l.queue = slices.DeleteFunc(l.queue, func(it *item) bool { return !it.queued })
	if len(l.queue) == 0 || r.c.Context.Err() != nil {
		if len(l.running) == 0 && r.lanes[l.key] == l {
			delete(r.lanes, l.key)
		}
		return nil
	}
	it := slices.MaxFunc(l.queue, func(a, b *item) int { return cmp.Compare(a.Priority, b.Priority) })
	// An interrupted attempt excludes all others, because the job may have listed its item again.
	excludes := func(t *Task) bool {
		return t.item.job != it.job || t.listed.Priority != it.Priority || t.ctx.Err() != nil
	}
	if len(l.running) >= max(width, 1) || slices.ContainsFunc(l.running, excludes) {
		return nil
	}
	t := &Task{r: r, lane: l, item: it, listed: it.Item}
	l.queue, l.running = slices.DeleteFunc(l.queue, func(other *item) bool { return other == it }), append(l.running, t)
	t.ctx, it.cancel = context.WithCancel(r.c.Context)
	it.queued, it.done, it.total = false, 0, 0
	it.job.attempts.Add(1)
	if len(l.running) < width {
		r.spawn(func(co *coroutine) { r.serve(l, co, width) })
	}
	return t
}

// attempt runs the task's item once, and records the result.
func (t *Task) attempt() {
	r, it, e := t.r, t.item, t.item.job
	defer e.attempts.Done()
	err := t.CheckSpace()
	if err == nil {
		err = t.listed.Run(t)
	}
	failed := err != nil && !errors.Is(err, ErrInterrupted) && t.ctx.Err() == nil
	if failed && t.listed.Failed != nil {
		t.listed.Failed(t, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	it.cancel()
	it.cancel = nil
	switch {
	case failed:
		r.fail(it, err)
		if it.Version != t.listed.Version {
			it.notBefore = 0
		}
	case err == nil:
		it.recover()
		it.notBefore = r.c.Clock.Now() + t.postponed
		e.finished, e.lastSuccess = e.finished+1, r.c.Wall()
	}
}

// fail records a failed attempt and plans the next one. The caller holds mu.
func (r *Runner) fail(it *item, err error) {
	e, now := it.job, r.c.Clock.Now()
	if it.err == nil {
		it.failingSince = now
	}
	it.healthy, it.err, it.pause = false, err, max(e.scaled(e.Pause), min(2*it.pause, e.scaled(e.MaxPause)))
	it.notBefore, e.lastError, e.lastFailure = now+it.pause, err, r.c.Wall()
	if !it.lasting && now-it.failingSince >= e.scaled(e.ReportAfter) {
		it.lasting = true
		r.c.Log.Warn("background work keeps failing and will be retried", "job", e.Name, "item", it.Name, "error", err)
	}
}
