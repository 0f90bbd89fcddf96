package lun

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/target/scsi"
)

// copyJob is the work of one EXTENDED COPY, POPULATE TOKEN or WRITE USING TOKEN.
//
//	Begin  creates the job and starts its window (CopierConfig.Window)
//	Run    checks the parameter list, assigns the list identifier, and registers the
//	       job with the nexuses whose paths it uses
//	work   runs on a goroutine; the command waits for it unless IMMED is set
//	end    no operation is in flight any more; the result is kept until it is replaced
type copyJob struct {
	copier *Copier
	home   *path // the path on which the command arrived
	action uint8 // the command's service action
	id     uint32
	paths  []*path // all paths that the job uses, including home

	generation uint64 // see Claim

	stopped context.Context // done when the job must not begin another operation
	stop    func()

	mu       sync.Mutex // guards the fields below
	until    time.Time  // the end of the window
	state    scsi.CopyState
	bytes    uint64 // bytes completed from the start of the copy, without a gap
	segments uint16 // number of completed segments
	debts    []debt
	failure  *failure
	token    *scsi.Token
	waiters  []func() // called at the end
}

// failure is the reason why a copy ends early, expressed as the status and sense data for the initiator.
// Status BUSY means that the problem is temporary. A nil failure is success.
type failure struct {
	outcome
	inDoubt bool // a write may still take effect, so the initiator must not get a status
}

var (
	failedLate    = &failure{outcome: outcome{status: scsi.StatusBusy}}
	failedInDoubt = &failure{outcome: outcome{status: scsi.StatusBusy}, inDoubt: true}
	failedStopped = copyAborted(scsi.CodeNone)
)

func failed(s scsi.Sense) *failure {
	return &failure{outcome: outcome{status: scsi.StatusCheckCondition, sense: s}}
}

func copyRefused(code scsi.Code) *failure {
	return failed(scsi.Sense{Key: scsi.KeyIllegalRequest, Code: code})
}

func copyAborted(code scsi.Code) *failure {
	return failed(scsi.Sense{Key: scsi.KeyCopyAborted, Code: code})
}

func (f *failure) temporary() bool { return f != nil && !f.inDoubt && f.status == scsi.StatusBusy }

// worse returns the failure to report when f is followed by g. The earlier failure f wins, unless f is only
// temporary or g is in doubt.
func (f *failure) worse(g *failure) *failure {
	if f == nil || g != nil && (g.inDoubt || f.temporary()) {
		return g
	}
	return f
}

// failureAt converts an error from a path's unit into a failure. An error of a unit other than the command's
// own is reported as a third-party failure, because the initiator would otherwise blame the wrong unit.
func (j *copyJob) failureAt(p *path, err error) *failure {
	if err == nil {
		return nil
	}
	s, final := senseOf(err, p.unit.block)
	var busy Busy
	switch conflicts := errors.Is(err, errConflict); {
	case errors.Is(err, errUnitGone):
		return failedStopped
	case p != j.home && (final || conflicts):
		return copyAborted(scsi.CodeThirdPartyFailure)
	case conflicts:
		return &failure{outcome: conflict}
	case final:
		return failed(s)
	case errors.Is(err, context.Canceled):
		return failedStopped
	case errors.As(err, &busy) && busy.Busy():
		return failedLate
	}
	return failedInDoubt
}

// beginCopy is the begin handler of the commands that create a job.
func beginCopy(c *Command) {
	cdb, copier := scsi.CDB(c.CDB), c.path.unit.cfg.Copier
	j := &copyJob{copier: copier, home: c.path, action: cdb.ServiceAction(), paths: []*path{c.path},
		generation: c.generation, state: scsi.CopyForeground, until: time.Now().Add(copier.cfg.WindowFunc())}
	j.stopped, j.stop = context.WithCancel(context.Background())
	c.job.Store(j)
	c.takeParam(cdb.Length(), copyListMax)
}

// startCopy ends the command with f if f is not nil, and otherwise runs work on a goroutine. If background is
// set, the command completes immediately.
func (c *Command) startCopy(f *failure, background bool, work func() *failure) {
	j := c.job.Load()
	if f == nil {
		f = j.enter()
	}
	switch {
	case f != nil:
		c.endCopy(j.end(f))
	case background:
		j.update(func() { j.state = scsi.CopyBackground })
		c.job.Store(nil)
		go func() { j.end(work()) }()
		c.finish(scsi.StatusGood)
	default:
		go func() { c.endCopy(j.end(work())) }()
	}
}

