package sim

import (
	"slices"
	"time"

	"petal/cluster"
)

// Hosts of a failover cluster fence each other with a reservation. The nodes treat it as package
// lun does: the stored value names the holder, a node hands a write to its volume if the value
// that it knows allows that, and a change is a compare and swap. The promise:
//
//	When a host has been told that it holds the disk, no write of another host that an older
//	value has allowed takes effect any more, unless it had before.
//
// That holds for the host that was preempted, and for one that had released the disk and has
// written while nobody held it. It holds for a host that repeats its command through another
// node, too, and finds that the first try has done the change.

// guarded is what the reservation is about.
type guarded struct {
	blocks []uint64       // offsets; each host writes one, which keeps the histories easy to judge
	writes []guardedWrite // that no takeover has ended yet
	taken  uint64         // the greatest version of which a host was told that it holds the disk
	holder int            // that host
}

// guardedWrite is a write that a node has allowed by a version of the reservation.
type guardedWrite struct {
	*attempt
	version uint64
}

// takenOver records that a host has been told that it holds the disk by a version. It returns how
// many writes that ends whose outcome is still open.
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

// fencer is a host that writes whenever a node lets it, and now and then takes the disk or releases it.
type fencer struct {
	host
	disk   *guarded
	off    uint64 // of its block
	flying int    // writes
}

// reservations returns the disk's reservations at a node.
func (w *fullNode) reservations() *cluster.Reservations {
	return w.node.Reservations(w.state().Disk(diskName).ID)
}

// mine is the value of the reservation while this host holds it. It is empty while nobody does.
func (f *fencer) mine() []byte { return []byte{byte(f.id)} }

// write sends writes through any node, up to three at a time. A host that has been fenced
// does not know that, so it goes on.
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
	barred := version < f.disk.taken && f.disk.holder != f.id // the node lags
	f.flying++
	a := f.issue(m, opWrite, f.off, 0, func(a *attempt) {
		f.flying--
		if barred && a.outcome == done {
			f.s.failf("host %d writes through %d by version %d of the reservation, after another one has taken it by %d", f.id, m.id, version, f.disk.taken)
		}
		if barred {
			a.outcome = never // nobody may read it
		}
	})
	m.kick()
	f.disk.writes = append(f.disk.writes, guardedWrite{a, version})
}

// rest lets some time pass before the next change.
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

// take is PREEMPT, or RESERVE if nobody holds the disk. An impatient host repeats it through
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

// took goes on after the answer. The host reads what the others have left, as it would to recover
// their journal, so a write that comes too late is seen.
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
