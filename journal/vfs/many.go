package vfs

import (
	"errors"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Request is one vectored write for WriteMany or one vectored read for ReadMany, at offset Off. For
// WriteMany, a nil Vec requests a Sync.
type Request struct {
	File File
	Vec  [][]byte
	Off  int64
	read bool
}

// ReadMany performs each request like ReadVec, with the same concurrency as WriteMany. After an error, the
// contents of all buffers are undefined.
func ReadMany(rs []Request) error {
	for i := range rs {
		rs[i].read = true
	}
	return transferMany(rs)
}

// WriteMany performs all requests, each with the durability of WriteVec. Their order is undefined, so they
// should not overlap. After an error, any request may or may not have been performed. WriteMany returns when
// no request is in flight, and retains nothing.
//
// Files that bypass the page cache are written with kernel AIO, manyDepth requests at a time. One system call
// submits many requests, and none needs its own sleeping thread. A random 4 KiB write then costs 5 us of CPU,
// compared with 20 us for a goroutine in pwritev(2). Files that use the page cache are written by a few
// goroutines in parallel. Files that do not come from OS, such as those of Memory, are written sequentially.
func WriteMany(rs []Request) error { return transferMany(rs) }

func transferMany(rs []Request) error {
	direct := true
	for i := range rs {
		f, ok := rs[i].File.(*osFile)
		if !ok {
			return transferInOrder(rs)
		}
		direct = direct && f.direct
	}
	if len(rs) == 1 {
		return transferInOrder(rs)
	}
	if direct {
		if a := takeContext(); a != nil {
			defer a.release()
			return a.transfer(rs)
		}
	}
	return transferParallel(rs)
}

func transferInOrder(rs []Request) error {
	for i := range rs {
		if err := rs[i].transfer(); err != nil {
			return err
		}
	}
	return nil
}

func (r *Request) transfer() (err error) {
	switch {
	case r.read:
		_, err = r.File.ReadVec(r.Vec, r.Off)
	case r.Vec == nil:
		err = r.File.Sync()
	default:
		_, err = r.File.WriteVec(r.Vec, r.Off)
	}
	return err
}

func (r *Request) name() string {
	if r.read {
		return "read"
	}
	return "write"
}

// manyWorkers is the number of goroutines used when AIO is unavailable.
const manyWorkers = 8

func transferParallel(rs []Request) error {
	var (
		next atomic.Int64
		errs [manyWorkers]error
		wg   sync.WaitGroup
	)
	for w := range min(manyWorkers, len(rs)) {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(rs)) && errs[w] == nil; i = next.Add(1) - 1 {
				errs[w] = rs[i].transfer()
			}
		})
	}
	wg.Wait()
	return errors.Join(errs[:]...)
}

// manyDepth is the queue depth: enough to keep the drive busy, but not enough to delay other I/O for long.
const manyDepth = 32

// aio is a kernel AIO context (io_setup(2)) and the memory for its requests. One call uses it at a time.
// Contexts are never destroyed, so their number is the peak number of concurrent calls.
type aio struct {
	id     uintptr
	slots  [manyDepth]slot
	submit [manyDepth]*iocb
	events [manyDepth]ioEvent
	free   []*slot
	next   *aio
}

// slot is a request in flight. The kernel holds the addresses of the slot and of its data. The slot is on the
// heap, where objects do not move, and its pointers keep the data alive.
type slot struct {
	cb  iocb
	iov []unix.Iovec
	r   *Request
	n   int64 // bytes
}

// iocb is struct iocb of linux/aio_abi.h.
type iocb struct {
	data     uint64
	keyAndRW uint64 // aio_key in the low half, and aio_rw_flags in the high half, in either byte order
	opcode   uint16
	priority int16
	fd       uint32
	buf      uint64
	nbytes   uint64
	offset   int64
	_        uint64
	flags    uint32
	eventFD  uint32
}

func (c *iocb) setRWFlags(flags uint32) { c.keyAndRW = uint64(flags) << 32 }

const (
	opFdsync  = 3 // IOCB_CMD_FDSYNC
	opPreadv  = 7 // IOCB_CMD_PREADV
	opPwritev = 8 // IOCB_CMD_PWRITEV

	flagEventFD = 1 // IOCB_FLAG_RESFD
)

// ioEvent is struct io_event.
type ioEvent struct {
	data, obj uint64
	res, res2 int64
}

var _ = [1]struct{}{}[unsafe.Sizeof(iocb{})-64]
var _ = [1]struct{}{}[unsafe.Sizeof(ioEvent{})-32]