func (c *Command) endCopy(f *failure) {
	switch {
	case f == nil:
		c.finish(scsi.StatusGood)
	case c.aborted.Load():
		c.finish(scsi.StatusTaskAborted)
	case f.inDoubt:
		c.path.unit.cfg.AfterFunc(dropPause, c.drop)
	default:
		c.finishOutcome(f.outcome)
	}
}

func (j *copyJob) update(f func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	f()
}

// left returns the time that remains in the job's window.
func (j *copyJob) left() time.Duration {
	j.mu.Lock()
	defer j.mu.Unlock()
	return time.Until(j.until)
}

// enter registers the job with every nexus that may have to stop it.
func (j *copyJob) enter() *failure {
	for _, p := range j.paths {
		if !p.nexus.copies.enter(j) {
			return failedStopped
		}
	}
	return nil
}

// unfinished returns the result of a job that had no error but could not do all its work. The caller holds
// mu.
//
// Windows takes GOOD from WRITE USING TOKEN to mean that all blocks were written, so a partial write must be
// reported as a data underrun, with its length. Token commands never get BUSY, because Windows resets the bus
// if BUSY persists. A partial POPULATE TOKEN can report success, because the response tells the initiator how
// much data the token covers.
func (j *copyJob) unfinished() (scsi.CopyState, *failure) {
	underrun := failed(scsi.Sense{Key: scsi.KeyCopyAborted, Code: scsi.CodeCopyUnderrun, HasInfo: true, Info: j.bytes / j.home.unit.block})
	switch {
	case j.action == scsi.SAExtendedCopy && j.bytes == 0:
		return scsi.CopyFailed, failedLate
	case j.action == scsi.SAExtendedCopy:
		return scsi.CopyFailed, copyAborted(scsi.CodeNone)
	case j.bytes == 0:
		return scsi.CopyFailed, underrun
	case j.action == scsi.SAPopulateToken:
		return scsi.CopyShort, nil
	}
	return scsi.CopyShort, underrun
}

// end records the result and returns the command's failure.
func (j *copyJob) end(f *failure) *failure {
	if f == failedInDoubt {
		for _, p := range j.paths {
			p.nexus.copies.inDoubt.Store(true)
		}
	}
	j.mu.Lock()
	switch {
	case f.temporary():
		j.state, f = j.unfinished()
	case f == nil:
		j.state = scsi.CopyGood
	case f == failedStopped:
		j.state = scsi.CopyTerminated
	default:
		j.state = scsi.CopyFailed
	}
	waiters := j.waiters
	j.failure, j.waiters = f, nil
	j.mu.Unlock()
	j.stop()
	for _, p := range j.paths {
		p.nexus.copies.leave(j)
	}
	for _, done := range waiters {
		done()
	}
	return f
}

func (j *copyJob) running() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.state.Running()
}

// abort stops the job, and calls done when it has ended. It does not block.
func (j *copyJob) abort(done func()) {
	j.stop()
	j.mu.Lock()
	if j.state.Running() {
		j.waiters = append(j.waiters, done)
		j.mu.Unlock()
		return
	}
	j.mu.Unlock()
	done()
}

// copies holds the copy jobs that involve a nexus. It is safe for concurrent use, and the zero value is ready
// to use.
type copies struct {
	inDoubt atomic.Bool // a job that used the nexus has ended with an unknown outcome

	mu     sync.Mutex
	using  []*copyJob // running jobs that use a path of the nexus, whichever nexus began them
	named  []*copyJob // jobs of the nexus that have a list identifier, oldest first
	closed bool
}

func (cs *copies) enter(j *copyJob) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if !cs.closed && !slices.Contains(cs.using, j) {
		cs.using = append(cs.using, j)
	}
	return !cs.closed
}

func (cs *copies) leave(j *copyJob) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.using = slices.DeleteFunc(cs.using, func(o *copyJob) bool { return o == j })
}

// abort stops the jobs that use p, or all if p is nil, and calls done when they have ended. It
// does not block.
func (cs *copies) abort(p *path, done func()) {
	cs.mu.Lock()
	jobs := slices.DeleteFunc(slices.Clone(cs.using), func(j *copyJob) bool { return p != nil && !slices.Contains(j.paths, p) })
	cs.mu.Unlock()
	whenAll(len(jobs), done, func(one func()) {
		for _, j := range jobs {
			j.abort(one)
		}
	})
}

