package peer

import (
	"net"
	"sync"
)

// gather buffers the output of TLS. TLS writes each 16 KiB record separately, and a system call costs more
// than a copy.
type gather struct {
	net.Conn

	mu   sync.Mutex // TLS may also write during a read: alerts, new keys
	held bool
	buf  []byte
}

// hold buffers all writes until flush is called.
func (g *gather) hold() {
	g.mu.Lock()
	g.held = true
	g.mu.Unlock()
}

func (g *gather) flush() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.held = false
	_, err := g.Conn.Write(g.buf)
	if g.buf = g.buf[:0]; cap(g.buf) > keepBytes {
		g.buf = nil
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
