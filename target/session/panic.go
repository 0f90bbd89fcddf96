package session

import (
	"errors"
	"runtime/debug"
)

// A panic in a session is a bug in petal. It ends the session but does not crash the node. If the panicking
// goroutine held the session lock, the session's state cannot be trusted (recoverSession). Otherwise the
// state is intact, and the panic is treated as an error of the call that panicked (recoverCall).

var errBug = errors.New("session: dropped because of a bug in petal; the stack trace is in the log")

// recoverCall turns a panic into an error. Functions that run without the session lock defer it.
func (s *Session) recoverCall(err *error) {
	if r := recover(); r != nil {
		s.log.Error("panic in a session; this is a bug in petal", "panic", r, "stack", string(debug.Stack()))
		*err = errBug
	}
}

// recoverSession drops the session after a panic with the session lock held. The reader, the pump and
// sendRest defer it. It leaks the memory that the session borrowed and does not wait for the session's tasks,
// because their state cannot be trusted.
func (s *Session) recoverSession(reader bool) {
	r := recover()
	if r == nil {
		return
	}
	s.log.Error("session dropped because of a bug in petal", "panic", r, "stack", string(debug.Stack()))
	s.conn.Close()
	s.calls.close()
	s.broken.Store(true)
	if s.busy.Swap(false) { // this goroutine holds the session lock
		s.dead = true
		if s.err == nil {
			s.err = errBug
		}
		s.reportProgress()
		s.sessionLock.Unlock()
	}
	if reader {
		s.markEnded()
	}
}