// close stops all jobs, rejects new ones, and calls done when all have ended. It does not block.
func (cs *copies) close(done func()) {
	cs.mu.Lock()
	cs.closed = true
	cs.mu.Unlock()
	cs.abort(nil, done)
}

// name assigns the list identifier id to the job j. If a finished job has that identifier, j replaces it.
// Otherwise, if the nexus already has the maximum number of jobs, j replaces the oldest finished one.
func (cs *copies) name(j *copyJob, id uint32) *failure {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	old := cs.index(j.home, id)
	if old >= 0 && cs.named[old].running() {
		return copyRefused(scsi.CodeOperationInProgress)
	}
	if old < 0 && len(cs.named) == int(copyLimits.Concurrent) {
		if old = slices.IndexFunc(cs.named, func(o *copyJob) bool { return !o.running() }); old < 0 {
			return copyRefused(scsi.CodeInsufficientResources)
		}
	}
	if old >= 0 {
		cs.named = slices.Delete(cs.named, old, old+1)
	}
	j.id, cs.named = id, append(cs.named, j)
	return nil
}

// forget drops the result with the given list identifier, unless its job is still running.
func (cs *copies) forget(home *path, id uint32) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if i := cs.index(home, id); i >= 0 && !cs.named[i].running() {
		cs.named = slices.Delete(cs.named, i, i+1)
	}
}

// index returns the index of a job in named, or -1. The caller holds mu.
func (cs *copies) index(home *path, id uint32) int {
	return slices.IndexFunc(cs.named, func(j *copyJob) bool { return j.home == home && j.id == id })
}

// find returns the job with a list identifier, or nil.
func (cs *copies) find(home *path, id uint32) *copyJob {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if i := cs.index(home, id); i >= 0 {
		return cs.named[i]
	}
	return nil
}

// runCopyAbort carries out COPY OPERATION ABORT. An unknown list identifier is no error (SPC-4
// 6.3).
func runCopyAbort(c *Command) {
	j := c.nexus.copies.find(c.path, scsi.CDB(c.CDB).ListID())
	if j == nil {
		c.finish(scsi.StatusGood)
		return
	}
	j.abort(func() {
		if j.failure == failedInDoubt { // safe without mu, because the job has ended
			c.endCopy(failedInDoubt)
			return
		}
		c.finish(scsi.StatusGood)
	})
}

// pollMillis is how many milliseconds an initiator should wait before it polls a running copy again.
const pollMillis = 50

// runCopyResult answers RECEIVE COPY STATUS (LID1) and RECEIVE ROD TOKEN INFORMATION.
func runCopyResult(c *Command) {
	cdb := scsi.CDB(c.CDB)
	j, lid1 := c.nexus.copies.find(c.path, cdb.ListID()), cdb.ServiceAction() == scsi.SACopyStatus
	if j == nil || lid1 != (j.action == scsi.SAExtendedCopy) {
		c.badField(2, -1)
		c.Done(c)
		return
	}
	data, ok := j.report()
	if !ok {
		c.endCopy(failedInDoubt)
		return
	}
	c.answer(data, cdb.Length())
	c.Done(c)
}

// report returns the parameter data that describes the job. ok is false if the outcome is unknown. If the job
// runs in the background, report also restarts its window, because the request shows that the initiator is
// still waiting for it.
func (j *copyJob) report() (data []byte, ok bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.failure == failedInDoubt {
		return nil, false
	}
	if j.action == scsi.SAExtendedCopy {
		return scsi.AppendCopyStatus(nil, j.state, j.segments, uint32(j.bytes)), true
	}
	if j.state == scsi.CopyBackground {
		j.until = time.Now().Add(j.copier.cfg.WindowFunc())
	}
	info := scsi.TokenInfo{Action: j.action, State: j.state, Blocks: j.bytes / j.home.unit.block}
	switch {
	case j.state.Running():
		info.PollMillis = pollMillis
	case j.failure == nil:
		info.Token = j.token
	default:
		if info.Status = j.failure.status; info.Status == scsi.StatusCheckCondition {
			info.Sense = j.failure.sense.Append(nil, j.home.unit.modes().descriptorSense())
		}
	}
	return info.Append(nil), true
}
