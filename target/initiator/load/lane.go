package load

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"petal/target/initiator"
	"petal/target/scsi"
)

type operation uint8

const (
	opRead operation = iota
	opWrite
	opUnmap
	opSync
)

var operationNames = [...]string{opRead: "READ (16)", opWrite: "WRITE (16)", opUnmap: "UNMAP", opSync: "SYNCHRONIZE CACHE (10)"}

// plan decides which operation comes next.
type plan interface {
	// next sets the slot's operation, offset and length. It returns false when there is nothing more
	// to do. The caller holds the lane's lock.
	next(l *lane, sl *slot) bool
}

// phase is one run of a plan on one disk, using one or more of the disk's sessions (lanes).
type phase struct {
	plan      plan
	interval  time.Duration // the least time between the operations of one slot
	stop      atomic.Bool   // no new operations begin
	measuring atomic.Bool   // latencies are counted
	active    sync.WaitGroup
	failed    chan struct{} // closed when a session has ended
	failure   error         // why the session ended
	once      sync.Once
}

func (p *phase) fail(err error) {
	p.once.Do(func() {
		p.failure = err
		p.stop.Store(true)
		close(p.failed)
	})
}

// lane is one session and the slots that it keeps busy. The lock is needed only because start and postponed
// operations run outside the session's goroutine.
type lane struct {
	subject *subject
	session *initiator.Session

	mu          sync.Mutex
	phase       *phase
	rng         *rand.Rand
	index, of   int // index of this lane, and number of lanes in the phase
	position    uint64
	sinceSync   int
	read, write Histogram
	stall       Stall
	retries     int

	ios, bytes atomic.Uint64 // successful reads, writes and unmaps
	errors     atomic.Uint64
}

// slot carries one command at a time. A lane has as many slots as its queue depth.
type slot struct {
	lane   *lane
	task   initiator.Task
	in     []byte
	out    []byte
	unmap  [24]byte
	op     operation
	offset uint64 // bytes from the beginning of the region
	length int
	began  time.Time
	serial uint64

	// Used when verifying.
	number   uint64    // of the write
	moment   uint64    // when the read or sync began
	suspects []Finding // findings of a read that is being repeated
}

// start creates depth slots for a phase and sends the first command of each.
func (l *lane) start(p *phase, index, of, depth, blockSize int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.phase, l.index, l.of, l.position = p, index, of, 0
	l.read, l.write = Histogram{}, Histogram{}
	for range depth {
		sl := &slot{lane: l, in: make([]byte, blockSize), out: make([]byte, blockSize)}
		for i := 0; i+8 <= blockSize; i += 8 {
			binary.LittleEndian.PutUint64(sl.out[i:], l.rng.Uint64())
		}
		markSectors(sl.out)
		sl.task.Done = sl.done
		p.active.Add(1)
		l.next(sl)
	}
	l.session.Flush()
	return nil
}

// next sends the slot's next operation, or retires the slot.
func (l *lane) next(sl *slot) {
	if l.postpone(sl) {
		return
	}
	if l.phase.stop.Load() || !l.plan(sl) {
		l.phase.active.Done()
		return
	}
	l.subject.prepare(sl)
	sl.began = time.Now()
	l.submit(sl)
}

// longestPause limits how late a waiting slot notices the end of its phase.
const longestPause = 100 * time.Millisecond

// postpone reports whether the slot's next operation is not due yet. If so, it calls next again later.
func (l *lane) postpone(sl *slot) bool {
	if l.phase.interval == 0 || l.phase.stop.Load() {
		return false
	}
	wait := time.Until(sl.began.Add(l.phase.interval))
	if wait <= 0 {
		return false
	}
	time.AfterFunc(min(wait, longestPause), func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.next(sl)
		l.session.Flush()
	})
	return true
}

