package peer

import (
	"cmp"
	"net"

	"petal/cluster/wire"
)

// write sends queued messages until the connection ends.
func (c *conn) write() error {
	var (
		w        = writer{c: c}
		bytes    int64
		messages int
	)
	defer func() { w.current.done(len(w.current.rest())) }()
	for {
		n, say, ok := c.queue.take(&w.current, bytes, messages)
		if !ok {
			return net.ErrClosed
		}
		if err := w.send(n, say); err != nil {
			return err
		}
		bytes, messages = w.current.done(n), n
		c.counters.sentMessages.Add(uint64(n))
	}
}

// writer writes messages to the connection.
type writer struct {
	c        *conn
	current  sendBatch
	control  []byte
	credited int64 // the value of handled in the last Credit
	vector   [][]byte
	out      net.Buffers
	joined   []byte // with TLS: what is to be the next record
	gathered int    // with TLS: bytes that are encrypted and not written
}

// send writes the messages about the connection, and then the next n messages.
func (w *writer) send(n int, say control) error {
	w.encode(say)
	if w.c.gather != nil {
		return w.sendRecords(n)
	}
	return w.sendVector(n)
}

// encode encodes the messages about the connection. It reads the clock for their times, as late
// as possible before the write.
func (w *writer) encode(say control) {
	w.control = w.control[:0]
	if say == (control{}) {
		return
	}
	m := wire.Message{Sent: w.c.bundle.opt().Clock.Now()}
	if say.ping {
		m.Kind = wire.Ping
		w.control = m.Append(w.control)
	}
	if say.pong {
		m.Kind, m.At = wire.Pong, say.pongAt
		w.control = m.Append(w.control)
	}
	if say.credit && say.handled > w.credited { // two goroutines that returned room may have overtaken each other
		w.credited = say.handled
		m.Kind, m.Index = wire.Credit, uint64(say.handled+w.c.window)
		w.control = m.Append(w.control)
	}
}

// sendVector writes heads and data without copying them, with writev.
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
			continue // its head and the next one are one part of the vector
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
	sent, err := w.out.WriteTo(w.c.net)
	clear(w.vector)
	w.count(sent)
	return err
}

// These are for TLS.
const (
	recordMax = 16 << 10  // the most that one record holds; smaller parts are joined
	gatherMax = 192 << 10 // so many bytes of records go to the socket in one call, and a chunk more
)

// sendRecords encrypts the messages into few records, and writes these with few calls.
func (w *writer) sendRecords(n int) error {
	p := &w.current
	w.c.gather.hold()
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

// add encrypts the records that b fills, and keeps its end for the next one. Whole records are not
// copied for that.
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
		w.c.gather.hold()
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

// flush writes the records.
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
