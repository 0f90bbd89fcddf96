package replica

import "sync/atomic"

// Flush calls done when all writes that this node has acknowledged are durable on its drives, or with an
// error if they never will be. A failed drive is ignored if other members have complete copies of all its
// links. done is called without locks.
func (s *Server) Flush(done func(error)) {
	if s.lazy.n.Load() == 0 { // the usual case: all acknowledged writes are durable
		done(s.flushed(nil))
		return
	}
	all := s.bricks()
	var first atomic.Pointer[error]
	var left atomic.Int32
	left.Store(int32(len(all)))
	for _, st := range all {
		st.Flush(func(err error) {
			if err != nil && s.view.Load().hasSoleCopy(st.number) {
				first.CompareAndSwap(nil, &err)
			}
			if left.Add(-1) > 0 {
				return
			}
			err = nil
			if x := first.Load(); x != nil {
				err = *x
			}
			// Call done later, because the brick may run this function from within Commit, under a member's
			// mutex.
			s.c.Clock.AfterFunc(0, func() { done(s.flushed(err)) })
		})
	}
}

// flushed returns the outcome of a flush. Once a lazy write (Op.Lazy) has failed to become durable, every
// flush reports it.
func (s *Server) flushed(err error) error {
	if lost := s.lazy.lost.Load(); lost != nil {
		return *lost
	}
	for _, st := range s.bricks() {
		if err == nil && s.view.Load().hasSoleCopy(st.number) {
			err = st.Failed()
		}
	}
	return err
}
