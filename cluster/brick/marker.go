package brick

import (
	"sync/atomic"
	"time"

	"petal/journal"
)

// MarkerTick is the interval between the calls of StepMarker. A brick that becomes idle appends a marker after one to
// two ticks. A shorter interval would put the marker's sync in the way of the next write of a busy host.
const MarkerTick = 20 * time.Millisecond

// marker decides when to journal a marker, which is a record without an effect. Every record proves to recovery that
// the writes which were complete at its creation are durable. The last write has no such proof until a marker follows
// it. If its data became corrupt, recovery would mistake it for a torn write, and hosts would read the previous data.
type marker struct {
	kick   chan struct{}
	lsn    atomic.Uint64 // the last durable record that needs no destage and proves all earlier records
	idleAt journal.LSN   // the last record at the previous step if it was complete then, and otherwise 0
}

// wake makes run check whether a marker is needed. It does not block.
func (m *marker) wake() {
	select {
	case m.kick <- struct{}{}:
	default:
	}
}

// run calls StepMarker while the last record lacks a proof. It has a separate goroutine, because the destager can be
// busy for seconds.
func (m *marker) run(b *Brick) {
	for {
		var tick <-chan time.Time
		kick := m.kick
		if b.Failed() == nil && !b.MarkerWritten() {
			b.StepMarker()
			tick, kick = time.After(MarkerTick), nil
		}
		select {
		case <-b.stop:
			return
		case <-tick:
		case <-kick:
		}
	}
}

// StepMarker appends a marker if the last record lacks a proof, and the journal has been idle since the previous call.
// Only the owner of a Manual brick may call it.
func (b *Brick) StepMarker() {
	m := &b.marker
	last := b.journal.Next() - 1
	switch {
	case b.order.settled.Load() < uint64(last) || b.MarkerWritten():
		m.idleAt = 0
	case m.idleAt != last:
		m.idleAt = last
	default:
		b.appendOwn(header{Type: typeMarker}, func(error) {})
	}
}

// MarkerWritten reports whether the journal proves that all its records are durable.
func (b *Brick) MarkerWritten() bool { return uint64(b.journal.Next()-1) <= b.marker.lsn.Load() }
