package peer

import (
	"fmt"
	"io"

	"petal/cluster/cache"
	"petal/cluster/wire"
)

const (
	// readAhead is the size of the reader's buffer. Small payloads are copied out of it, because that is
	// cheaper than one system call for each message.
	readAhead = 64 << 10
	// directMin is the minimum amount of unbuffered data that is read directly into slab memory.
	directMin = 8 << 10
	// afterBulk limits read-ahead after a large payload. The limit leaves room for the next header but little more,
	// because another large payload is likely to follow and should bypass the buffer.
	afterBulk = 1 << 10
)

type reader struct {
	c          *conn
	buf        []byte
	head, tail int // buf[head:tail] is received but not yet consumed
	m          wire.Message
	bulk       bool // the last payload was large, so read ahead less
}

// readMessages is the connection's reader.
func (c *conn) readMessages() error {
	r := reader{c: c, buf: make([]byte, readAhead)}
	for {
		if err := r.next(); err != nil {
			return err
		}
	}
}

func (r *reader) next() error {
	if err := r.fill(wire.HeaderSize); err != nil {
		return err
	}
	detail, payload, err := (*wire.Header)(r.buf[r.head:]).Lengths()
	if err != nil {
		return err
	}
	n := wire.HeaderSize + detail
	if err := r.fill(n); err != nil {
		return err
	}
	head := r.buf[r.head : r.head+n]
	if err := r.m.Decode(head); err != nil {
		return err
	}
	if r.m.Kind.HasBody() {
		err = r.readBody(n, payload)
	} else {
		r.head += n
		err = r.readData(payload)
	}
	if err != nil {
		return err
	}
	return r.deliver(n + payload)
}

// readData reads n bytes of data into slab memory.
func (r *reader) readData(n int) error {
	if n == 0 {
		return nil
	}
	buf := r.c.bundle.opt().Pool.Get(n)
	r.bulk = n >= directMin
	got := 0
	var err error
	if n-(r.tail-r.head) < directMin {
		err = r.fill(n)
	}
	if err == nil {
		got = copy(buf.Bytes(), r.buf[r.head:r.tail])
		r.head += got
		if got < n {
			got, err = io.ReadFull(r.c.net, buf.Bytes()[got:])
			r.countReceived(got)
		}
	}
	if err != nil {
		buf.Release()
		return err
	}
	r.m.Data = append(r.m.Data, cache.Ref{Buf: buf, Len: n})
	return nil
}

// readBody reads a body of n bytes. The argument "head" is the length of the header and detail that precede
// it. If the whole message fits in the reader's buffer, the body is not copied.
func (r *reader) readBody(head, n int) error {
	if head+n <= len(r.buf) {
		if err := r.fill(head + n); err != nil {
			return err
		}
		b := r.buf[r.head : r.head+head+n]
		r.head += head + n
		return r.m.DecodeBody(b[:head], b[head:])
	}
	h := append(make([]byte, 0, wire.HeaderSize+wire.MaxDetail), r.buf[r.head:r.head+head]...)
	r.head += head
	b := make([]byte, n) // rare: a part of a raft snapshot, or a long list
	got := copy(b, r.buf[r.head:r.tail])
	r.head += got
	k, err := io.ReadFull(r.c.net, b[got:])
	r.countReceived(k)
	if err != nil {
		return err
	}
	return r.m.DecodeBody(h, b)
}

// fill ensures that at least n bytes are in the buffer, n <= len(buf).
func (r *reader) fill(n int) error {
	if r.tail-r.head >= n {
		return nil
	}
	if r.head == r.tail {
		r.head, r.tail = 0, 0
	} else if r.head+n > len(r.buf) {
		r.tail = copy(r.buf, r.buf[r.head:r.tail])
		r.head = 0
	}
	end := len(r.buf)
	if r.bulk {
		end = min(end, max(r.head+n, r.tail+afterBulk))
	}
	for r.tail-r.head < n {
		k, err := r.c.net.Read(r.buf[r.tail:end])
		r.tail += k
		r.countReceived(k)
		if err != nil && r.tail-r.head < n {
			return err
		}
	}
	return nil
}

func (r *reader) countReceived(n int) {
	if n > 0 {
		r.c.counters.recvBytes.Add(uint64(n))
	}
}

// deliver passes a control message to the connection, and any other message to the handler. The argument
// "bytes" is the message's length on the wire.
func (r *reader) deliver(bytes int) error {
	c, m := r.c, &r.m
	now := c.bundle.opt().Clock.Now()
	if m.Kind.Class() == wire.ClassAny {
		return c.onControl(m, now)
	}
	defer m.Data.Release()
	if m.Kind.Class() != c.class {
		return fmt.Errorf("received a message of type %v on the connection for %v", m.Kind, c.class)
	}
	c.arrived += int64(bytes)
	if c.arrived-c.handled.Load() > c.window {
		return fmt.Errorf("the other node sent more than its flow-control credit of %d bytes", c.window)
	}
	c.counters.recvMessages.Add(1)
	m.Age, m.Arrived = c.offsets.age(m.Sent, now), now
	m.Room = wire.Room{From: c, Bytes: bytes}
	c.busy.Store(true)
	c.bundle.opt().Handler.Receive(c.bundle.peer.id, c.incarnation, m)
	c.busy.Store(false)
	m.Room.Return() // frees the message's window space, unless the handler has kept it to free it later
	return nil
}
