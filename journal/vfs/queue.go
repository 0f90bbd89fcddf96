package vfs

import (
	"errors"
	"os"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ErrNotDone means that a Queue has not performed a request, or only a part of it, although nothing has failed. The
// request may be repeated with ReadVec or WriteVec.
var ErrNotDone = errors.New("vfs: the asynchronous request was refused or is incomplete")

// Queue reads and writes files with kernel AIO. It suits an event loop: the owner calls Poll after Add, and whenever the
// descriptor Event signals.
//
// Poll does not wait for completions. For reads it also asks the kernel to refuse a request whose submission would have
// to wait (RWF_NOWAIT). Submitting a write may wait, for example while the file system updates the file's times.
//
// Add and Accepts are safe for concurrent use. Poll and Close must not be called concurrently.
type Queue struct {
	id    uintptr
	event int

	mu          sync.Mutex
	added       []*Batch
	unsupported bool // the kernel or the file system has rejected RWF_NOWAIT

	// These fields belong to Poll.
	waiting []*Batch // in order; the first may be partly submitted
	slots   []queueSlot
	free    []int // indexes of slots
	submit  []*iocb
	events  []ioEvent
}

// Batch is a set of concurrent requests for a Queue. It must not be touched between Add and Done.
type Batch struct {
	Requests []Request // may be empty
	Write    bool      // the requests are writes, each with the durability of WriteVec; otherwise they are reads
	// Done is called by Poll when no request is in flight any more. After an error, any request may or may not have been
	// performed. The error is ErrNotDone only if no request has failed. Done may call Add.
	Done func(error)

	started, finished int // numbers of requests
	err               error
}

type queueSlot struct {
	slot
	batch *Batch
}

// NewQueue returns a queue that keeps up to depth requests in flight. It fails if the kernel has no AIO, if the
// limit fs.aio-max-nr has been reached, or if the environment variable PETAL_ASYNC_IO is "off".
func NewQueue(depth int) (*Queue, error) {
	if os.Getenv("PETAL_ASYNC_IO") == "off" {
		return nil, errors.New("vfs: PETAL_ASYNC_IO is off")
	}
	q := &Queue{slots: make([]queueSlot, depth), events: make([]ioEvent, depth)}
	var err error
	if q.event, err = unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK); err != nil {
		return nil, os.NewSyscallError("eventfd", err)
	}
	if _, _, errno := unix.Syscall(unix.SYS_IO_SETUP, uintptr(depth), uintptr(unsafe.Pointer(&q.id)), 0); errno != 0 {
		unix.Close(q.event)
		return nil, os.NewSyscallError("io_setup", errno)
	}
	for i := range depth {
		q.free = append(q.free, i)
	}
	return q, nil
}

// Event returns an eventfd that the kernel signals for each completed request. The queue never reads it, so it must be
// watched with edge-triggered events.
func (q *Queue) Event() int { return q.event }

// Accepts reports whether the queue can use f. The file must come from OS and bypass the page cache, and the file
// system must not have rejected an earlier read of the queue as unsupported.
func (q *Queue) Accepts(f File) bool {
	file, ok := f.(*osFile)
	q.mu.Lock()
	defer q.mu.Unlock()
	return ok && file.direct && !q.unsupported
}

// Add queues a batch for the next Poll. Accepts must have returned true for each of its files.
func (q *Queue) Add(r *Batch) {
	r.started, r.finished, r.err = 0, 0, nil
	q.mu.Lock()
	defer q.mu.Unlock()
	q.added = append(q.added, r)
}

// Poll completes the batches that have finished, and submits the queued ones as far as the depth allows.
func (q *Queue) Poll() {
	q.reap()
	q.mu.Lock()
	q.waiting = append(q.waiting, q.added...)
	clear(q.added)
	q.added = q.added[:0]
	q.mu.Unlock()
	for len(q.waiting) > 0 && len(q.free) > 0 {
		q.prepare()
		q.start()
	}
}

