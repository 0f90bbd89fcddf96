package replica

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petal/placement"
)

// latencyMonitor measures how fast a node makes records durable, as seen from here: this node's
// disk, or another node with its disk and the network. It times one record at a time. The link's
// machine complains of a node that has stopped; this type finds one that still works, but far too
// slowly (docs/internals/protocol.md, Exclusion).
type latencyMonitor struct {
	timing atomic.Bool

	mu     sync.Mutex
	link   placement.LinkID // of the record that is timed; zero: none
	bucket placement.Bucket
	stamp  placement.Stamp
	began  time.Duration
	nextAt time.Duration // when the next may be timed

	windowStart time.Duration // of the current window; 0: none yet
	n, slow     int           // records timed in it, and those that took longer than Times.Complain
	slowWindows int           // windows in a row in which too many records took longer
}

// A node counts as slow after latencyWindows slow windows in a row. Each window is long enough
// for a record or two that take too long.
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
	// Disks take records in groups. A record that comes right after a group has been
	// taken waits for one group, and others wait for two: so the start is varied.
	p.nextAt = now + took*time.Duration(p.n%4)/4
	p.link = placement.LinkID{}
	p.timing.Store(false)
}

func (p *latencyMonitor) count(took, complain time.Duration) {
	if p.n++; took > complain {
		p.slow++
	}
}

// endWindow ends a window, if it is time, and reports whether the node is slow: whether a quarter
// of the timed records took too long, in latencyWindows windows in a row. Records whose
// acknowledgement was lost do not count.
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

// reportSlow proposes Slow for each slow node, in the name of a link that it belongs to.
func (s *Server) reportSlow(now time.Duration) {
	for _, id := range s.latency.slow(now, s.c.Times.Complain) {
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

// latencyOf returns the monitor of a node.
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

// slow ends the windows that are due, and returns the nodes that are slow.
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
