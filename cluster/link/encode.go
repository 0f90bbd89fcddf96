package link

import (
	"encoding/binary"
	"time"

	"petal/placement"
)

// AppendState appends a canonical encoding of the Machine's state to b, for package explore. Two Machines
// that will behave identically have the same encoding. The encoding omits the times at which other members
// last made progress. Two Machines with the same encoding may therefore complain about a silent member at
// different times.
func (m *Machine) AppendState(b []byte) []byte {
	u := func(vs ...uint64) {
		for _, v := range vs {
			b = binary.AppendUvarint(b, v)
		}
	}
	stamp := func(s placement.Stamp) { u(s.Ver, s.Seq) }
	u(uint64(m.state), m.cfg.Ver, uint64(m.cfg.InSync), uint64(m.cfg.Head), uint64(m.cfg.Slots), uint64(m.cfg.Blank))
	u(uint64(m.cause), uint64(m.up), uint64(m.knownAbsent), uint64(m.lastInSync), m.recordedVer, m.session, uint64(m.dropping))
	u(bit(m.failed) | bit(m.syncPointsDone)<<1)
	u(uint64(m.grant.until), m.grant.applied, bit(m.grant.live), uint64(m.grant.next.until), m.grant.next.index)
	u(uint64(m.open.summaries), bit(m.open.planned), uint64(m.open.behind), bit(m.open.opened))
	u(bit(m.join.active), bit(m.join.proposed), bit(m.join.complete), uint64(m.join.member), m.join.session, uint64(m.join.next), uint64(m.join.pipeline))
	for i := range m.wait {
		u(uint64(m.wait[i].records))
	}
	u(uint64(len(m.committedQueue)))
	for _, n := range m.committedQueue {
		u(uint64(n))
	}
	m.each(func(n placement.Bucket, k *bucket) {
		if *k == (bucket{}) {
			return
		}
		u(uint64(n) + 1)
		stamp(k.last)
		stamp(k.committed)
		for _, h := range k.have {
			stamp(h)
		}
		stamp(k.joinStamp)
		u(uint64(k.unmarked), uint64(k.following), bit(k.held)|bit(k.sending)<<1|bit(k.unacked)<<2|bit(k.storing)<<3|bit(k.queued)<<4)
		m.eachPending(k, func(s *pendingRecord) {
			u(1 + bit(s.durable)<<1 + bit(s.marking)<<2 + bit(s.discarding)<<3 + bit(s.discarded)<<4)
			stamp(s.rec.Stamp)
			u(uint64(s.rec.Excluded), s.rec.Ref)
		})
		u(0)
	})
	u(0)
	return b
}

// LoadState restores the state that AppendState encoded and returns the rest of b. The Machine must have been
// created with the same Options. LoadState panics on invalid input.
func (m *Machine) LoadState(b []byte) []byte {
	u := func() uint64 {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			panic("link: invalid encoding of a machine's state")
		}
		b = b[n:]
		return v
	}
	set := func() bool { return u() != 0 }
	stamp := func() placement.Stamp { v := u(); return placement.Stamp{Ver: v, Seq: u()} }
	m.reset()
	m.state = State(u())
	m.cfg = placement.Config{Ver: u(), InSync: placement.Members(u()), Head: placement.Member(u()),
		Slots: placement.Members(u()), Blank: placement.Members(u())}
	m.all = m.slotsOf(m.cfg)
	m.cause, m.up, m.knownAbsent, m.lastInSync = Cause(u()), placement.Members(u()), placement.Members(u()), placement.Members(u())
	m.recordedVer, m.session, m.dropping = u(), u(), int(u())
	f := u()
	m.failed, m.syncPointsDone = f&1 != 0, f&2 != 0
	m.grant.until, m.grant.applied, m.grant.live = time.Duration(u()), u(), set()
	m.grant.next.until, m.grant.next.index = time.Duration(u()), u()
	m.open = opening{summaries: placement.Members(u()), planned: set(), behind: int(u()), opened: set()}
	m.join = joining{active: set(), proposed: set(), complete: set(), member: placement.Member(u()), session: u(), next: int(u()), pipeline: int(u())}
	for i := range m.wait {
		m.wait[i].records = int(u())
	}
	for n := u(); n > 0; n-- {
		m.committedQueue = append(m.committedQueue, placement.Bucket(u()))
	}
	for n := u(); n != 0; n = u() {
		m.loadBucket(placement.Bucket(n-1), u, stamp)
	}
	return b
}

func (m *Machine) loadBucket(n placement.Bucket, u func() uint64, stamp func() placement.Stamp) {
	k := m.touch(n)
	last := stamp()
	k.committed = stamp()
	for i := range k.have {
		k.have[i] = stamp()
	}
	k.joinStamp = stamp()
	k.unmarked, k.following = placement.Members(u()), placement.Members(u())
	f := u()
	k.held, k.sending, k.unacked, k.storing, k.queued = f&1 != 0, f&2 != 0, f&4 != 0, f&8 != 0, f&16 != 0
	if k.storing {
		m.storing++
	}
	for f := u(); f != 0; f = u() {
		m.push(k, Record{Bucket: n, Stamp: stamp(), Excluded: placement.Members(u()), Ref: u()})
		s := &m.pending[k.tail-1]
		s.durable, s.marking, s.discarding, s.discarded = f&2 != 0, f&4 != 0, f&8 != 0, f&16 != 0
		if s.durable {
			m.undurable--
		}
		if s.marking {
			m.marking++
		}
		if s.discarding {
			m.discarding++
		}
	}
	for k.firstUndurable != 0 && m.pending[k.firstUndurable-1].durable {
		k.firstUndurable = m.pending[k.firstUndurable-1].next
	}
	k.last = last
}

// reset returns m to its initial state but keeps its allocated memory.
func (m *Machine) reset() {
	o, all := m.o, m.all
	pages, slots, notes, entries, out := m.pages, m.pending[:0], m.committedQueue[:0], m.entries[:0], m.out[:0]
	for _, p := range pages {
		if p != nil {
			*p = page{}
		}
	}
	*m = Machine{o: o, all: all, pages: pages, pending: slots, committedQueue: notes, entries: entries, out: out}
}

func bit(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}
