package load

import (
	"math"
	"slices"
	"sync"
)

// inFlight is the end time of a write that has not ended.
const inFlight = math.MaxUint64

// zeroes is a flag in the number of a write. It marks an UNMAP, after which the content is zeros.
const zeroes = 1 << 63

// version is one possible content of a unit, namely the data of the write with the number op.
//
// If the flag "sure" is set, the write took effect at some moment between the times in the fields "began" and
// "ended". Otherwise the write failed or its session ended, and it took effect either in that interval or never.
type version struct {
	op           uint64 // 0 means the content before any write of this run
	began, ended uint64 // on the model's clock; ended may be inFlight
	sure         bool   // acknowledged
}

// unit is an aligned part of the disk that is as large as the smallest write.
//
// Invariant: if the field versions is 0, the unit can only hold the data of the write op, and no operation on
// the unit is in flight. Otherwise model.lists[versions] holds the possible contents, and op is unused.
type unit struct {
	op       uint64
	versions uint32
}

// list is the state of a unit that has, or may soon have, several contents.
type list struct {
	versions []version
	users    int // number of reads and writes in progress on it
}

// crash records a moment at which the target may have crashed. The field "at" is that moment, and the field
// "synced" is the start of the last sync that had completed by then. A disk with a volatile cache may have lost the
// writes that were acknowledged between these two times.
type crash struct{ at, synced uint64 }

// model tracks, for each unit of the region under test, every content that a read may return. It allows any
// number of overlapping reads and writes, by treating each unit as a linearizable register. It is safe for
// concurrent use.
type model struct {
	volatile bool // the disk has a write-back cache, so only a sync makes data durable

	mu      sync.Mutex
	clock   uint64 // logical time, advanced when an operation starts or completes; 0 precedes everything
	lastOp  uint64
	units   []unit
	lists   []list // lists[0] is not used
	free    []uint32
	synced  uint64 // when the last completed sync began: everything before it is durable
	crashes []crash
}

func newModel(units int, volatile bool) *model {
	return &model{volatile: volatile, units: make([]unit, units), lists: make([]list, 1)}
}

func (m *model) tick() uint64 {
	m.clock++
	return m.clock
}

// list returns the list of unit i, which it creates if necessary. The pointer is valid until the
// next call.
func (m *model) list(i int) *list {
	u := &m.units[i]
	if u.versions == 0 {
		if n := len(m.free); n > 0 {
			u.versions, m.free = m.free[n-1], m.free[:n-1]
		} else {
			m.lists = append(m.lists, list{})
			u.versions = uint32(len(m.lists) - 1)
		}
		l := &m.lists[u.versions]
		l.versions = append(l.versions[:0], version{op: u.op, sure: true})
		u.op = 0
	}
	return &m.lists[u.versions]
}

// beginWrite records the start of a write to units [first, first+count) and returns its number. zero is set
// if it writes zeros.
func (m *model) beginWrite(first, count int, zero bool) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lastOp++
	op := m.lastOp
	if zero {
		op |= zeroes
	}
	now := m.tick()
	for i := first; i < first+count; i++ {
		l := m.list(i)
		l.users++
		l.versions = append(l.versions, version{op: op, began: now, ended: inFlight})
	}
	return op
}

// endWrite records that write op has completed. sure is set if its status was GOOD. Otherwise the write may
// or may not have taken effect, but cannot take effect later.
func (m *model) endWrite(first, count int, op uint64, sure bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.tick()
	for i := first; i < first+count; i++ {
		l := m.list(i)
		l.users--
		for k := range l.versions {
			if v := &l.versions[k]; v.op == op && v.ended == inFlight {
				v.ended, v.sure = now, sure
			}
		}
		m.prune(i)
	}
}

// beginRead records the start of a read of units [first, first+count) and returns its time.
func (m *model) beginRead(first, count int) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := first; i < first+count; i++ {
		m.list(i).users++
	}
	return m.tick()
}

// dropRead records that a read failed.
func (m *model) dropRead(first, count int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := first; i < first+count; i++ {
		m.list(i).users--
		m.prune(i)
	}
}

// endSync records the success of a SYNCHRONIZE CACHE that started at began.
func (m *model) endSync(began uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.synced = max(m.synced, began)
}

// pruneAll removes all versions that are no longer possible.
func (m *model) pruneAll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range m.units {
		m.prune(i)
	}
}

// now returns a new time, for endSync.
func (m *model) now() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.tick()
}

// connectionLost records that the target may have crashed at this moment.
func (m *model) connectionLost() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.volatile {
		m.crashes = append(m.crashes, crash{at: m.tick(), synced: m.synced})
	}
}

// certain reports whether v took effect and no crash can have undone it.
func (m *model) certain(v version) bool {
	if !v.sure {
		return false
	}
	for _, c := range m.crashes {
		if c.synced <= v.ended && v.ended < c.at {
			return false
		}
	}
	return true
}

// durable reports whether v took effect and no crash, past or future, can undo it.
func (m *model) durable(v version) bool {
	return m.certain(v) && (!m.volatile || v.ended < m.synced)
}

// floor returns the latest start time among the versions for which the function "ok" returns true. Versions that
// ended before that time have been overwritten.
func (l *list) floor(ok func(version) bool) uint64 {
	var floor uint64
	for _, v := range l.versions {
		if v.began > floor && ok(v) {
			floor = v.began
		}
	}
	return floor
}

// permitted returns a time that determines which versions in l a read may see. The parameter "began" is the start
// of that read. The read must not see a version that ended before the returned time. Such a version was overwritten
// by a later write, and that write completed before the read started.
func (m *model) permitted(l *list, began uint64) uint64 {
	return l.floor(func(w version) bool { return w.ended < began && m.certain(w) })
}

// observed records that a read found only the data of the write op in unit i. The parameter "began" is the start of
// that read. Any other write that completed before the read cannot have taken effect after op, or the read would
// have found its data. If op is durable, the data of those writes cannot reappear, so the method removes their
// versions.
func (m *model) observed(i int, op, began uint64) {
	l := m.list(i)
	k := slices.IndexFunc(l.versions, func(v version) bool { return v.op == op })
	if l.users > 1 || k < 0 || !m.durable(l.versions[k]) {
		return
	}
	l.versions = slices.DeleteFunc(l.versions, func(v version) bool { return v.op != op && v.ended < began })
}

// prune removes the versions of unit i that can no longer be read, and drops the list if only one remains. It
// does nothing while operations are in flight, because reads may still need the versions.
func (m *model) prune(i int) {
	u := &m.units[i]
	if u.versions == 0 {
		return
	}
	l := &m.lists[u.versions]
	if l.users > 0 {
		return
	}
	floor := l.floor(m.durable)
	l.versions = slices.DeleteFunc(l.versions, func(v version) bool { return v.ended < floor })
	if len(l.versions) == 1 {
		u.op = l.versions[0].op
		m.free = append(m.free, u.versions)
		u.versions = 0
	}
}
