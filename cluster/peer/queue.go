package peer

import (
	"sync"
	"time"

	"petal/cluster/cache"
	"petal/cluster/loop"
	"petal/cluster/wire"
)

// queue holds the messages to be sent on one connection. Messages are encoded when they are pushed. Those
// pushed during a write are sent together in the next write.
//
// Invariant: until the queue is closed, the fields "bytes" and "messages" hold the total size and the number of
// the messages that have been pushed but not yet written.
type queue struct {
	mu      sync.Mutex
	writer  *loop.Task // the task that calls take
	waiting bool       // the writer is sleeping and must be woken
	closed  bool

	pending  sendBatch
	control  control
	bytes    int64
	messages int

	allowed int64 // total bytes that the receiver has granted since the connection opened
	taken   int64 // total bytes that the writer has taken
}

// sendBatch is a sequence of messages: their concatenated encodings (see wire.Message.Append), their data,
// and the progress of writing them.
type sendBatch struct {
	heads []byte
	refs  []cache.Ref // each element from index doneRefs on holds a reference to its buffer
	items []item

	doneHeads, doneRefs, doneItems int
}

type item struct {
	head  int // bytes in heads
	refs  int // number of refs
	bytes int // on the wire
}

// rest returns the unwritten messages.
func (p *sendBatch) rest() []item { return p.items[p.doneItems:] }

// done drops the first n unwritten messages, releases their data, and returns their size in bytes.
func (p *sendBatch) done(n int) (bytes int64) {
	for _, it := range p.rest()[:n] {
		for i := range it.refs {
			p.refs[p.doneRefs+i].Buf.Release()
		}
		p.doneHeads += it.head
		p.doneRefs += it.refs
		bytes += int64(it.bytes)
	}
	p.doneItems += n
	return bytes
}

// reset empties a fully written batch. It keeps the memory for reuse unless it is large.
func (p *sendBatch) reset() {
	if cap(p.heads) > keepBytes {
		*p = sendBatch{}
		return
	}
	clear(p.refs)
	*p = sendBatch{heads: p.heads[:0], refs: p.refs[:0], items: p.items[:0]}
}

// control holds the pending connection control messages. Only the latest of each kind matters. Control messages
// are exempt from flow control, because the messages that grant credit are among them.
type control struct {
	ping, pong, credit bool
	pongAt             time.Duration
	handled            int64
}

// keepBytes is the largest buffer that is kept for reuse.
const keepBytes = 256 << 10

func newQueue(allowed int64) *queue {
	var none *loop.Loop
	return &queue{allowed: allowed, writer: none.NewTask(loop.Send)}
}

type outcome uint8

const (
	queued outcome = iota
	closed
	overfull
)

// push queues m. The caller has called Check and set m.Sent.
func (q *queue) push(m *wire.Message) outcome {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return closed
	}
	if q.bytes > queueLimit(m.Kind.Class()) || q.messages > queueMessagesMax {
		return overfull
	}
	p := &q.pending
	at := len(p.heads)
	p.heads = m.Append(p.heads)
	it := item{head: len(p.heads) - at, refs: len(m.Data)}
	it.bytes = it.head
	for i := range m.Data {
		r := m.Data[i]
		r.Buf.Retain()
		p.refs = append(p.refs, r)
		it.bytes += r.Len
	}
	p.items = append(p.items, it)
	q.bytes += int64(it.bytes)
	q.messages++
	q.signal()
	return queued
}

func (q *queue) signal() {
	if q.waiting {
		q.waiting = false
		q.writer.Wake()
	}
}

func (q *queue) setControl(f func(c *control)) {
	q.mu.Lock()
	f(&q.control)
	q.signal()
	q.mu.Unlock()
}

// allow raises the total number of bytes that the receiver accepts. It returns false if the new total is
// lower than the previous one.
func (q *queue) allow(total int64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if total < q.allowed {
		return false
	}
	q.allowed = total
	q.signal()
	return true
}

// take blocks until there is something to write. The argument "current" is the writer's batch. Once that
// batch is fully written, take swaps it with the pending batch. The arguments "bytes" and "messages" are the
// amounts that the writer has written since the last call.
//
// The writer must next write the control messages c, and then n messages of its batch. ok is false if the
// queue is closed.
func (q *queue) take(current *sendBatch, bytes int64, messages int) (n int, c control, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.bytes -= bytes
	q.messages -= messages
	for !q.closed {
		if len(current.rest()) == 0 && len(q.pending.items) > 0 {
			current.reset()
			*current, q.pending = q.pending, *current
		}
		n = q.affordable(current.rest())
		c, q.control = q.control, control{}
		if n > 0 || c != (control{}) {
			return n, c, true
		}
		q.waiting = true
		q.mu.Unlock()
		q.writer.Wait()
		q.mu.Lock()
	}
	return 0, c, false
}

// Limits of one write. An I/O vector has at most 1024 parts.
const (
	writeBytesMax = 1 << 20
	writePartsMax = 1000
)

// affordable returns how many items fit in both the available credit and one write, and consumes the credit.
func (q *queue) affordable(items []item) (n int) {
	bytes, parts := 0, 0
	for n < len(items) {
		it := items[n]
		if q.taken+int64(it.bytes) > q.allowed || n > 0 && (bytes+it.bytes > writeBytesMax || parts+1+it.refs > writePartsMax) {
			break
		}
		q.taken += int64(it.bytes)
		bytes += it.bytes
		parts += 1 + it.refs
		n++
	}
	return n
}

// close drops the queued messages and refuses new ones.
func (q *queue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.pending.done(len(q.pending.items))
	q.pending = sendBatch{}
	q.signal()
}

func (q *queue) depth() (bytes int64, messages int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.bytes, q.messages
}
