package sim

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// writeBackFrom is the first seed that may give a write-back run.
const writeBackFrom = 9_000_000

// writeBackFaults are the faults of a write-back run. They all leave a disk with one copy intact.
const writeBackFaults = PowerOff | Kill | PowerCut | Pause | Reset | Cut | CutOneWay | CutData | Isolate | SlowEdge | LossyRaft | Drain

// isWriteBack reports whether a configuration gives a write-back run. A seed chooses one only if nothing else is specified.
func isWriteBack(cfg Config) bool {
	return cfg.WriteBack || cfg.unspecified() && cfg.Seed >= writeBackFrom && newEngine(cfg.Seed, nil).rng("write-back").IntN(8) == 0
}

// writeBack is a run whose disk has one copy and a write cache. Its hosts write through one node and flush through any,
// and machines lose power just afterwards. A cache makes histories non-linearizable, so the run has its own check:
// every change that was acknowledged before a successful flush began must be there at the end.
//
// There is one exception. If one node holds the whole disk, and restarts between a write and the flush, the disk has
// lost power as a whole, and the write may be lost.
type writeBack struct {
	s        *Sim
	rng      *rand.Rand
	blocks   []uint64        // those that no command has touched yet
	acked    []*cachedChange // acknowledged, and not yet covered by a successful flush
	durable  []*cachedChange // covered
	erasable []*cachedChange // durable writes whose block has not been zeroed
}

// cachedChange is a write of one block, or the zeroing of a block that was written. A block has at most one of each.
type cachedChange struct {
	off      uint64
	v        value // 0 for zeros
	replaced bool  // the zeroing of the block has been sent
	via      *machine
	boots    int // of that machine
}

func runWriteBack(cfg Config) *Report {
	rng := newEngine(cfg.Seed, nil).rng("write-back faults")
	cfg.Scheme, cfg.Faults = placement.Stripe, cmp.Or(cfg.Faults, Faults(rng.Uint32())&writeBackFaults|Kill)
	cfg.Machines, cfg.Scale = cmp.Or(cfg.Machines, 3+rng.IntN(3)), cmp.Or(cfg.Scale, 1)
	cfg.WriteBack, cfg.Links = true, cmp.Or(cfg.Links, 16)
	s := newSim(cfg)
	if s.home = uint32(1 + rng.IntN(cfg.Machines)); rng.IntN(3) == 0 {
		s.home = 0
	}
	w := &writeBack{s: s, rng: s.e.rng("write-back hosts")}
	for _, b := range w.rng.Perm(diskChunks * placement.BlocksPerChunk) {
		w.blocks = append(w.blocks, uint64(b))
	}
	return s.run(s.form, w.work, s.quiet, w.check)
}

func (w *writeBack) work() {
	s := w.s
	s.propose(s.machines[0], setWriteBack(true))
	for _, m := range s.machines { // only on a slow drive does a write stay in the cache for long
		slow := between(w.rng, 2*time.Millisecond, 40*time.Millisecond)
		m.brick.speed = [2]time.Duration{slow / 2, slow}
	}
	end := s.e.now + s.cfg.Faulty
	s.guests.watch()
	s.faults.pace = max(s.faults.pace, s.scaled(5*time.Second)) // a node caches only after some seconds in service
	s.faults.choose(nil)
	s.e.after(s.faults.pace, nil, nil, func() { s.faults.run(end) })
	for i := range 3 {
		w.write(&host{client{s: s, id: i, rng: s.e.rng(fmt.Sprint("host ", i))}, end}, 1)
	}
	s.until(s.cfg.Faulty, func() bool { return false })
}

func setWriteBack(on bool) *metapb.Command {
	return meta.Command(&metapb.UpdateDisk{Name: diskName, WriteBack: &on})
}

