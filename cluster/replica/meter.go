package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/slab"
	"petal/cluster/wire"
	"petal/placement"
)

// meter counts how busy this node's drives are with reads, for the coordinators that choose where
// to read (docs/internals/protocol.md, Coordinators). They measure themselves how long a read takes.
type meter struct {
	queue        atomic.Int32
	spaceChecked atomic.Int64 // time of the latest free space measurement
}

func (m *meter) begin() { m.queue.Add(1) }
func (m *meter) end()   { m.queue.Add(-1) }

func (m *meter) fill(l *wire.Load) { l.Queue = uint32(max(0, m.queue.Load())) }

// fillLoad is fill for a member of the link. It also says how much space is left. On a brick that is
// full this is the room for merges, which is less than lowSpaceBytes.
func (l *linkMember) fillLoad(x *wire.Load) {
	l.s.meter.fill(x)
	x.Avail = max(l.store.avail.Load(), l.store.mergeRoom.Load())
}

// lazyMeter bounds the memory of writes that are acknowledged before they are durable.
type lazyMeter struct {
	max   int64
	bytes atomic.Int64
	n     atomic.Int64
	lost  atomic.Pointer[error] // why one of them will never be durable
}

// take reserves memory for a lazy write. If none is left, it returns false: then the write is
// acknowledged when it is durable, and its sync makes the lazy ones durable, too.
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

// tombstones are operations that were cancelled before they arrived (R12). A tombstone is removed
// when no message that was sent before the cancellation can arrive any more.
type tombstones struct {
	n   atomic.Int32
	mu  sync.Mutex
	ids map[placement.OpID]time.Duration // until
	old []placement.OpID                 // in order of time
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

// lowSpaceBytes is the free space below which a member gets no allocating writes. It exceeds what the other
// members can have in flight to it, so a member never runs out of space in the middle of a record.
const lowSpaceBytes = 64 << 20

// lowMergeBytes is the same for the records of a merge, which has half as much in flight.
const lowMergeBytes = 2 << 20

// Shared returns the part of a brick's size, in bytes, that writes with a copy on another brick can
// use.
func Shared(total uint64) uint64 { return max(total, lowSpaceBytes) - lowSpaceBytes }

// rejoinSpaceBytes is the space that a member needs to rejoin after it has left for lack of space.
const rejoinSpaceBytes = 2 * lowSpaceBytes

// meterSpace measures free space. Heads normally learn it from acknowledgements, but a head that believes
// space is low sends no records to acknowledge. So members report it unasked while it is low, and for a while
// afterwards. Every link's tick calls meterSpace, which acts once per spaceCheckEvery.
func (s *Server) meterSpace() {
	now, m := s.now(), &s.meter
	if last := m.spaceChecked.Load(); now-time.Duration(last) < spaceCheckEvery && last != 0 || !m.spaceChecked.CompareAndSwap(last, int64(now)) {
		return
	}
	s.reportSlow(now)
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

// meterSpace measures how much space is left on the brick, and reports whether the heads have to be
// told.
func (st *store) meterSpace(now time.Duration) bool {
	_, avail, _ := st.Space()
	st.avail.Store(avail)
	if avail < lowSpaceBytes {
		st.mergeRoom.Store(st.MergeRoom())
		st.lowSpaceAt.Store(int64(now) + 1)
	}
	tight := time.Duration(st.lowSpaceAt.Load())
	if tight == 0 || now-tight > sendSpaceFor || now-time.Duration(st.spaceSentAt.Load()) < st.s.c.Times.Renewal {
		return false
	}
	st.spaceSentAt.Store(int64(now))
	return true
}

// spaceCheckEvery is the time between two measurements of the space. Hosts write only a fraction of
// lowSpaceBytes in that time.
const spaceCheckEvery = 10 * time.Millisecond

// sendSpaceFor is how long members continue telling heads that there is space again. It is long enough
// for a connection to come back.
const sendSpaceFor = 10 * time.Second

// sendSpace tells the head of the link how much space is left here, by an Ack that acknowledges
// nothing. The mutex is held.
func (l *linkMember) sendSpace() {
	c := l.m.Config()
	if l.closed || c.Head == l.self || !c.InSync.Has(l.self) || !l.peers.Has(c.Head) {
		return
	}
	m := l.message(&link.Msg{Kind: link.MsgAck, Ver: l.ver})
	l.fillLoad(&m.Load)
	l.sendTo(c.Head, m)
}

// hasSpace reports whether all the blocks of a write have space already, so that the write needs
// none here or on the other members, whose copies are alike. It may have to read the map.
func (t *task) hasSpace() bool {
	var has brick.Sums
	return t.l.store.Sums(t.rec.Key, &has) == nil && t.rec.Mask&^(has.Valid|has.Missing) == 0
}

// peerLowOnSpace reports whether another member in sync is nearly out of space. This node's brick
// refuses a record itself. A merge needs less, because it frees what it takes.
func (l *linkMember) peerLowOnSpace(merge bool) bool {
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
