package replica

import (
	"slices"
	"time"

	"petal/cluster/link"
	"petal/cluster/wire"
)

// Status returns the state of each link on this node, sorted by LinkID.
func (s *Server) Status() []LinkStatus {
	var out []LinkStatus
	for _, l := range s.allMembers() {
		out = append(out, l.status())
	}
	return out
}

func (l *linkMember) status() LinkStatus {
	l.lock()
	defer l.unlockAndRun()
	now := l.s.now()
	l.backfill.rate.roll(now)
	st := LinkStatus{
		Link: l.id, Members: slices.Clone(l.linkView.nodes), Self: l.self, Config: l.m.Config(), Filling: l.filling,
		Serving: l.mayServe(now, false) == wire.OK, State: l.m.State().String(), InFlight: l.used,
		Missing: uint64(max(0, l.store.MissingCount(l.id))), Copied: l.backfill.copied, Rate: l.backfill.rate.last,
		Joining: -1, Since: l.verSince, Full: l.full || l.backfill.full,
	}
	if l.m.Joining() {
		st.Joining = 1
	}
	for out := l.slots() &^ l.m.Config().InSync; out != 0; out = out.Without(out.First()) {
		st.Marks += uint64(max(0, l.store.MarkCount(l.id, out.First())))
	}
	if l.m.State() == link.Open {
		st.Missing = min(st.Missing, l.backfill.left)
	}
	st.Unrecoverable = l.backfill.unrecoverable(st.Missing)
	return st
}

// Load returns the load that this node reports to other nodes.
func (s *Server) Load() (l wire.Load) {
	s.meter.fill(&l)
	return l
}

// Damaged returns the number of messages with checksum errors. Repaired returns the number of bad blocks that
// were restored from another member. Both count from the start of the process.
func (s *Server) Damaged() uint64  { return s.damaged.Load() }
func (s *Server) Repaired() uint64 { return s.repaired.Load() }

// Throttle accounts for n bytes that are about to be copied in the background. It returns 0 if the copy may
// start, and otherwise the delay before the next attempt. These bytes share Config.FillRate with the copying
// of missing blocks.
func (s *Server) Throttle(n int) time.Duration { return s.fill.take(s.now(), n) }

// FillRate returns the current value of Config.FillRate.
func (s *Server) FillRate() int64 {
	s.fill.mu.Lock()
	defer s.fill.mu.Unlock()
	return s.fill.rate
}

// SetFillRate changes Config.FillRate.
func (s *Server) SetFillRate(bytesPerSecond int64) { s.fill.set(bytesPerSecond) }

// Close stops the Server. Operations in flight are answered with NotReady, although some may still take
// effect, and no new operations start. Close the transport before calling Close. Close the bricks afterwards,
// because they may still be making records durable.
func (s *Server) Close() {
	if s.closed.Swap(true) {
		return
	}
	for _, l := range s.allMembers() {
		l.lock()
		l.close()
		for i, t := range l.tasks {
			if t != nil {
				t.result = wire.NotReady
				l.finished.push(t)
				l.tasks[i] = nil
			}
		}
		l.unlockAndRun()
	}
	s.loopback.close()
	s.retryAwaiting()
}

// close stops the member. The mutex is held.
func (l *linkMember) close() {
	l.dropFetches()
	l.retryDue = true
	l.closed = true
	l.readGate.Store(nil)
	if l.tick != nil {
		l.tick.Stop()
	}
}
