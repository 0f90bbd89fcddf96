package peer

import (
	"bytes"
	"net"
	"testing"

	"petal/cluster/slab"
)

// calls records each write separately.
type calls struct {
	net.Conn
	data  []byte
	count int
}

func (c *calls) Write(b []byte) (int, error) {
	c.data, c.count = append(c.data, b...), c.count+1
	return len(b), nil
}

// TestRecordsLeaveTogether checks that with TLS, headers and data reach the socket together and in order, and
// that no write is much larger than gatherMax.
func TestRecordsLeaveTogether(t *testing.T) {
	f := &fleet{pool: slab.New(16 << 20)}
	for _, tc := range []struct {
		sizes []int
		calls int
	}{
		{[]int{64 << 10}, 1},
		{[]int{512, 4096, recordMax, 4096, 40 << 10, 512}, 1},
		{[]int{64 << 10, 64 << 10, 64 << 10, 64 << 10, 64 << 10}, 2},
	} {
		socket := new(calls)
		g := &gather{Conn: socket, held: true}
		w := writer{c: &conn{net: g, gather: g, queue: newQueue(1 << 30), counters: new(counters)}}
		var want []byte
		for i, n := range tc.sizes {
			m := f.writeOf(uint64(i+1), byte(i), n)
			want = append(m.Append(want), m.Data[0].Bytes()...)
			w.c.queue.push(m)
		}
		n, say, _ := w.c.queue.take(&w.current, 0, 0)
		if err := w.send(n, say); err != nil {
			t.Fatal(err)
		}
		if counted := w.c.counters.sentBytes.Load(); !bytes.Equal(socket.data, want) || socket.count != tc.calls || int(counted) != len(want) {
			t.Errorf("%v: %d bytes in %d calls, %d counted; want %d in %d", tc.sizes, len(socket.data), socket.count, counted, len(want), tc.calls)
		}
	}
}
