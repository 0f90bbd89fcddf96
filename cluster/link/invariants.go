package link

import (
	"fmt"

	"petal/placement"
)

// check panics if an invariant is violated between events. It does nothing if a Fault is set.
func (m *Machine) check() {
	m.checks++
	if m.o.Fault != 0 || len(m.pages) > 16 && m.checks%256 != 0 {
		return // a large link is checked only occasionally
	}
	assert := func(ok bool, format string, a ...any) {
		if !ok {
			panic(fmt.Sprintf("link: member %d, %s, ver %d: %s", m.o.Self, m.state, m.cfg.Ver, fmt.Sprintf(format, a...)))
		}
	}
	assert(m.state != Open && m.state != Opening || m.inSync(), "out of sync")
	assert(m.state != Leaving && m.state != Out || !m.inSync(), "in sync")
	assert(!m.join.active || (m.state == Open || m.state == Closed) && m.Head() && !m.cfg.InSync.Has(m.join.member), "invalid join of member %d", m.join.member)
	var n counts
	m.each(func(b placement.Bucket, k *bucket) { m.checkBucket(b, k, &n, assert) })
	assert(n == counts{m.used, m.undurable, m.marking, m.discarding, m.storing, m.join.pipeline}, "counted %+v", n)
	if m.state == Opening && m.open.planned {
		assert(m.lagging() == m.open.behind, "%d copies of buckets are behind, but the counter is %d", m.lagging(), m.open.behind)
	}
}

// counts are the sums that the Machine keeps over its buckets.
type counts struct{ used, undurable, marking, discarding, storing, pipeline int }

func (m *Machine) checkBucket(b placement.Bucket, k *bucket, n *counts, assert func(bool, string, ...any)) {
	self := k.have[m.o.Self]
	assert(!self.Before(k.committed) && !k.last.Before(self), "bucket %d: committed %s, durable %s, last %s", b, k.committed, self, k.last)
	assert(k.following == 0 || m.state == Out || m.join.active, "bucket %d: sync point for %#x", b, k.following)
	assert(!k.held || m.join.active, "bucket %d: held", b)
	assert(!k.sending || k.held && k.first == 0, "bucket %d: sync point is being sent with records in flight", b)
	prev, durable, tail := k.committed, true, int32(0)
	for i := k.first; i != 0; i = m.pending[i-1].next {
		s := &m.pending[i-1]
		assert(prev.Before(s.rec.Stamp), "bucket %d: %s after %s", b, s.rec.Stamp, prev)
		assert(s.rec.Bucket == b, "bucket %d: record of %d", b, s.rec.Bucket)
		if !s.durable {
			n.undurable++
		}
		if durable && !s.durable {
			assert(k.firstUndurable == i, "bucket %d: firstUndurable is wrong", b)
			durable = false
		}
		if s.marking {
			n.marking++
		}
		if s.discarding {
			n.discarding++
		}
		n.used++
		prev, tail = s.rec.Stamp, i
	}
	assert(k.tail == tail && (!durable || k.firstUndurable == 0), "bucket %d: inconsistent record list", b)
	if k.storing {
		n.storing++
	}
	if k.held || k.unacked {
		n.pipeline++
	}
}

// lagging computes the correct value of opening.behind.
func (m *Machine) lagging() (n int) {
	m.each(func(_ placement.Bucket, b *bucket) {
		to := m.unionStamp(b)
		for k := m.cfg.InSync; k != 0; k = k.Without(k.First()) {
			if b.have[k.First()].Before(to) {
				n++
			}
		}
	})
	return n
}
