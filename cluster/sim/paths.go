package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"petal/cluster/volume"
	"petal/placement"
)

// pathsFrom is the first seed that may give a run with failing paths.
const pathsFrom = 9_000_000

// pathsFaults are the faults of such a run. They delay commands, and destroy no data.
const pathsFaults = PowerOff | Kill | Pause | Reset | Cut | CutOneWay | CutData | Isolate | SlowEdge | SlowDisk | LossyRaft

// hasPaths reports whether a configuration gives a run with failing paths. A seed chooses one only if nothing else is
// specified.
func hasPaths(cfg Config) bool {
	return cfg.Paths || cfg.unspecified() && cfg.Seed >= pathsFrom && newEngine(cfg.Seed, nil).rng("paths").IntN(8) == 0
}

// pathHost is a host whose path closes or falls silent during a command, although the node is healthy. The host waits
// for as long as R13 requires, overwrites the command's blocks through another node, and checks later that they have
// kept that data. A command on a path that keeps working must not stall.
type pathHost struct {
	host
	first  uint64  // the first chunk of the host's area; only the first block of each chunk is used
	values []value // what each of these blocks must hold
}

const (
	pathHosts  = 3
	pathChunks = diskChunks / pathHosts
)

func runPaths(cfg Config) *Report {
	rng := newEngine(cfg.Seed, nil).rng("path faults")
	cfg.Scheme = cmp.Or(cfg.Scheme, []placement.Scheme{placement.Mirror, placement.Mirror3}[rng.IntN(2)])
	cfg.Faults, cfg.Scale = cmp.Or(cfg.Faults, Faults(rng.Uint32())&pathsFaults|SlowEdge), cmp.Or(cfg.Scale, 0.25)
	cfg.Machines, cfg.Links, cfg.Faulty = cmp.Or(cfg.Machines, 5), cmp.Or(cfg.Links, 16), cmp.Or(cfg.Faulty, time.Minute)
	s := newSim(cfg)
	return s.run(s.form, s.losePaths, s.quiet)
}

func (s *Sim) losePaths() {
	s.net.distance = s.scaled(between(s.e.rng("distance"), 20*time.Millisecond, 120*time.Millisecond)) // a long zeroing can outlast the host's wait
	end := s.e.now + s.cfg.Faulty
	s.guests.watch()
	s.faults.pace = max(s.faults.pace, s.scaled(10*time.Second)) // most commands must be able to run for long
	s.faults.choose(nil)
	s.faults.run(end)
	for i := range pathHosts {
		h := &pathHost{host: host{client{s: s, id: i, rng: s.e.rng(fmt.Sprint("host ", i))}, forever},
			first: uint64(i * pathChunks), values: make([]value, pathChunks)}
		s.hostsBusy++
		h.overwrite(pathChunks, func() { h.round(end) })
	}
	s.until(s.cfg.Faulty, func() bool { return false })
}

func (h *pathHost) offset(i int) uint64 { return (h.first + uint64(i)) * placement.ChunkSize }

func (h *pathHost) data(i int, v value) []byte {
	p := make([]byte, placement.BlockSize)
	writeSectors(p, v, h.offset(i))
	return p
}

// each sends a command for each of the first n blocks at once, repeats it until it succeeds, and then calls then.
func (h *pathHost) each(n int, send func(v servedDisk, i int, done func(error)), then func()) {
	left := n
	var try func(i int)
	try = func(i int) {
		h.connected(func(_ *machine, node *fullNode) {
			send(node.volume(), i, h.await(func(err error) {
				if err != nil {
					h.later(h.s.scaled(replacement), func() { h.failOver(); try(i) })
				} else if left--; left == 0 {
					then()
				}
			}))
		})
	}
	for i := range n {
		try(i)
	}
}

func (h *pathHost) overwrite(n int, then func()) {
	for i := range n {
		h.values[i] = h.s.work.value()
	}
	h.each(n, func(v servedDisk, i int, done func(error)) { v.write(h.offset(i), h.data(i, h.values[i]), done) }, then)
}

func (h *pathHost) verify(n int, then func()) {
	h.each(n, func(v servedDisk, i int, done func(error)) {
		v.read(h.offset(i), placement.BlockSize, func(p []byte, err error) {
			if err == nil && !bytes.Equal(p, h.data(i, h.values[i])) {
				h.s.failf("host %d wrote value %d at %d after it had given up a path, but the block holds %v",
					h.id, h.values[i], h.offset(i), h.s.contentOf(p, h.offset(i)))
			}
			done(err)
		})
	}, then)
}

// round sends one command, usually loses its path, and overwrites and verifies its blocks.
func (h *pathHost) round(end time.Duration) {
	s := h.s
	if s.e.now >= end {
		s.hostsBusy--
		return
	}
	h.node = s.otherNode(0, h.rng)
	h.connected(func(m *machine, node *fullNode) {
		x := newSession(h, m, node)
		blocks := x.submit()
		repair := func() {
			h.failOver()
			h.overwrite(blocks, func() {
				h.later(between(h.rng, 0, s.scaled(10*time.Second)), func() {
					h.verify(blocks, func() { s.report.Commands++; h.round(end) })
				})
			})
		}
		giveUp := func() {
			if !x.lost {
				x.lost = true
				h.later(s.scaled(replacement), repair)
			}
		}
		if h.rng.IntN(5) == 0 {
			x.ended = giveUp
			h.later(s.scaled(10*time.Minute), func() {
				if !x.lost {
					s.failf("host %d: a command through %d has stalled on a working path", h.id, m.id)
				}
			})
			return
		}
		h.later(between(h.rng, 0, s.scaled(2*time.Second)), func() {
			closed := h.rng.IntN(2) == 0
			s.tracef("host %d: gives up the path to %d; the node notices: %t", h.id, m.id, closed)
			if giveUp(); x.running {
				s.report.Counts.LostPaths++
			}
			if closed {
				x.close()
			} else {
				x.after(s.scaled(15*time.Second), x.close) // the keepalive
			}
		})
	})
}

