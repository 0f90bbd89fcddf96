package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/meta/change"
	"petal/cluster/slab"
	"petal/cluster/waits"
	"petal/cluster/wire"
	"petal/placement"
)

// meter counts the reads in flight on this node's drives. Coordinators combine this count with their own
// latency measurements to choose a copy to read (docs/internals/protocol.md, Coordinators).
type meter struct {
	queue        atomic.Int32
	spaceChecked atomic.Int64 // time of the latest free space measurement
}

func (m *meter) begin() { m.queue.Add(1) }
func (m *meter) end()   { m.queue.Add(-1) }

func (m *meter) fill(l *wire.Load) { l.Queue = uint32(max(0, m.queue.Load())) }

// fillLoad is like meter.fill, but also reports the hold and the free space of the member's brick. For a full
// brick it reports the space that is reserved for merges. That amount is less than lowSpaceBytes, so the head still
// refuses other writes that need space.
func (l *linkMember) fillLoad(x *wire.Load) {
	l.s.meter.fill(x)
	x.Avail, x.Held = max(l.store.avail.Load(), l.store.mergeRoom.Load()), uint32(l.store.Hold().Microseconds())
}

// paces reports whether a nearly full journal slows down the writer of a record by delaying its reply (brick.Brick.Hold).
// Whole chunks are not delayed, because their data normally bypasses the journal.
func (s *Server) paces(r *brick.Record) bool {
	return r.Kind == brick.Write && r.Mask != placement.Full && change.HeldReplies.In(s.view.Load().release)
}

// takeHold gives the reply the longest delay that a member in sync asks for. It counts as time at that member's brick. The mutex is held.
func (t *task) takeHold() {
	l := t.l
	slowest := l.self
	l.holds[slowest] = uint32(l.store.Hold().Microseconds())
	for m := l.m.Config().InSync; m != 0; m = m.Without(m.First()) {
		if l.holds[m.First()] > l.holds[slowest] {
			slowest = m.First()
		}
	}
	if t.hold = l.holds[slowest]; t.hold == 0 {
		return
	}
	if bricks := t.s.State().LinkBricks(l.id); int(slowest) < len(bricks) {
		t.trace.KeepLonger(waits.Trace{At: bricks[slowest], Drive: time.Duration(t.hold) * time.Microsecond})
	}
}

// lazyMeter limits the memory of lazy writes, which are acknowledged before they are durable.
type lazyMeter struct {
	max   int64
	bytes atomic.Int64
	n     atomic.Int64
	lost  atomic.Pointer[error] // first error that kept a lazy write from becoming durable
}

// take reserves memory for a lazy write. It returns false if the limit is reached. The write is then handled
// as an ordinary write, whose sync also makes the earlier lazy writes durable and so frees their memory.
func (m *lazyMeter) take(b *slab.Buf) bool {
	w := weight(b)
	if m.bytes.Add(w) > m.max {
		m.bytes.Add(-w)
		return false
	}
	m.n.Add(1)
	return true
}

func (m *lazyMeter) give(b *slab.Buf) {
	m.n.Add(-1)
	m.bytes.Add(-weight(b))
}

func weight(b *slab.Buf) int64 {
	if b == nil {
		return placement.BlockSize
	}
	return int64(b.Size())
}

// tombstones holds the operations that were canceled before they arrived (R12). A tombstone expires when no
// message sent before the cancellation can still arrive.
type tombstones struct {
	n   atomic.Int32
	mu  sync.Mutex
	ids map[placement.OpID]time.Duration // expiry times
	old []placement.OpID                 // oldest first
}

func (x *tombstones) add(id placement.OpID, now, keep time.Duration) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.ids == nil {
		x.ids = map[placement.OpID]time.Duration{}
	}
	for len(x.old) > 0 && x.ids[x.old[0]] < now {
		delete(x.ids, x.old[0])
		x.old = x.old[1:]
	}
	if _, ok := x.ids[id]; !ok {
		x.old = append(x.old, id)
	}
	x.ids[id] = now + keep
	x.n.Store(int32(len(x.ids)))
}