// plan asks the plan for the next operation, and inserts syncs where the verifier needs them.
func (l *lane) plan(sl *slot) bool {
	v := l.subject.verifier
	if v != nil && v.model.volatile && l.sinceSync >= v.syncEvery {
		l.sinceSync = 0
		sl.op, sl.offset, sl.length = opSync, 0, 0
		return true
	}
	if !l.phase.plan.next(l, sl) {
		return false
	}
	if sl.op == opWrite || sl.op == opUnmap {
		l.sinceSync++
	}
	return true
}

func (l *lane) submit(sl *slot) {
	if err := l.session.Submit(&sl.task); err != nil {
		l.subject.abandon(sl)
		l.phase.fail(err)
		l.phase.active.Done()
	}
}

// prepare creates the slot's task.
func (s *subject) prepare(sl *slot) {
	t := &sl.task
	t.LUN, t.In, t.Out = s.lun, nil, nil
	lba := (s.first + sl.offset) / s.blockLength
	blocks := uint32(uint64(sl.length) / s.blockLength)
	switch sl.op {
	case opRead:
		t.CDB, t.In = initiator.Read16(lba, blocks), sl.in[:sl.length]
	case opWrite:
		t.CDB, t.Out = initiator.Write16(lba, blocks), sl.out[:sl.length]
		if s.verifier == nil {
			// Each write has different content, because repeated content could make a target look faster
			// than it is.
			sl.serial++
			for i := 0; i < sl.length; i += 4096 {
				binary.LittleEndian.PutUint64(sl.out[i:], sl.serial<<20^lba)
			}
		}
	case opUnmap:
		t.CDB = initiator.Unmap(uint16(len(sl.unmap)))
		copy(sl.unmap[:], initiator.UnmapList(initiator.Extent{LBA: lba, Blocks: blocks}))
		t.Out = sl.unmap[:]
	case opSync:
		t.CDB = initiator.SyncCache10(0, 0)
	}
	if s.verifier != nil {
		s.verifier.begin(sl)
	}
}

// abandon records that a slot's operation will never complete.
func (s *subject) abandon(sl *slot) {
	if s.verifier != nil {
		s.verifier.end(sl, false)
	}
}

// done is the task's callback.
func (sl *slot) done(t *initiator.Task) {
	l := sl.lane
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	took := now.Sub(sl.began)
	if ms := milliseconds(took); ms > l.stall.Milliseconds {
		l.stall = Stall{sl.began, ms, operationNames[sl.op], l.subject.lba(sl)}
	}
	if t.Err != nil {
		l.subject.abandon(sl)
		l.phase.fail(t.Err)
		if !errors.Is(t.Err, initiator.ErrClosed) { // ErrClosed means that this process closed the session
			l.subject.fail(sl, t.Err)
			l.errors.Add(1)
		}
		l.phase.active.Done()
		return
	}
	if again(t) {
		l.retries++
		l.submit(sl)
		return
	}
	err := t.Failure()
	if err == nil && sl.op == opRead && t.InLen != sl.length {
		err = errShortRead
	}
	if err != nil {
		l.errors.Add(1)
		l.subject.fail(sl, err)
	} else if sl.op != opSync {
		l.count(sl, took)
	}
	if v := l.subject.verifier; v != nil && v.end(sl, err == nil) {
		l.submit(sl) // repeat the read
		return
	}
	l.next(sl)
}

// again reports whether the target asks the initiator to send the command again.
func again(t *initiator.Task) bool {
	return t.Status == scsi.StatusBusy || t.Status == scsi.StatusTaskSetFull || t.UnitAttention()
}

func (l *lane) count(sl *slot, took time.Duration) {
	l.ios.Add(1)
	if n := l.subject.config.Completed; n != nil {
		n.Add(1)
	}
	l.bytes.Add(uint64(sl.length))
	if !l.phase.measuring.Load() {
		return
	}
	if sl.op == opRead {
		l.read.Add(took)
	} else {
		l.write.Add(took)
	}
}
