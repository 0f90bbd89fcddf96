package sim

import (
	"errors"
	"fmt"
	"time"

	"petal/placement"
)

// hostsFrom is the first seed that may enable Hosts.
const hostsFrom = 8_400_000

// host is one of several clustered hosts that share the disk. Unlike a client, it relies on the guarantees in
// fencing.go and heartbeat.go. Its commands are part of the history.
type host struct {
	client
	until time.Duration // it starts no commands after this time
}

func (s *Sim) startHosts(until time.Duration) {
	off, id := s.work.hosts*placement.ChunkSize, s.cfg.Clients+len(s.machines)
	newHost := func() host {
		id++
		rng := s.e.rng(fmt.Sprint("host ", id))
		return host{client{s: s, id: id, rng: rng, node: s.otherNode(0, rng)}, until}
	}
	disk := &guarded{}
	for i := range 3 {
		f := &fencer{host: newHost(), disk: disk, off: off + uint64(i)*placement.BlockSize}
		disk.blocks = append(disk.blocks, f.off)
		f.write()
		f.rest()
		// With small logical blocks, the heartbeats share one block, as those of VMFS do.
		b := &heartbeat{host: newHost(), off: off + 3*placement.BlockSize + uint64(i*s.work.unit)}
		b.beat()
	}
}

func (h *host) over() bool { return h.s.e.now >= h.until || h.s.failed() }

// connected calls f once the host has a session, preferably with its current node.
func (h *host) connected(f func(m *machine, w *fullNode)) {
	m := h.s.reach(h.node)
	if m == nil {
		m = h.s.reachAny(h.rng)
	}
	switch {
	case h.over():
	case m == nil:
		h.later(busyWait, func() { h.connected(f) })
	default:
		h.node = m.id
		f(m, m.proc.(*fullNode))
		m.kick()
	}
}

func (h *host) failOver() { h.node = h.s.otherNode(h.node, h.rng) }

var errSilent = errors.New("sim: no answer")

// await returns a function that reports the result of a command. The first call of that function passes its
// argument, which may be nil, to the callback "then". If there is no call within hostTimeout, the callback
// receives errSilent instead.
func (h *host) await(then func(error)) func(error) {
	ended := false
	end := func(err error) {
		if !ended {
			ended = true
			h.later(0, func() { then(err) }) // leave the node's call stack first
		}
	}
	h.later(h.s.scaled(hostTimeout), func() { end(errSilent) })
	return end
}

// issue sends a command for one logical block through a machine, and returns its attempt. It calls the
// callback when the command completes or the path times out. After a timeout the outcome is unknown, and the
// attempt stays open until the caller ends it.
func (h *host) issue(m *machine, k kind, off uint64, expect value, then func(*attempt)) *attempt {
	s := h.s
	op, v := &command{kind: k, off: off, n: s.work.unit, expect: make([]byte, s.work.unit)}, s.work.value()
	writeSectors(op.expect, expect, off)
	h.begin(m, op, v)
	a := op.tries[0]
	a.node = m.id
	s.tracef("host %d: %v at %d, value %d, through %d", h.id, k, off, v, m.id)
	s.hostsBusy++
	silent := false
	end := h.await(func(err error) {
		s.hostsBusy--
		silent, a.until = true, s.e.now
		s.tracef("host %d: %v of value %d: %v %v", h.id, k, v, outcomeNames[a.outcome], err)
		then(a)
	})
	h.send(m.proc.volume(), op, v, func(o outcome, seen []byte, err error) {
		if silent {
			return
		}
		if a.outcome = o; o != unknown {
			a.ret = s.history.now()
		}
		if k == opRead && o == done {
			a.seen = s.contentOf(seen, off)
		}
		end(err)
	})
	return a
}

// read reads a logical block, trying one node after another until it succeeds.
func (h *host) read(off uint64, then func(value)) {
	h.connected(func(m *machine, _ *fullNode) {
		h.issue(m, opRead, off, 0, func(a *attempt) {
			if a.outcome == done {
				then(a.seen[off%placement.BlockSize/sectorBytes])
				return
			}
			h.failOver()
			h.later(busyWait, func() { h.read(off, then) })
		})
	})
}
