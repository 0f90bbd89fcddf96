package sim

import (
	"math/rand/v2"
	"slices"
	"time"

	"petal/cluster/job"
	"petal/cluster/keeper"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/wire"
	"petal/placement"
)

// parityFrom is the first seed that may enable parity and scrubs.
const parityFrom = 8_300_000

// upkeep observes the background work of heads: sealing, tallies and scrubs.
type upkeep struct {
	s   *Sim
	rng *rand.Rand

	seals    map[placement.Key]placement.Seal // latest seal of each chunk's first block
	scrubs   map[placement.LinkID]time.Time   // when each link's last scrub ended
	lastCall time.Duration                    // time of the last call or record from a head to a brick
	mayLose  uint64                           // blocks of a link that the run destroys on purpose
	calm     time.Duration                    // messages that store shards trigger no extra fault before this time
}

func newUpkeep(s *Sim) *upkeep {
	return &upkeep{s: s, rng: s.e.rng("upkeep"), seals: map[placement.Key]placement.Seal{}, scrubs: map[placement.LinkID]time.Time{}}
}

// choose decides whether the disk has parity and is scrubbed, unless the given configuration specifies that.
func (u *upkeep) choose(given Config) {
	s := u.s
	if s.cfg.ColdAfter == 0 {
		s.cfg.ColdAfter = s.times.Lease / 2 << u.rng.IntN(3)
	}
	if given.Seed < parityFrom && !given.Parity || given.Bare {
		return
	}
	if u.rng.IntN(2) == 0 && given.Faults == 0 {
		s.cfg.Faults |= Scrubs
	}
	if scheme := u.anyScheme(); (u.rng.IntN(5) < 2 || given.Parity) && given.Scheme == 0 {
		s.scheme = scheme
	}
}

// anyScheme draws a scheme with parity for which there are enough machines.
func (u *upkeep) anyScheme() placement.Scheme {
	all := slices.DeleteFunc(placement.Schemes(), func(x placement.Scheme) bool { return !x.Seals() || x.Width() > u.s.cfg.Machines })
	return all[u.rng.IntN(len(all))]
}

// nextScheme draws the scheme for a copy of the disk. The result needs no more machines than the disk's first
// scheme, because the other machines may have been drained.
func (u *upkeep) nextScheme() placement.Scheme {
	if !u.s.scheme.Seals() {
		return u.s.scheme
	}
	if x := u.anyScheme(); x.Width() <= u.s.scheme.Width() {
		return x
	}
	return placement.Mirror
}

// see inspects each message that arrives. Sealing takes only milliseconds, so random faults would seldom hit
// it. Messages that store shards therefore trigger extra faults; half of these hit the receiver while its
// drive is stalled.
func (u *upkeep) see(to *machine, m *wire.Message) {
	s, n := u.s, u.s.faults
	if m.Kind == wire.Replicate && m.Seals != nil && m.Seals.Mask&1 != 0 {
		if last := u.seals[m.Key]; last != 0 && last < m.Seals.Seal[0] {
			s.report.Counts.Resealed++
		}
		u.seals[m.Key] = m.Seals.Seal[0]
	}
	if m.Kind == wire.Call || m.Kind == wire.Put || m.Kind == wire.Replicate { // a merge can still write long after the hosts have stopped
		u.lastCall = s.e.now
	}
	if m.Kind == wire.Put && m.Index == 0 {
		s.guests.look() // check now, because a place may lack shards only briefly
	}
	if m.Kind == wire.Put && len(s.clients) > 0 && s.e.now >= u.calm {
		u.calm = s.e.now + between(u.rng, 0, s.times.Lease)
		const within = 6 * time.Millisecond
		if u.rng.IntN(2) == 0 && to.brick.busyUntil < s.e.now {
			to.brick.rest(to, within)
			n.next = to
		}
		n.later(between(u.rng, 0, within), n.one)
	}
}

