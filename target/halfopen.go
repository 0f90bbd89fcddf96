package target

import (
	"container/list"
	"net"
	"net/netip"
	"sync"
)

// halfOpen limits the number of connections that have not logged in. At the limit, it finds the IP address
// with the most such connections and closes the oldest of them. A host that floods a portal therefore loses
// its own connections, and a normal login completes long before it becomes the oldest.
type halfOpen struct {
	mu      sync.Mutex
	limit   int
	count   int
	sources map[netip.Addr]*list.List // lists of net.Conn, oldest first
}

// ticket is a connection's entry in halfOpen.
type ticket struct {
	source  netip.Addr
	element *list.Element
}

// enter adds a connection, and closes another one if there are too many.
func (h *halfOpen) enter(c net.Conn) ticket {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.sources == nil {
		h.sources = map[netip.Addr]*list.List{}
	}
	if h.count >= h.limit {
		h.evict()
	}
	t := ticket{source: addressOf(c.RemoteAddr())}
	l := h.sources[t.source]
	if l == nil {
		l = list.New()
		h.sources[t.source] = l
	}
	t.element = l.PushBack(c)
	h.count++
	return t
}

// leave removes a connection, whether or not it was evicted.
func (h *halfOpen) leave(t ticket) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.remove(t)
}

// makeRoom closes one connection to free a file descriptor.
func (h *halfOpen) makeRoom() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.evict()
}

func (h *halfOpen) evict() {
	var worst ticket
	most := 0
	for source, l := range h.sources {
		if l.Len() > most {
			most, worst = l.Len(), ticket{source, l.Front()}
		}
	}
	if most == 0 {
		return
	}
	worst.element.Value.(net.Conn).Close()
	h.remove(worst)
}

// remove takes a connection off the list of its address. It is idempotent, because a list ignores an element
// that it no longer contains.
func (h *halfOpen) remove(t ticket) {
	l := h.sources[t.source]
	if l == nil {
		return
	}
	before := l.Len()
	l.Remove(t.element)
	h.count -= before - l.Len()
	if l.Len() == 0 {
		delete(h.sources, t.source)
	}
}

func (h *halfOpen) closeAll() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for h.count > 0 {
		h.evict()
	}
}

// addressOf returns the IP address of a peer, or the zero address if the connection is not TCP.
func addressOf(a net.Addr) netip.Addr { return addrPort(a).Addr().Unmap() }

func addrPort(a net.Addr) netip.AddrPort {
	if t, ok := a.(*net.TCPAddr); ok {
		return t.AddrPort()
	}
	return netip.AddrPort{}
}
