package session

import "sync/atomic"

// Shared is a memory budget for the commands of many sessions. Each session may always run one command, even
// if the budget is exhausted.
//
// A session takes its share in units of sharedUnit, so that small commands seldom touch the shared counter.
// The zero Shared has no limit.
type Shared struct {
	limit int64
	taken atomic.Int64 // bytes
}

// NewShared returns a Shared with a limit in bytes.
func NewShared(limit int) *Shared { return &Shared{limit: int64(limit)} }

const sharedUnit = 1 << 20

// share is one session's share of a Shared, which may be nil. It is guarded by the session lock.
type share struct {
	of    *Shared
	bytes int // taken from the Shared
}

// room reports whether the session may borrow n bytes in total.
func (p *share) room(n int) bool {
	return p.of == nil || n <= p.bytes || p.of.limit == 0 ||
		p.of.taken.Load()+int64(units(n)-p.bytes) <= p.of.limit
}

// set adjusts the share when the session has borrowed n bytes in total. To touch the shared counter less often, set
// lets the share exceed what the session needs by up to four units. The surplus is given back when the session has
// returned all its memory.
func (p *share) set(n int) {
	want := units(n)
	if p.of == nil || want == p.bytes || want < p.bytes && n > 0 && p.bytes-want <= 4*sharedUnit {
		return
	}
	p.of.taken.Add(int64(want - p.bytes))
	p.bytes = want
}

func units(n int) int { return (n + sharedUnit - 1) / sharedUnit * sharedUnit }
