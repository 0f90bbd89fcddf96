package pmap

import "sync/atomic"

// lookups counts the map lookups in flight. It has two counters, so that AwaitLookups can wait for the earlier
// lookups while new ones keep starting. Scans are not counted, because they may take a long time.
type lookups struct {
	inFlight [2]atomic.Int64
	phase    atomic.Uint32          // the low bit selects the counter for new lookups
	onIdle   atomic.Pointer[func()] // called when the other counter reaches zero
}

func (x *lookups) begin() (at uint32) {
	at = x.phase.Load() & 1
	x.inFlight[at].Add(1)
	return at
}

func (x *lookups) end(at uint32) {
	if x.inFlight[at].Add(-1) == 0 && at != x.phase.Load()&1 {
		x.ended()
	}
}

func (x *lookups) ended() {
	if f := x.onIdle.Swap(nil); f != nil {
		(*f)()
	}
}

// AwaitLookups calls f when all lookups in flight have completed. It may or may not wait for a lookup that begins
// during the call. AwaitLookups must not be called again before f has been called.
func (m *Map) AwaitLookups(f func()) {
	x := &m.lookups
	x.onIdle.Store(&f)
	if before := (x.phase.Add(1) - 1) & 1; x.inFlight[before].Load() == 0 {
		x.ended()
	}
}
