package sim

import (
	"slices"
	"time"

	"petal/cluster"
)

// The hosts of a failover cluster fence each other with a reservation. The simulated nodes handle the
// reservation as package lun does. The stored value names the holder, and is changed by compare-and-swap. A
// node admits a write if the latest value that the node knows allows the write. The guarantee is:
//
//	Once a host has been notified that it holds the disk, no write of another host that was
//	admitted under an older value may newly take effect.
//
// The other host may have been preempted, or may have written while nobody held the disk. The guarantee also
// holds if the new holder repeats its command through another node, and is notified there that the first try
// succeeded.

// guarded is the part of the disk that the reservation protects.
type guarded struct {
	blocks []uint64       // offsets; each host writes one block, which keeps the histories easy to check
	writes []guardedWrite // writes that no takeover has forbidden yet
	taken  uint64         // highest version at which a host was notified that it holds the disk
	holder int            // that host
}

// guardedWrite is a write that a node has admitted under a version of the reservation.
type guardedWrite struct {
	*attempt
	version uint64
}

// takenOver records that a host has been notified that it holds the disk at a version. Older writes of other
// hosts must not take effect from now on; takenOver returns how many of them are still unfinished.
func (g *guarded) takenOver(h *history, holder int, version uint64) (open int) {
	if version > g.taken {
		g.taken, g.holder = version, holder
	}
	now := h.now()
	g.writes = slices.DeleteFunc(g.writes, func(w guardedWrite) bool {
		ends := w.client != holder && w.version < version
		if ends && w.limit == 0 && w.ret > now {
			w.limit = now
			open++
		}
		return ends || w.ret < now
	})
	return open
}

// fencer is a host that writes whenever a node allows it, and occasionally takes or releases the disk.
type fencer struct {
	host
	disk   *guarded
	off    uint64 // of its block
	flying int    // writes in flight
}

func (w *fullNode) reservations() *cluster.Reservations {
	return w.node.Reservations(w.state().Disk(diskName).ID)
}

// mine returns the value of the reservation while this host holds it. The value is empty while no host does.
func (f *fencer) mine() []byte { return []byte{byte(f.id)} }

// write keeps up to three writes in flight through random nodes. A host is not notified when it is fenced, so it
// keeps trying to write.
func (f *fencer) write() {
	if f.over() {
		return
	}
	f.later(between(f.rng, 0, f.s.scaled(100*time.Millisecond)), f.write)
	m := f.s.reachAny(f.rng)
	if m == nil || f.flying == 3 {
		return
	}
	value, version := m.proc.(*fullNode).reservations().Load()
	if len(value) > 0 && !slices.Equal(value, f.mine()) {
		return // RESERVATION CONFLICT
	}
	barred := version < f.disk.taken && f.disk.holder != f.id // the node's state is out of date
	f.flying++
	a := f.issue(m, opWrite, f.off, 0, func(a *attempt) {
		f.flying--
		if barred && a.outcome == done {
			f.s.failf("host %d writes through %d by version %d of the reservation, after another one has taken it by %d", f.id, m.id, version, f.disk.taken)
		}
		if barred {
			a.outcome = never // no read may return it
		}
	})
	m.kick()
	f.disk.writes = append(f.disk.writes, guardedWrite{a, version})
}

// rest waits, and then takes or releases the disk.
func (f *fencer) rest() {
	f.later(between(f.rng, 0, f.s.scaled(time.Second)), func() {
		f.connected(func(_ *machine, w *fullNode) {
			r := w.reservations()
			if value, version := r.Load(); slices.Equal(value, f.mine()) && f.rng.IntN(2) == 0 {
				f.s.report.Counts.Releases++
				r.StoreAsync(nil, version, false, f.await(func(error) { f.rest() }))
				return
			}
			f.take()
		})
	})
}

// take sends PREEMPT, or RESERVE if no host holds the disk. Sometimes the host repeats the command through
// another node without waiting for the answer.
func (f *fencer) take() {
	f.connected(func(m *machine, w *fullNode) {
		r := w.reservations()
		value, version := r.Load()
		repeated := slices.Equal(value, f.mine())
		f.s.tracef("host %d: takes the disk through %d, which knows %v of version %d", f.id, m.id, value, version)
		end := f.await(func(err error) {
			if err != nil {
				f.failOver()
				f.later(between(f.rng, 0, 10*time.Millisecond), f.take)
				return
			}
			f.took(version, repeated)
		})
		if f.rng.IntN(3) == 0 {
			f.later(between(f.rng, 0, 10*time.Millisecond), func() { end(errSilent) })
		}
		answer := func(err error) {
			if !w.life.over {
				end(err)
			}
		}
		if repeated {
			r.Sync(answer)
			return
		}
		version++
		r.StoreAsync(f.mine(), version-1, true, answer)
	})
}

// took continues after a takeover. The host reads the other hosts' blocks, as it would to recover their
// journals, and so detects a write that takes effect too late.
func (f *fencer) took(version uint64, repeated bool) {
	f.s.tracef("host %d: has the disk by version %d", f.id, version)
	if f.s.report.Counts.Takeovers++; repeated {
		f.s.report.Counts.Repeated++
	}
	f.s.report.Counts.Barred += f.disk.takenOver(f.s.history, f.id, version)
	f.readEach(slices.Repeat(f.disk.blocks, 2))
}

func (f *fencer) readEach(blocks []uint64) {
	if len(blocks) == 0 {
		f.rest()
		return
	}
	f.read(blocks[0], func(value) { f.readEach(blocks[1:]) })
}