// prepare moves waiting requests into free slots.
func (q *Queue) prepare() {
	rest := q.waiting
	for len(rest) > 0 && len(q.free) > 0 {
		r := rest[0]
		if len(r.Requests) == 0 {
			rest = rest[1:]
			r.Done(nil)
			continue
		}
		i := q.free[len(q.free)-1]
		q.free = q.free[:len(q.free)-1]
		s, request := &q.slots[i], &r.Requests[r.started]
		request.read, s.batch = !r.Write, r
		s.set(request)
		s.cb.data, s.cb.flags, s.cb.eventFD = uint64(i), flagEventFD, uint32(q.event)
		if !r.Write {
			s.cb.setRWFlags(unix.RWF_NOWAIT)
		}
		q.submit = append(q.submit, &s.cb)
		if r.started++; r.started == len(r.Requests) {
			rest = rest[1:]
		}
	}
	n := copy(q.waiting, rest)
	clear(q.waiting[n:])
	q.waiting = q.waiting[:n]
}

// start submits the prepared requests. It completes those that the kernel rejects.
func (q *Queue) start() {
	for rest := q.submit; len(rest) > 0; {
		n, _, errno := unix.Syscall(unix.SYS_IO_SUBMIT, q.id, uintptr(len(rest)), uintptr(unsafe.Pointer(&rest[0])))
		switch errno {
		case 0:
			rest = rest[n:]
		case unix.EINTR:
		default:
			q.finish(rest[0].data, errno, ErrNotDone)
			rest = rest[1:]
		}
	}
	q.submit = q.submit[:0]
}

// reap completes the requests that the kernel has finished.
func (q *Queue) reap() {
	var now unix.Timespec
	for len(q.free) < len(q.slots) {
		n, _, errno := unix.Syscall6(unix.SYS_IO_GETEVENTS, q.id, 0, uintptr(len(q.events)),
			uintptr(unsafe.Pointer(&q.events[0])), uintptr(unsafe.Pointer(&now)), 0)
		if errno == unix.EINTR {
			continue
		}
		if errno != 0 {
			panic("vfs: io_getevents: " + errno.Error()) // the kernel may still be accessing the buffers
		}
		for _, e := range q.events[:n] {
			switch s, errno := &q.slots[e.data], unix.Errno(max(0, -e.res)); {
			case e.res == s.n:
				q.finish(e.data, 0, nil)
			case errno == 0 || errno == unix.EINTR || s.r.read && errno == unix.EAGAIN: // the kernel cannot restart AIO after a signal
				q.finish(e.data, errno, ErrNotDone)
			default:
				q.finish(e.data, errno, s.r.File.(*osFile).fail(s.r.name(), errno))
			}
		}
		return
	}
}

// finish records the outcome of a slot's request, and frees the slot. errno is the kernel's error, if any.
func (q *Queue) finish(index uint64, errno unix.Errno, err error) {
	s := &q.slots[index]
	r := s.batch
	if err != nil && (r.err == nil || r.err == ErrNotDone) {
		r.err = err
	}
	if !r.Write && (errno == unix.EOPNOTSUPP || errno == unix.EINVAL) {
		q.mu.Lock()
		q.unsupported = true
		q.mu.Unlock()
	}
	s.r, s.batch = nil, nil
	clear(s.iov)
	q.free = append(q.free, int(index))
	if r.finished++; r.finished == len(r.Requests) {
		r.Done(r.err)
	}
}

// Close releases the queue. Done must have been called for every batch.
func (q *Queue) Close() error {
	var err error
	if _, _, errno := unix.Syscall(unix.SYS_IO_DESTROY, q.id, 0, 0); errno != 0 {
		err = os.NewSyscallError("io_destroy", errno)
	}
	return errors.Join(err, os.NewSyscallError("close", unix.Close(q.event)))
}