// write makes some changes, mostly through the node that can cache them, and then flushes.
func (w *writeBack) write(h *host, left int) {
	s := w.s
	if h.node = placement.NodeID(s.home); h.node == 0 || h.rng.IntN(8) == 0 {
		h.failOver()
	}
	h.connected(func(m *machine, node *fullNode) {
		x := &cachedChange{via: m, boots: m.boots}
		done := h.await(func(err error) {
			s.tracef("host %d: value %d at %d through %d: %v", h.id, x.v, x.off, m.id, err)
			if err == nil {
				w.acked = append(w.acked, x)
			}
			if left > 1 {
				w.write(h, left-1)
			} else {
				w.flush(h, m)
			}
		})
		switch {
		case len(w.erasable) > 0 && h.rng.IntN(6) == 0:
			old := w.erasable[0]
			w.erasable, old.replaced, x.off = w.erasable[1:], true, old.off
			node.volume().zero(x.off, placement.BlockSize, done)
		case len(w.blocks) > 0:
			x.off, x.v, w.blocks = w.blocks[0]*placement.BlockSize, s.work.value(), w.blocks[1:]
			node.volume().write(x.off, x.data(), done)
		}
	})
}

func (x *cachedChange) data() []byte {
	p := make([]byte, placement.BlockSize)
	writeSectors(p, x.v, x.off)
	return p
}

// flush flushes through any node. Now and then the writer's machine fails just before or after, or the write mode changes.
func (w *writeBack) flush(h *host, writer *machine) {
	s := w.s
	if h.rng.IntN(400) == 0 {
		w.strike(writer)
	}
	h.node = s.otherNode(0, h.rng)
	h.connected(func(m *machine, node *fullNode) {
		if back := node.state().Disk(diskName).WriteBack; back && h.rng.IntN(400) == 0 || !back && h.rng.IntN(10) == 0 {
			s.command(m, setWriteBack(!back))
		}
		before := w.acked[:len(w.acked):len(w.acked)]
		done := h.await(func(err error) {
			s.tracef("host %d: flush through %d: %v", h.id, m.id, err)
			if err == nil {
				s.report.Counts.Flushes++
				w.covered(before)
				if h.rng.IntN(60) == 0 {
					w.strike(writer)
				}
			}
			h.later(between(h.rng, 0, 200*time.Millisecond), func() { w.write(h, 1+h.rng.IntN(4)) })
		})
		v := node.volume().(fullVolume)
		v.v.Flush(func(err error) { v.tell(err, done) })
	})
}

// covered records that a flush has succeeded which began after these changes were acknowledged.
func (w *writeBack) covered(changes []*cachedChange) {
	for _, x := range changes {
		if len(w.acked) == 0 || w.acked[0] != x {
			continue // an earlier flush has covered it
		}
		if w.acked = w.acked[1:]; w.s.home != 0 && x.via.boots != x.boots {
			continue
		}
		if w.durable = append(w.durable, x); x.v != 0 {
			w.erasable = append(w.erasable, x)
		}
	}
}

// strike ends the process of a machine, or the power of that machine or of all.
func (w *writeBack) strike(m *machine) {
	s, c := w.s, &w.s.report.Counts
	if s.faults.over {
		return
	}
	switch c.Strikes++; w.rng.IntN(3) {
	case 0:
		m.kill("near a flush")
	case 1:
		m.powerOff("near a flush")
	default:
		for _, m := range s.machines {
			m.powerOff("with all others, near a flush")
		}
	}
	for _, m := range s.machines {
		if !m.alive() {
			s.faults.later(s.faults.long()/4, m.start)
		}
	}
}

// check reads every block whose last change was flushed.
func (w *writeBack) check() {
	s := w.s
	h := &host{client{s: s, rng: w.rng}, forever}
	for _, x := range w.durable {
		var got []byte
		var read func()
		read = func() {
			h.connected(func(_ *machine, node *fullNode) {
				done := h.await(func(err error) {
					if err != nil {
						h.failOver()
						h.later(busyWait, read)
					}
				})
				node.volume().read(x.off, placement.BlockSize, func(p []byte, err error) { got = p; done(err) })
			})
		}
		if x.replaced {
			continue
		}
		switch read(); {
		case !s.until(endWithin, func() bool { return got != nil }):
			s.failf("a read at %d does not end\n%s", x.off, s.status())
		case !bytes.Equal(got, x.data()):
			s.failf("value %d at %d was written through machine %d and flushed, but the block holds %v", x.v, x.off, x.via.id, s.contentOf(got, x.off))
		}
		if s.failed() {
			return
		}
		s.report.Commands++
	}
}
