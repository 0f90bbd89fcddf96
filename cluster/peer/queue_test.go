package peer

import (
	"testing"

	"petal/cluster/cache"
	"petal/cluster/slab"
	"petal/cluster/wire"
)

func small(n uint64) *wire.Message { return &wire.Message{Kind: wire.Ack, Index: n} }

// TestQueueKeepsCredit checks that the writer never exceeds its credit, and that control messages need none.
func TestQueueKeepsCredit(t *testing.T) {
	size := int64(len(small(0).Append(nil)))
	q := newQueue(3*size + 1)
	for i := range 5 {
		if got := q.push(small(uint64(i))); got != queued {
			t.Fatal(got)
		}
	}
	var p sendBatch
	n, _, ok := q.take(&p, 0, 0)
	if !ok || n != 3 {
		t.Fatalf("%d taken, credit is for 3", n)
	}
	b := p.done(n)
	q.setControl(func(c *control) { c.ping = true })
	n2, say, ok := q.take(&p, b, n)
	if !ok || n2 != 0 || !say.ping {
		t.Fatalf("%d taken without credit, %+v", n2, say)
	}
	if q.allow(3 * size) {
		t.Error("credit may go back")
	}
	q.allow(5 * size)
	if n, _, _ = q.take(&p, 0, 0); n != 2 {
		t.Fatalf("%d taken, credit is for 2 more", n)
	}
	b = p.done(n)
	q.setControl(func(c *control) { c.pong = true })
	q.take(&p, b, n)
	if bytes, messages := q.depth(); bytes != 0 || messages != 0 {
		t.Errorf("%d bytes, %d messages are left", bytes, messages)
	}
}

// TestQueueIsBounded checks the limits on messages and bytes, and that all memory is released.
func TestQueueIsBounded(t *testing.T) {
	q := newQueue(1 << 40)
	n := 0
	for q.push(small(0)) == queued {
		n++
	}
	if n < queueMessagesMax || n > queueMessagesMax+1 {
		t.Errorf("%d messages fit, not %d", n, queueMessagesMax)
	}
	q.close()
	if got := q.push(small(0)); got != closed {
		t.Errorf("push to a closed queue: %v", got)
	}

	pool := slab.New(128 << 20)
	buf := pool.Get(slab.Large)
	m := &wire.Message{Kind: wire.Write, To: slab.Large, Data: cache.Refs{{Buf: buf, Len: slab.Large}}}
	q = newQueue(1 << 40)
	for n = 0; q.push(m) == queued; n++ {
	}
	if bytes, _ := q.depth(); bytes < queueBytesMax || bytes > queueBytesMax+2*slab.Large {
		t.Errorf("%d bytes fit, not %d", bytes, queueBytesMax)
	}
	var p sendBatch
	taken, _, _ := q.take(&p, 0, 0)
	if taken*slab.Large > writeBytesMax {
		t.Errorf("%d messages of 64 KiB in one write", taken)
	}
	p.done(1)
	p.done(len(p.rest()))
	q.push(m)
	q.close()
	buf.Release()
	if err := pool.Close(); err != nil {
		t.Error(err)
	}
}

// TestQueueWakesItsWriter checks that a message, credit, a control message and close each wake the writer.
func TestQueueWakesItsWriter(t *testing.T) {
	size := int64(len(small(0).Append(nil)))
	q := newQueue(0)
	type taken struct {
		n  int
		c  control
		ok bool
	}
	got := make(chan taken)
	go func() {
		var p sendBatch
		for {
			n, c, ok := q.take(&p, 0, 0)
			p.done(n)
			got <- taken{n, c, ok}
			if !ok {
				return
			}
		}
	}()
	q.push(small(1))
	q.setControl(func(c *control) { c.ping = true })
	if x := <-got; x.n != 0 || !x.c.ping {
		t.Errorf("%+v", x)
	}
	q.allow(size)
	if x := <-got; x.n != 1 {
		t.Errorf("%+v", x)
	}
	q.allow(2 * size)
	q.push(small(2))
	if x := <-got; x.n != 1 {
		t.Errorf("%+v", x)
	}
	q.close()
	if x := <-got; x.ok {
		t.Errorf("%+v", x)
	}
}

// TestQueueHoldsARebuild checks that the copies and the long runs of shards between two nodes fit in a queue together.
func TestQueueHoldsARebuild(t *testing.T) {
	buf := slab.New(1 << 20).Get(slab.Large)
	defer buf.Release()
	m := &wire.Message{Kind: wire.Fetched, Mask: 0xffff, Data: cache.Refs{{Buf: buf, Len: slab.Large}}}
	q := newQueue(0)
	defer q.close()
	for n := range (32 + 43) << 20 / slab.Large {
		if q.push(m) != queued {
			t.Fatalf("only %d chunks fit", n)
		}
	}
}