// look checks the results that heads have recorded in the state. Clients would not notice if petal itself
// lost a shard, because their data would be reconstructed from parity.
func (u *upkeep) look(st *meta.State) {
	s := u.s
	for _, id := range st.Links() {
		if x := st.Shards(id); x != nil {
			for i, p := range x.Places {
				if p.Lacks && p.At.Server != s.faults.victim {
					s.failf("place %d of link %v lacks shards, and nothing has harmed %+v", i, id, p.At)
				}
			}
		}
		x := st.Scrubbed(id)
		if x.Ended.Equal(u.scrubs[id]) {
			continue
		}
		u.scrubs[id] = x.Ended
		s.report.Counts.Repaired += int(x.Repaired)
		// The victim's blocks cannot be repaired while another brick is out of service. The scrub then reports them as awaited.
		// Outages have the same effects, but never make a scrub report blocks as lost.
		unexplained := x.Awaited > 0 && !x.Partial || x.Repaired+x.Unrepaired+x.Awaited > 0 && s.faults.victim == 0 && !s.outages.on()
		if x.Lost-x.Awaited > u.mayLose || x.Differing > 0 || unexplained {
			s.failf("a scrub of link %v has found %+v", id, x)
		}
	}
}

// retries reports whether sealing or rebuilding has failed on a machine, and will be tried again.
func (m *machine) retries() bool {
	w, ok := m.proc.(*fullNode)
	return ok && slices.ContainsFunc(w.node.Jobs().Status(), func(s job.Status) bool {
		return (s.Name == keeper.SealJob || s.Name == keeper.RebuildJob) && (s.State == job.Failing || s.State == job.WaitingForSpace)
	})
}

func (m *machine) stats() keeper.Stats {
	if w, ok := m.proc.(*fullNode); ok {
		return w.node.Upkeep()
	}
	return keeper.Stats{}
}

// count adds the statistics of a process that is ending.
func (u *upkeep) count(x keeper.Stats) {
	c := &u.s.report.Counts
	c.Sealed += int(x.Sealed / placement.ChunkSize)
	c.Rebuilt += int(x.Rebuilt / placement.ChunkSize)
	c.Collected += int(x.Collected / placement.ChunkSize)
	c.Scrubbed += int(x.Scrubbed / placement.ChunkSize)
	c.DegradedReads += int(x.DegradedReads)
}

func scrubNow() *metapb.Command {
	return meta.Command(&metapb.SetScrub{Now: true})
}

// scrubAlways requests scrubs repeatedly.
func (u *upkeep) scrubAlways() {
	s := u.s
	s.faults.later(between(u.rng, 0, s.cfg.Faulty/8), func() {
		if m := s.reachAny(u.rng); m != nil {
			s.command(m, scrubNow())
		}
		u.scrubAlways()
	})
}

// scrubAll runs a final scrub to repair all corruption, so that the audit can read the victim's bricks too.
func (u *upkeep) scrubAll() {
	s := u.s
	if !u.endsWithScrub() {
		return
	}
	if s.faults.has(Rot) {
		s.flipBits(s.machine(s.faults.victim))
	}
	s.propose(s.members()[0], scrubNow())
	if !s.until(healWithin, func() bool {
		st := s.state()
		return !slices.ContainsFunc(st.Links(), func(id placement.LinkID) bool { return st.Scrubbed(id).Asked < st.Scrub().Asked })
	}) {
		s.failf("the last scrub does not end:\n%s", s.status())
	}
	st := s.state()
	u.look(st)
	for _, id := range st.Links() {
		if x := st.Scrubbed(id); x.Awaited > 0 {
			s.failf("the last scrub of link %v still waits for a brick: %+v", id, x)
		}
	}
}

// endsWithScrub reports whether the run ends with a scrub.
func (u *upkeep) endsWithScrub() bool {
	n := u.s.faults
	return n.has(Scrubs) || u.s.scheme.Seals() && (n.has(Rot) || n.has(RotJournal))
}

// rest waits until the heads have been idle for a whole ColdAfter period.
func (u *upkeep) rest() {
	s := u.s
	if !s.scheme.Seals() {
		return
	}
	u.lastCall = s.e.now
	if !s.until(healWithin, func() bool {
		if slices.ContainsFunc(s.machines, (*machine).retries) {
			u.lastCall = s.e.now
		}
		return s.e.now > u.lastCall+s.cfg.ColdAfter+s.times.Lease
	}) && !s.failed() {
		s.failf("the heads do not come to rest:\n%s", s.status())
	}
}

// fill writes all chunks of the workload, and waits until they are sealed, before the faults begin.
func (u *upkeep) fill() {
	for _, c := range u.s.work.hot {
		u.s.carryOut(opWrite, c*placement.ChunkSize, placement.ChunkSize)
	}
	u.rest()
}
