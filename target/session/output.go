package session

import (
	"io"
	"sync/atomic"
	"syscall"
	"time"

	"petal/target/iscsi"
)

// output is the sending side of a session. It has two batches: one is filled while the other is
// being sent.
type output struct {
	s       *Session
	filling *batch
	spare   *batch
	// sending is set while a goroutine writes a batch without the session lock.
	sending bool
	try     *iscsi.TryFlusher // nil if the connection has no descriptor (net.Pipe)
	header  iscsi.BHS
	// The flag last is set when the session's final PDUs are queued. The flag limited is set once the connection
	// has a write deadline for these PDUs.
	last, limited bool
}

// batch is a set of PDUs to send, with the tasks whose buffers they refer to.
type batch struct {
	iscsi.Writer
	tasks []*task
}

func (o *output) init(s *Session) {
	o.s = s
	o.filling, o.spare = new(batch), new(batch)
	for _, b := range []*batch{o.filling, o.spare} {
		b.HeaderDigest, b.DataDigest = s.par.HeaderDigest, s.par.DataDigest
	}
	if c, ok := s.conn.(syscall.Conn); ok {
		o.try, _ = iscsi.NewTryFlusher(c)
	}
}

// begin returns a cleared header. The caller fills it in and appends it to the filling batch.
func (o *output) begin(op iscsi.Opcode) *iscsi.BHS {
	o.header.Reset(op)
	o.header.SetFinal(true)
	return &o.header
}

// flush sends the queued PDUs, unless another goroutine is already sending and will pick them up. flush does
// not block on the connection. It releases the session lock while it sends a batch.
func (o *output) flush() {
	s := o.s
	for !o.sending && o.filling.Pending() > 0 && !s.dead {
		b := o.filling
		o.filling = o.spare
		o.sending = true
		o.send(b)
	}
	if s.leave == sendingLast && !o.sending {
		s.fail(s.why)
	}
}

// idle reports whether flush has nothing to do.
func (o *output) idle() bool {
	return o.sending || o.filling.Pending() == 0 || o.s.dead
}

// send writes as much of b as the connection accepts without blocking, and leaves the rest to a new
// goroutine. An initiator that stops reading therefore cannot prevent its tasks or its session from being
// ended. The session lock is released during the write.
func (o *output) send(b *batch) {
	s := o.s
	s.busy.Store(false)
	s.sessionLock.Unlock()
	all, err := o.attempt(b)
	s.lock()
	if !all && err == nil {
		o.limit()
		go o.sendRest(b)
		return
	}
	o.sent(b, err)
}

// attempt writes as much of b as the connection accepts without blocking.
func (o *output) attempt(b *batch) (all bool, err error) {
	defer o.s.recoverCall(&err)
	if o.try == nil {
		return false, nil
	}
	return o.try.Flush(&b.Writer)
}

// sendRest writes the part of b that the non-blocking write in output.attempt could not send.
func (o *output) sendRest(b *batch) {
	s := o.s
	defer s.recoverSession(false)
	err := o.write(b)
	s.lock()
	o.sent(b, err)
	s.unlock()
}

// write writes b and waits until the connection has accepted it.
func (o *output) write(b *batch) (err error) {
	defer o.s.recoverCall(&err)
	if o.try != nil {
		return o.try.FlushWait(&b.Writer, &o.s.taken)
	}
	return b.Flush(&progressWriter{o.s.conn, b.Pending(), &o.s.taken})
}

// progressWriter wraps a connection and counts the writes that make progress.
type progressWriter struct {
	io.Writer
	left  int
	taken *atomic.Uint32
}

func (m *progressWriter) Write(p []byte) (int, error) {
	n, err := m.Writer.Write(p)
	if m.left -= n; m.left > 0 {
		m.taken.Add(1)
	}
	return n, err
}

// sent records that b has been sent, or that sending it failed.
func (o *output) sent(b *batch, err error) {
	if err != nil {
		o.s.fail(err)
	}
	o.recycle(b)
	o.spare, o.sending = b, false
	o.s.reportProgress()
}

// recycle releases the memory that the batch referred to.
func (o *output) recycle(b *batch) {
	for _, t := range b.tasks {
		o.s.release(t)
	}
	clear(b.tasks)
	b.tasks = b.tasks[:0]
}

// discard releases the unsent batch after the session has ended.
func (o *output) discard() {
	o.recycle(o.filling)
}

// backlogged reports whether too many responses are queued because the initiator is not reading.
func (o *output) backlogged() bool {
	return o.sending && o.filling.Pending() > backlogMax
}

// deadline marks the queued PDUs as the session's last, so that sendTimeout applies to them. The timeout does not
// start until a write blocks. If the timeout started now, it could expire during a brief pause of this process,
// before the PDUs were sent.
func (o *output) deadline() {
	o.last = true
	if o.sending {
		o.limit()
	}
}

// limit starts the timeout for the final PDUs.
func (o *output) limit() {
	if o.last && !o.limited {
		o.limited = true
		o.s.conn.SetWriteDeadline(time.Now().Add(sendTimeout))
	}
}