// contexts is the free list of AIO contexts.
var contexts struct {
	sync.Mutex
	first *aio
	none  bool // io_setup failed: AIO is not built in or is forbidden, or too many contexts are in use
}

// takeContext returns a context, or nil if none is available.
func takeContext() *aio {
	contexts.Lock()
	defer contexts.Unlock()
	if a := contexts.first; a != nil {
		contexts.first = a.next
		return a
	}
	if contexts.none {
		return nil
	}
	a := new(aio)
	if _, _, err := unix.Syscall(unix.SYS_IO_SETUP, manyDepth, uintptr(unsafe.Pointer(&a.id)), 0); err != 0 {
		contexts.none = true
		return nil
	}
	for i := range a.slots {
		a.free = append(a.free, &a.slots[i])
	}
	return a
}

func (a *aio) release() {
	contexts.Lock()
	defer contexts.Unlock()
	a.next, contexts.first = contexts.first, a
}

// transfer performs the requests. A request that the kernel rejects, interrupts or completes only in part falls
// back to WriteVec or ReadVec. A failed request is not retried.
func (a *aio) transfer(rs []Request) (err error) {
	for len(rs) > 0 || len(a.free) < manyDepth {
		n := 0
		for err == nil && n < len(a.free) && n < len(rs) {
			s := a.free[len(a.free)-1-n]
			s.set(&rs[n])
			a.submit[n] = &s.cb
			n++
		}
		taken := a.submitted(n)
		a.free, rs = a.free[:len(a.free)-taken], rs[taken:]
		switch {
		case err != nil:
			rs = nil
		case taken == 0 && n > 0 && len(a.free) == manyDepth:
			err, rs = rs[0].transfer(), rs[1:]
			continue
		}
		if inFlight := manyDepth - len(a.free); inFlight > 0 {
			// If more requests remain, wait for half of those in flight, which saves system calls.
			wait := inFlight
			if len(rs) > 0 {
				wait = (inFlight + 1) / 2
			}
			if e := a.reap(wait); err == nil {
				err = e
			}
		}
	}
	return err
}

func (s *slot) set(r *Request) {
	f := r.File.(*osFile)
	s.r, s.n, s.iov = r, 0, s.iov[:0]
	for _, part := range r.Vec {
		if len(part) > 0 {
			v := unix.Iovec{Base: &part[0]}
			v.SetLen(len(part))
			s.iov = append(s.iov, v)
			s.n += int64(len(part))
		}
	}
	s.cb = iocb{data: uint64(uintptr(unsafe.Pointer(s))), opcode: opPwritev, fd: uint32(f.fd), offset: r.Off, nbytes: uint64(len(s.iov))}
	if len(s.iov) > 0 {
		s.cb.buf = uint64(uintptr(unsafe.Pointer(&s.iov[0])))
	}
	switch {
	case r.read:
		s.cb.opcode = opPreadv
	case r.Vec == nil:
		s.cb = iocb{data: s.cb.data, opcode: opFdsync, fd: s.cb.fd}
	}
}

// submitted submits n requests and returns how many the kernel accepted.
func (a *aio) submitted(n int) int {
	for n > 0 {
		// io_submit may block on the file's lock, or until the drive's queue has room.
		k, err := waitingCall(unix.SYS_IO_SUBMIT, a.id, uintptr(n), uintptr(unsafe.Pointer(&a.submit[0])), 0, 0)
		if err == 0 {
			return k
		}
		if err != unix.EINTR {
			break
		}
	}
	return 0
}

// reap waits until at least n requests have completed.
func (a *aio) reap(n int) (err error) {
	var k int
	for {
		var e unix.Errno
		k, e = waitingCall(unix.SYS_IO_GETEVENTS, a.id, uintptr(n), manyDepth, uintptr(unsafe.Pointer(&a.events[0])), 0)
		if e == 0 {
			break
		}
		if e != unix.EINTR {
			panic("vfs: io_getevents: " + e.Error()) // the kernel may still be accessing the buffers
		}
	}
	for _, ev := range a.events[:k] {
		s := a.slot(ev.data)
		switch {
		case err != nil || ev.res == s.n:
		case ev.res < 0 && unix.Errno(-ev.res) != unix.EINTR:
			err = s.r.File.(*osFile).fail(s.r.name(), unix.Errno(-ev.res))
		default:
			err = s.r.transfer()
		}
		s.r = nil
		clear(s.iov)
		a.free = append(a.free, s)
	}
	return err
}

// slot returns the slot that an event belongs to.
func (a *aio) slot(data uint64) *slot {
	i := (uintptr(data) - uintptr(unsafe.Pointer(&a.slots[0]))) / unsafe.Sizeof(a.slots[0])
	return &a.slots[i]
}
