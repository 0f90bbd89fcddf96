package peer

import (
	"cmp"
	"net"
	"sync"

	"petal/cluster/wire"
)

// writeMessages is the connection's writer.
func (c *conn) writeMessages() error {
	var (
		w        = writer{c: c}
		bytes    int64
		messages int
	)
	defer func() { w.current.done(len(w.current.rest())) }()
	for {
		n, pending, ok := c.queue.take(&w.current, bytes, messages)
		if !ok {
			return net.ErrClosed
		}
		if err := w.send(n, pending); err != nil {
			return err
		}
		bytes, messages = w.current.done(n), n
		c.counters.sentMessages.Add(uint64(n))
	}
}

type writer struct {
	c        *conn
	current  sendBatch
	control  []byte
	credited int64 // the value of conn.handled on which the last Credit message was based
	vector   [][]byte
	out      net.Buffers
	joined   []byte // with TLS: plaintext of the next record
	gathered int    // with TLS: bytes encrypted but not yet written
}

// send writes the control messages, and then the next n queued messages.
func (w *writer) send(n int, pending control) error {
	w.encode(pending)
	if w.c.gather != nil {
		return w.sendRecords(n)
	}
	return w.sendVector(n)
}

// encode encodes the control messages. It reads the clock as late as possible before the write.
func (w *writer) encode(pending control) {
	w.control = w.control[:0]
	if pending == (control{}) {
		return
	}
	m := wire.Message{Sent: w.c.bundle.opt().Clock.Now()}
	if pending.ping {
		m.Kind = wire.Ping
		w.control = m.Append(w.control)
	}
	if pending.pong {
		m.Kind, m.At = wire.Pong, pending.pongAt
		w.control = m.Append(w.control)
	}
	if pending.credit && pending.handled > w.credited { // concurrent calls of ReturnRoom may report out of order
		w.credited = pending.handled
		m.Kind, m.Index = wire.Credit, uint64(pending.handled+w.c.window)
		w.control = m.Append(w.control)
	}
}

// sendVector writes the messages with writev, without copying them.
func (w *writer) sendVector(n int) error {
	p := &w.current
	v := w.vector[:0]
	if len(w.control) > 0 {
		v = append(v, w.control)
	}
	head, ref := p.doneHeads, p.doneRefs
	start := head
	for _, it := range p.rest()[:n] {
		head += it.head
		if it.refs == 0 {
			continue // adjacent encodings share one part of the vector
		}
		v = append(v, p.heads[start:head])
		start = head
		for range it.refs {
			v = append(v, p.refs[ref].Bytes())
			ref++
		}
	}
	if head > start {
		v = append(v, p.heads[start:head])
	}
	if len(v) == 0 {
		return nil
	}
	w.vector, w.out = v, v
	sent, err := writeVector(w.c.net, &w.out)
	clear(w.vector)
	w.count(sent)
	return err
}

const (
	recordMax = 16 << 10  // maximum payload of a TLS record; smaller parts are joined
	gatherMax = 192 << 10 // bytes of TLS output that trigger a write; one write may exceed this by a chunk
)

// sendRecords encrypts the messages into as few records as possible, and writes them in batches.
func (w *writer) sendRecords(n int) error {
	p := &w.current
	w.joined = append(w.joined[:0], w.control...)
	head, ref := p.doneHeads, p.doneRefs
	for _, it := range p.rest()[:n] {
		err := w.add(p.heads[head : head+it.head])
		head += it.head
		for ; it.refs > 0 && err == nil; it.refs-- {
			err = w.add(p.refs[ref].Bytes())
			ref++
		}
		if err != nil {
			return err
		}
	}
	if err := w.encrypt(w.joined); err != nil {
		return err
	}
	return w.flush()
}

// add appends b to the plaintext. It encrypts each TLS record that becomes full, and keeps the remainder for
// the next record. Records that lie entirely within b are encrypted without being copied.
func (w *writer) add(b []byte) error {
	n := min(len(b), recordMax-len(w.joined))
	if w.joined = append(w.joined, b[:n]...); n == len(b) {
		return nil
	}
	b = b[n:]
	whole := len(b) / recordMax * recordMax
	err := cmp.Or(w.encrypt(w.joined), w.encrypt(b[:whole]))
	w.joined = append(w.joined[:0], b[whole:]...)
	if err == nil && w.gathered >= gatherMax {
		err = w.flush()
	}
	return err
}

func (w *writer) encrypt(b []byte) error {
	if len(b) == 0 {
		return nil
	}
	n, err := w.c.net.Write(b)
	w.gathered += n
	return err
}

func (w *writer) flush() error {
	err := w.c.gather.flush()
	w.count(int64(w.gathered))
	w.gathered = 0
	return err
}

func (w *writer) count(bytes int64) {
	w.c.counters.writes.Add(1)
	w.c.counters.sentBytes.Add(uint64(bytes))
}

// gather buffers the output of TLS. TLS writes each 16 KiB record separately, and a system call costs more
// than a copy.
type gather struct {
	net.Conn

	mu   sync.Mutex // needed because TLS may also write during a read, for alerts and key updates
	held bool
	buf  []byte
}

// hold ends the handshake. From then on only flush writes to the connection, so the reader never waits for it.
func (g *gather) hold() {
	g.mu.Lock()
	g.held = true
	g.mu.Unlock()
}

// flush writes the buffered output. It does not hold mu while it waits for the connection.
func (g *gather) flush() error {
	g.mu.Lock()
	out := g.buf
	g.buf = nil
	g.mu.Unlock()
	_, err := g.Conn.Write(out)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.buf == nil && cap(out) <= keepBytes {
		g.buf = out[:0]
	}
	return err
}

func (g *gather) Write(b []byte) (int, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.held {
		g.buf = append(g.buf, b...)
		return len(b), nil
	}
	return g.Conn.Write(b)
}
