package link

import "petal/placement"

// bucket tracks how far the records of one bucket have progressed, on this member and on the others. The
// records that are not committed yet form a linked list in Machine.pending.
//
// Invariant: committed <= have[self] <= last.
type bucket struct {
	last      placement.Stamp // last record accepted
	committed placement.Stamp // last record committed
	// have holds, for each member, the last record that is known to be durable there. If the member is out of
	// sync, all later records list it in Record.Excluded.
	have           [placement.MaxSlots]placement.Stamp
	first          int32           // first record of the list, as index in Machine.pending + 1
	tail           int32           // last record of the list
	firstUndurable int32           // first record of the list that is not durable here
	joinStamp      placement.Stamp // on the head, the joiner's last record; on the joiner, the sync point being stored
	// unmarked holds the members out of sync that were rejoining when some record of this bucket arrived.
	// Such a record does not list them in Record.Excluded, although they may lack it.
	unmarked  placement.Members
	following placement.Members // members out of sync that have a sync point, and therefore receive every later write (R9)
	held      bool              // head: writes are blocked until the sync point is sent
	sending   bool              // head: EffectSendSyncPoint is in progress
	unacked   bool              // head: the sync point was sent but is not acknowledged yet
	storing   bool              // not head: a sync point is being stored
	queued    bool              // the bucket is in Machine.committedQueue
}

// everWritten reports whether the bucket has any record, on this member or on the joiner.
func (b *bucket) everWritten() bool {
	return b.last != placement.Stamp{} || b.joinStamp != placement.Stamp{}
}

// pageBuckets is the number of buckets allocated at a time.
const pageBuckets = 8

type page [pageBuckets]bucket

// touch returns the bucket, allocating it if necessary.
func (m *Machine) touch(b placement.Bucket) *bucket {
	i := int(b) / pageBuckets
	for i >= len(m.pages) {
		m.pages = append(m.pages, nil)
	}
	if m.pages[i] == nil {
		m.pages[i] = new(page)
	}
	return &m.pages[i][int(b)%pageBuckets]
}

// look returns the bucket, or nil if it was never allocated.
func (m *Machine) look(b placement.Bucket) *bucket {
	if i := int(b) / pageBuckets; i < len(m.pages) && m.pages[i] != nil {
		return &m.pages[i][int(b)%pageBuckets]
	}
	return nil
}

// each calls f for all allocated buckets, in order.
func (m *Machine) each(f func(placement.Bucket, *bucket)) {
	for i, p := range m.pages {
		if p == nil {
			continue
		}
		for j := range p {
			f(placement.Bucket(i*pageBuckets+j), &p[j])
		}
	}
}

// pendingRecord is a record that is in flight or in doubt.
type pendingRecord struct {
	rec        Record
	next       int32 // index in Machine.pending + 1
	durable    bool  // durable on this member
	marking    bool  // EffectMark is in progress; the record must not be committed until it completes
	discarding bool  // EffectDiscard is in progress
	discarded  bool  // EffectDiscard has completed
}

// push appends a record to the bucket's list.
func (m *Machine) push(b *bucket, r Record) {
	i := m.free
	if i == 0 {
		m.pending = append(m.pending, pendingRecord{})
		i = int32(len(m.pending))
	} else {
		m.free = m.pending[i-1].next
	}
	m.pending[i-1] = pendingRecord{rec: r}
	if b.first == 0 {
		b.first = i
	} else {
		m.pending[b.tail-1].next = i
	}
	b.tail = i
	if b.firstUndurable == 0 {
		b.firstUndurable = i
	}
	b.last = r.Stamp
	m.used++
	m.undurable++
}

// shift removes and returns the first record of the list. The record must be durable unless it is being
// discarded.
func (m *Machine) shift(b *bucket) Record {
	i := b.first
	s := &m.pending[i-1]
	if b.firstUndurable == i {
		b.firstUndurable = s.next
	}
	b.first = s.next
	if b.first == 0 {
		b.tail = 0
	}
	r := s.rec
	*s = pendingRecord{next: m.free}
	m.free = i
	m.used--
	return r
}

// find returns the record with stamp s, or nil. It searches the list starting at index from.
func (m *Machine) find(from int32, s placement.Stamp) *pendingRecord {
	for i := from; i != 0; i = m.pending[i-1].next {
		if m.pending[i-1].rec.Stamp == s {
			return &m.pending[i-1]
		}
	}
	return nil
}

// markDurable notes that the record with stamp s is durable on this member. It reports whether have[self]
// advanced, which requires that all earlier records are durable too.
func (m *Machine) markDurable(b *bucket, s placement.Stamp) bool {
	sl := m.find(b.firstUndurable, s)
	if sl == nil || sl.durable {
		return false
	}
	sl.durable = true
	m.undurable--
	return m.advance(b)
}

// advance moves have[self] past consecutive durable records and reports whether it moved.
func (m *Machine) advance(b *bucket) bool {
	grew := false
	for b.firstUndurable != 0 && m.pending[b.firstUndurable-1].durable {
		s := &m.pending[b.firstUndurable-1]
		b.have[m.o.Self] = s.rec.Stamp
		grew = true
		b.firstUndurable = s.next
	}
	return grew
}

// eachPending calls f for each record of the bucket's list, in order.
func (m *Machine) eachPending(b *bucket, f func(*pendingRecord)) {
	for i := b.first; i != 0; {
		s := &m.pending[i-1]
		i = s.next
		f(s)
	}
}
