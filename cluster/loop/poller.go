package loop

import (
	"cmp"
	"encoding/binary"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// poller holds the descriptors with which a Loop waits for events.
//
// The leader waits in the epoll instance "main". That instance is the only member of a second one, the gate, and the
// gate is registered with the Go runtime's poller. While the alarm is on, an event in main therefore wakes the goroutine
// in standBy. While it is off, events wake no thread but the leader's.
type poller struct {
	main, gate int
	wake       int // an eventfd in main; it is edge-triggered, so it need not be read
	gateFile   *os.File
	gateConn   syscall.RawConn
	events     [128]unix.EpollEvent // used by the leader
}

func newPoller() (_ *poller, err error) {
	p := new(poller)
	var errs [3]error
	p.main, errs[0] = unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	p.gate, errs[1] = unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	p.wake, errs[2] = unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err = cmp.Or(errs[:]...); err == nil {
		err = cmp.Or(p.control(unix.EPOLL_CTL_ADD, p.wake, unix.EPOLLIN), unix.SetNonblock(p.gate, true),
			unix.EpollCtl(p.gate, unix.EPOLL_CTL_ADD, p.main, &unix.EpollEvent{}))
	}
	p.gateFile = os.NewFile(uintptr(p.gate), "epoll")
	if err == nil {
		err = p.gateFile.SetReadDeadline(time.Time{}) // fails unless the runtime's poller has accepted the gate
	}
	if err == nil {
		p.gateConn, err = p.gateFile.SyscallConn()
	}
	if err != nil {
		p.close()
		return nil, os.NewSyscallError("epoll", err)
	}
	return p, nil
}

// close closes the descriptors. It does not wait for standBy, which may be waiting for the caller's lock.
func (p *poller) close() {
	go p.gateFile.Close()
	unix.Close(p.main)
	unix.Close(p.wake)
}

// control adds a descriptor with edge-triggered events, or removes it.
func (p *poller) control(op, fd int, events uint32) error {
	return unix.EpollCtl(p.main, op, fd, &unix.EpollEvent{Events: events | unix.EPOLLET, Fd: int32(fd)})
}

// wait returns the events that have occurred. If sleep is set, it waits for an event or a signal.
func (p *poller) wait(sleep bool) []unix.EpollEvent {
	timeout := 0
	if sleep {
		timeout = -1
	}
	n, err := unix.EpollWait(p.main, p.events[:], timeout)
	if err != nil && err != unix.EINTR {
		panic("loop: epoll_wait: " + err.Error())
	}
	return p.events[:max(n, 0)]
}

// interrupt causes an event.
func (p *poller) interrupt() {
	var one [8]byte
	binary.NativeEndian.PutUint64(one[:], 1)
	unix.Write(p.wake, one[:]) // fails only after 2^64 calls
}

// alarm sets whether the next event, or one that has not been collected yet, wakes standBy.
func (p *poller) alarm(on bool) {
	var e unix.EpollEvent
	if on {
		e.Events = unix.EPOLLIN | unix.EPOLLONESHOT
	}
	if err := unix.EpollCtl(p.gate, unix.EPOLL_CTL_MOD, p.main, &e); err != nil {
		panic("loop: epoll_ctl: " + err.Error())
	}
}

// standBy calls f after each alarm, until the poller is closed.
func (p *poller) standBy(f func()) {
	var e [1]unix.EpollEvent
	p.gateConn.Read(func(gate uintptr) bool {
		if n, _ := unix.EpollWait(int(gate), e[:], 0); n != 0 { // the kernel reports no further alarm until this one is collected
			f()
		}
		return false
	})
}