// presence is a lun.Presence. The tests set newPresence, because only they may import the target.
type presence interface {
	Heard()
	Answered(tag uint32)
	Age() (age time.Duration, recent bool)
	Await(aborted *atomic.Bool, resume func())
	Aborted()
}

var newPresence func(window time.Duration, now func() time.Duration, ping func(tag uint32)) presence

// session is the node's end of a path, with one command. The simulator has no iSCSI, so the session uses its presence
// as package lun does.
type session struct {
	h        *pathHost
	m        *machine
	node     *fullNode
	v        *volume.Volume
	presence presence
	lost     bool // the host has given up the path
	running  bool
	aborted  atomic.Bool
	ended    func() // called when the command or the node's process has ended
}

func newSession(h *pathHost, m *machine, node *fullNode) *session {
	s := h.s
	x := &session{h: h, m: m, node: node, v: node.volume().(fullVolume).v, running: true, ended: func() {}}
	x.presence = newPresence(s.times.Admission, func() time.Duration { return s.e.now }, func(tag uint32) {
		x.after(between(h.rng, 0, s.times.Admission/4), func() {
			if !x.lost {
				x.presence.Heard()
				x.presence.Answered(tag)
			}
		})
	})
	x.presence.Heard()
	x.watch()
	return x
}

// after calls f on the node after a delay, unless the session has ended by then.
func (x *session) after(d time.Duration, f func()) {
	x.h.later(d, func() {
		switch {
		case !x.running:
		case x.h.s.reach(x.m.id) == nil || x.node.life.over: // a node without a lease drops its sessions
			x.end()
		default:
			f()
			x.m.kick()
		}
	})
}

// watch notices the end of the node's process or lease.
func (x *session) watch() { x.after(x.h.s.times.Renewal, x.watch) }

func (x *session) close() {
	x.aborted.Store(true)
	x.presence.Aborted()
}

func (x *session) end() {
	if x.aborted.Store(true); x.running {
		x.running = false
		x.ended()
	}
}

// submit starts a random command, which may first have to wait behind a limit. It returns how many of the host's
// blocks the command changes.
func (x *session) submit() (blocks int) {
	h := x.h
	var parts []func(volume.Claim, func(error))
	write := func(i int) func(volume.Claim, func(error)) {
		return func(claim volume.Claim, done func(error)) {
			vec, loan, err := x.v.Reserve(h.offset(i), placement.BlockSize)
			if err != nil {
				done(err)
				return
			}
			copy(vec[0], h.data(i, h.s.work.value()))
			x.v.WriteFor(claim, loan, false, done)
		}
	}
	zero := func(i int, n uint64) func(volume.Claim, func(error)) {
		return func(claim volume.Claim, done func(error)) { x.v.ZeroFor(claim, h.offset(i), n, true, done) }
	}
	switch kind := h.rng.IntN(6); kind {
	case 0: // WRITE
		blocks, parts = 1, append(parts, write(0))
	case 1: // COMPARE AND WRITE
		compare := h.data(0, h.values[0])
		blocks, parts = 1, append(parts, func(claim volume.Claim, done func(error)) {
			x.v.CompareAndWriteFor(claim, h.offset(0), compare, h.data(0, h.s.work.value()), func(_ int, err error) { done(err) })
		})
	case 2, 3: // WRITE SAME, or UNMAP with many ranges
		for blocks = 0; blocks < 64; blocks++ {
			if kind == 2 {
				parts = append(parts, write(blocks))
			} else {
				parts = append(parts, zero(blocks, placement.BlockSize))
			}
		}
	default: // UNMAP of a long range
		blocks, parts = pathChunks, append(parts, zero(0, pathChunks*placement.ChunkSize))
	}
	queued := time.Duration(0)
	if h.rng.IntN(3) == 0 {
		queued = between(h.rng, 0, h.s.scaled(10*time.Second))
	}
	h.s.tracef("host %d: %d parts for %d blocks through %d, queued for %v", h.id, len(parts), blocks, x.m.id, queued)
	generation := x.v.Generation()
	x.after(queued, func() { x.run(generation, parts) })
	return blocks
}

// run starts the next part when there is proof of the host's presence.
func (x *session) run(generation uint64, parts []func(volume.Claim, func(error))) {
	if len(parts) == 0 || x.aborted.Load() {
		x.end()
		return
	}
	age, recent := x.presence.Age()
	if !recent {
		x.presence.Await(&x.aborted, func() { x.run(generation, parts) })
		return
	}
	parts[0](volume.Claim{Generation: generation, Age: age, Renew: x.renew}, func(err error) {
		if err != nil {
			parts = parts[:1]
		}
		x.after(0, func() { x.run(generation, parts[1:]) })
	})
}

func (x *session) renew() (time.Duration, error) {
	age, _ := x.presence.Age()
	if x.aborted.Load() {
		return age, context.Canceled
	}
	return age, nil
}
