package replica

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/placement"
)

// latencyMonitor measures how long a node takes to make records durable: the drive's latency for this node,
// and the drive's plus the network's for another node. It times one record at a time. The link's state
// machine detects a node that has stopped answering; this type detects one that answers far too slowly
// (docs/internals/protocol.md, Exclusion).
type latencyMonitor struct {
	timing atomic.Bool

	mu     sync.Mutex
	link   placement.LinkID // link of the record being timed; zero if none
	bucket placement.Bucket
	stamp  placement.Stamp
	began  time.Duration
	nextAt time.Duration // earliest time to start the next measurement

	windowStart time.Duration // start of the current window; 0 before the first
	n, slow     int           // records timed in this window, and how many took longer than Times.Complain
	slowWindows int           // consecutive windows with too many slow records
}

// A node is reported as slow after latencyWindows consecutive slow windows. Each window is long enough to
// contain one or two slow records.
const latencyWindows = 2

func latencyWindow(complain time.Duration) time.Duration { return 5 * complain / latencyWindows }

// begin starts to time a record, unless another one is being timed.
func (p *latencyMonitor) begin(link placement.LinkID, b placement.Bucket, s placement.Stamp, now time.Duration) {
	if p.timing.Load() || !p.timing.CompareAndSwap(false, true) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if now < p.nextAt {
		p.timing.Store(false)
		return
	}
	p.link, p.bucket, p.stamp, p.began = link, b, s, now
}

// end records that a bucket is durable up to a stamp.
func (p *latencyMonitor) end(link placement.LinkID, b placement.Bucket, s placement.Stamp, now, complain time.Duration) {
	if !p.timing.Load() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.link != link || p.bucket != b || s.Before(p.stamp) {
		return
	}
	took := now - p.began
	p.count(took, complain)
	// The journal writes records in groups. A record waits for one group or for two, depending on when it
	// arrives, so vary the start of the measurement.
	p.nextAt = now + took*time.Duration(p.n%4)/4
	p.link = placement.LinkID{}
	p.timing.Store(false)
}

func (p *latencyMonitor) count(took, complain time.Duration) {
	if p.n++; took > complain {
		p.slow++
	}
}

// endWindow closes the current window if it is due, and reports whether the node is slow. A node is slow if
// at least a quarter of the timed records took too long in latencyWindows consecutive windows. Records whose
// acknowledgement was lost are ignored.
func (p *latencyMonitor) endWindow(now, complain time.Duration) (slow bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.link != (placement.LinkID{}) && now-p.began > 4*latencyWindow(complain) {
		p.link = placement.LinkID{}
		p.timing.Store(false)
	}
	if p.windowStart == 0 {
		p.windowStart = now
	}
	if now-p.windowStart < latencyWindow(complain) {
		return false
	}
	if p.slowWindows++; p.slow == 0 || p.slow*4 < p.n {
		p.slowWindows = 0
	}
	p.windowStart, p.n, p.slow = now, 0, 0
	return p.slowWindows >= latencyWindows
}

// timeRecord starts to time a record that this node has just appended as head. The mutex is held.
func (l *linkMember) timeRecord(b placement.Bucket, s placement.Stamp, now time.Duration) {
	for in := l.m.Config().InSync; in != 0; in = in.Without(in.First()) {
		l.latency[in.First()].begin(l.id, b, s, now)
	}
}

// reportSlow proposes Slow for each slow node, through one link that the node belongs to.
func (s *Server) reportSlow(now time.Duration) {
	for _, id := range s.latency.slow(now, s.c.Times.Current().Complain) {
		for _, l := range s.allMembers() {
			if m, ok := l.slotOf(id); ok && !l.alone() {
				s.c.Propose(Proposal{Kind: Slow, Link: l.id, Member: m, By: l.self, Ver: l.verNow.Load()})
				break
			}
		}
	}
}

type latencyMonitors struct {
	mu sync.Mutex
	of map[placement.NodeID]*latencyMonitor
}

func (s *Server) latencyOf(id placement.NodeID) *latencyMonitor {
	x := &s.latency
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.of == nil {
		x.of = map[placement.NodeID]*latencyMonitor{}
	}
	if x.of[id] == nil {
		x.of[id] = new(latencyMonitor)
	}
	return x.of[id]
}

// slow closes the windows that are due and returns the slow nodes.
func (x *latencyMonitors) slow(now, complain time.Duration) (slow []placement.NodeID) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for id, p := range x.of {
		if p.endWindow(now, complain) {
			slow = append(slow, id)
		}
	}
	slices.Sort(slow)
	return slow
}
