// Package blocklock admits conflicting writes in arrival order. A Table is a set of queues, and a request is
// granted when no earlier request in its queue conflicts with it.
//
//	shard 0   [chunk 128, 00ff] <- [chunk 128, 00f0] <- [chunk 0, ffff]
//	           granted              waits for the 1st    granted
//	shard 1   ...
//
// A request for blocks of one chunk enters one queue. A long request, for a range of chunks, enters all of
// them. A deadlock is impossible, for two reasons. First, no caller waits for another lock while it holds one. Second,
// long requests enter the queues one at a time, so they have the same order in every queue. Readers take no locks; they
// see committed data.
//
// Writes pass through two tables. The table at the head of a link decides their order. The table at the
// coordinator sends conflicting commands to the head in the order in which they arrived, even if the earlier
// command has to be retried.
//
// The package starts no goroutine and reads no clock.
package blocklock

import (
	"sync"
	"sync/atomic"

	"petal/placement"
)

// Table is a set of locks on blocks. The zero value is ready to use. It is safe
// for concurrent use.
type Table struct {
	shards [shards]shard
	long   sync.Mutex // held while a long request enters the queues
}

const shards = 128 // a power of two

type shard struct {
	mu          sync.Mutex
	first, last *Lock
	_           [40]byte
}

// Lock is a request for blocks, embedded in the caller's own type. The caller sets the exported
// fields; the others belong to the table. It may be reused after Release.
type Lock struct {
	Key  placement.Key
	Mask placement.Mask // blocks of the chunk

	// If Acquire returned false, Granted is called once, when the request is granted. It runs in the
	// goroutine that released the conflicting request, with no lock of the table held, and may call Release.
	Granted func()

	end        placement.Chunk // last chunk of a long request; otherwise Key.Chunk
	waiting    bool
	prev, next *Lock
	wake       *Lock // next request to grant after the shard is unlocked
}

func (t *Table) shard(k placement.Key) *shard {
	h := uint64(k.Chunk) + uint64(k.Family)*0x9e3779b97f4a7c15>>40
	return &t.shards[h%shards]
}

func (a *Lock) conflicts(b *Lock) bool {
	return a.Mask&b.Mask != 0 && a.Key.Chunk <= b.end && b.Key.Chunk <= a.end && a.Key.Family == b.Key.Family && a.Key.Node == b.Key.Node
}

// Acquire requests l's blocks. If it returns true, they are held; otherwise Granted is called later.
func (t *Table) Acquire(l *Lock) bool {
	l.end = l.Key.Chunk
	s := t.shard(l.Key)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.push(l)
}

// push queues l and reports whether it is granted.
func (s *shard) push(l *Lock) bool {
	l.waiting = s.blocked(l, nil)
	l.prev, l.next = s.last, nil
	if s.last == nil {
		s.first = l
	} else {
		s.last.next = l
	}
	s.last = l
	return !l.waiting
}

// blocked reports whether l conflicts with any request that is queued ahead of the request "end". A nil end
// means the whole queue.
func (s *shard) blocked(l, end *Lock) bool {
	for x := s.first; x != end; x = x.next {
		if x.conflicts(l) {
			return true
		}
	}
	return false
}

// Release releases l's blocks and grants the requests that were waiting for them. It may also be called to
// cancel a waiting request.
func (t *Table) Release(l *Lock) { t.shard(l.Key).release(l) }

func (s *shard) release(l *Lock) {
	s.mu.Lock()
	wake := s.remove(l)
	s.mu.Unlock()
	for wake != nil {
		x := wake
		wake, x.wake = x.wake, nil
		x.Granted()
	}
}

// remove dequeues l and returns the list of requests that can be granted as a result.
func (s *shard) remove(l *Lock) (wake *Lock) {
	after := l.next
	if l.prev == nil {
		s.first = l.next
	} else {
		l.prev.next = l.next
	}
	if l.next == nil {
		s.last = l.prev
	} else {
		l.next.prev = l.prev
	}
	l.prev, l.next = nil, nil
	var tail *Lock
	for x := after; x != nil; x = x.next {
		if !x.waiting || !x.conflicts(l) || s.blocked(x, x) {
			continue
		}
		x.waiting, x.wake = false, nil
		if tail == nil {
			wake = x
		} else {
			tail.wake = x
		}
		tail = x
	}
	return wake
}

// Long is a request for all blocks of many chunks.
type Long struct {
	part    [shards]Lock
	missing atomic.Int32
	granted func(*Long)
}

// AcquireLong requests the chunks from first.Chunk through last. It calls granted once when they are held,
// possibly before it returns, with the value to pass to ReleaseLong.
func (t *Table) AcquireLong(first placement.Key, last placement.Chunk, granted func(*Long)) {
	l := &Long{granted: granted}
	l.missing.Store(shards + 1)
	t.long.Lock()
	for i := range l.part {
		p := &l.part[i]
		p.Key, p.end, p.Mask = first, last, placement.Full
		p.Granted = l.got
		s := &t.shards[i]
		s.mu.Lock()
		held := s.push(p)
		s.mu.Unlock()
		if held {
			l.missing.Add(-1) // never reaches zero here, because the count starts one too high until l.got() below
		}
	}
	t.long.Unlock()
	l.got()
}

func (l *Long) got() {
	if l.missing.Add(-1) == 0 {
		l.granted(l)
	}
}

// ReleaseLong releases a long request.
func (t *Table) ReleaseLong(l *Long) {
	for i := range l.part {
		t.shards[i].release(&l.part[i])
	}
}