func (x *tombstones) has(id placement.OpID) bool {
	if x.n.Load() == 0 {
		return false
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	_, ok := x.ids[id]
	return ok
}

// lowSpaceBytes is the free space below which the head sends a member no writes that need new space. It is
// normally more than the data in flight to one member. A member that has no room for a record leaves the link
// (leaveForSpace).
const lowSpaceBytes = 64 << 20

// lowMergeBytes replaces lowSpaceBytes for the records of a merge. It is twice the amount of data that a
// merge has in flight.
const lowMergeBytes = 2 << 20

// Shared returns how many bytes of a brick replicated writes can use, given the brick's total size.
func Shared(total uint64) uint64 { return max(total, lowSpaceBytes) - lowSpaceBytes }

// rejoinSpaceBytes is the space that a member needs to rejoin after it has left for lack of space.
const rejoinSpaceBytes = 2 * lowSpaceBytes

// meterSpace measures the free space of all bricks. Heads normally learn a member's free space from its
// acknowledgements, but a head that believes space is low sends no records, and so gets no acknowledgements.
// Members therefore send separate reports while their space is low, and for some time afterwards. Every
// link's tick calls meterSpace, which runs at most once per spaceCheckEvery.
func (s *Server) meterSpace() {
	now, m := s.now(), &s.meter
	if last := m.spaceChecked.Load(); now-time.Duration(last) < spaceCheckEvery && last != 0 || !m.spaceChecked.CompareAndSwap(last, int64(now)) {
		return
	}
	for _, st := range s.bricks() {
		if !st.meterSpace(now) {
			continue
		}
		for _, l := range s.allMembers() {
			if l.store == st {
				l.lock()
				l.sendSpace()
				l.unlockAndRun()
			}
		}
	}
}

// meterSpace measures the brick's free space and reports whether it should be sent to the heads.
func (st *store) meterSpace(now time.Duration) bool {
	_, avail, _ := st.Space()
	st.avail.Store(avail)
	if avail < lowSpaceBytes {
		st.mergeRoom.Store(st.MergeRoom())
		st.lowSpaceAt.Store(int64(now) + 1)
	}
	lowAt := time.Duration(st.lowSpaceAt.Load())
	if lowAt == 0 || now-lowAt > sendSpaceFor || now-time.Duration(st.spaceSentAt.Load()) < st.s.c.Times.Current().Renewal {
		return false
	}
	st.spaceSentAt.Store(int64(now))
	return true
}

// spaceCheckEvery is the interval between measurements of free space. Hosts can write only a fraction of
// lowSpaceBytes in that time.
const spaceCheckEvery = 10 * time.Millisecond

// sendSpaceFor is how long members keep reporting their free space after it has recovered. It is long enough
// for a broken connection to be reestablished.
const sendSpaceFor = 10 * time.Second

// sendSpace reports the brick's free space to the head, in an Ack that acknowledges no record. The mutex is
// held.
func (l *linkMember) sendSpace() {
	c := l.m.Config()
	if l.closed || c.Head == l.self || !c.InSync.Has(l.self) || !l.peers.Has(c.Head) {
		return
	}
	m := l.message(&link.Msg{Kind: link.MsgAck, Ver: l.ver})
	l.fillLoad(&m.Load)
	l.sendTo(c.Head, m)
}

// hasSpace reports whether all blocks of a write are already allocated. Such a write needs no new space here
// or on the other members, which have the same blocks. hasSpace may have to read the brick's map.
func (t *task) hasSpace() bool {
	var has brick.Sums
	return t.l.store.Sums(t.rec.Key, &has) == nil && t.rec.Mask&^(has.Valid|has.Missing) == 0
}

// peersLowOnSpace reports whether another member in sync is nearly out of space. This node's brick needs no check
// here, because Append fails if that brick is full. The threshold is lower for a merge, because a merge frees as
// much space as it allocates.
func (l *linkMember) peersLowOnSpace(merge bool) bool {
	least := uint64(lowSpaceBytes)
	if merge {
		least = lowMergeBytes
	}
	for m := l.m.Config().InSync.Without(l.self); m != 0; m = m.Without(m.First()) {
		if a := l.avail[m.First()]; a.known && a.bytes < least {
			return true
		}
	}
	return false
}
