package keeper

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"petal/cluster/job"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/replica"
	"petal/cluster/shard"
	"petal/cluster/times"
	"petal/placement"
)

// situation summarizes the state of a link on which a tally depends. If it has changed since the last
// complete tally, the tally must be repeated.
type situation struct {
	ver, places uint64 // versions of the link and of its places
	up          shard.Holders
	whole       bool // the link has all its copies, and all members are in sync
	labels      bool // all nodes support labels; when this becomes true, a tally labels the stripes that petal 0.2 has sealed
}

func (w *work) situation() situation {
	l := w.state.LinkInfo(w.ID)
	_, up := w.Holders()
	return situation{w.head.Ver, w.Shards.Ver, up, l.Degraded.IsZero() && l.InSync == l.Slots && l.Filling == 0,
		w.state.Supports(change.ShardLabels)}
}

// lacking returns the holders that are up and known to lack shards, and the number of places that are up and
// complete.
func lacking(l shard.Link) (lack shard.Holders, safe int) {
	_, up := l.Holders()
	for i, p := range l.Shards.Places {
		if p.To.Server != 0 {
			lack |= shard.HoldersOf(0, 1<<i)
		} else if p.Lacks {
			lack |= shard.HoldersOf(1<<i, 0)
		}
		if !p.Lacks && up.At().Has(i) {
			safe++
		}
	}
	return lack & up, safe
}

// maySeal reports whether all shards of a new stripe, and all copies of its seals, can be stored.
func (w *work) maySeal() bool {
	all, _ := w.Holders()
	_, safe := lacking(w.Link)
	return safe == w.K+w.M && all.To() == 0 && w.situation().whole
}

// knowsSeals reports whether the link has parity and its head has all seals. A head that is still copying its
// missing blocks may lack some seals.
func (w *work) knowsSeals() bool {
	l := w.state.LinkInfo(w.ID)
	return w.Shards != nil && !l.Filling.Has(l.Head)
}

// tallyDue reports whether the whole link must be tallied.
func (w *work) tallyDue() bool {
	now := w.situation()
	lack, _ := lacking(w.Link)
	w.mu.Lock()
	defer w.mu.Unlock()
	was := &w.notes.tallied
	was.up, was.whole = was.up&now.up, was.whole && now.whole // the loss of a holder or member needs no tally, but its return does
	return *was != now || lack != 0
}

// rebuildItem returns the link's item for RebuildJob. Links that lack shards get the highest priorities, and
// among them the link that can tolerate the fewest further failures goes first.
func (w *work) rebuildItem() job.Item {
	if !w.knowsSeals() || !w.tallyDue() {
		return job.Item{Idle: true}
	}
	x := job.Item{Version: w.situation()}
	if lack, safe := lacking(w.Link); lack != 0 {
		x.Priority = 1 + placement.MaxShards - (safe - w.K)
	}
	return x
}

// tallyLink runs RebuildJob once for the link.
func (w *work) tallyLink() error {
	if !w.knowsSeals() || !w.tallyDue() {
		return nil
	}
	now := w.situation()
	w.mu.Lock()
	if w.notes.tried != now {
		w.notes.tried, w.notes.lostSince, w.notes.outage = now, 0, times.Outage{}
	}
	w.mu.Unlock()
	if err := w.tallyAll(); err != nil {
		return err
	}
	w.setTallied(now)
	return nil
}

// sealItem returns the link's item for SealJob. Sealing waits until the link has been tallied.
func (w *work) sealItem() job.Item {
	if !w.knowsSeals() || w.tallyDue() {
		return job.Item{Idle: true}
	}
	w.mu.Lock()
	maps.DeleteFunc(w.notes.families, func(f placement.Family, _ pass) bool { return w.state.FamilyGone(f) })
	w.mu.Unlock()
	freeze, seals := w.lastFreezes(), w.maySeal()
	due := slices.ContainsFunc(w.families(), func(f *disks.Family) bool {
		p := w.plan(f, freeze, seals)
		return p.walks || p.frozen && seals
	})
	due = due || seals && len(w.weakStripes()) > 0
	return job.Item{Idle: !due, Version: w.situation()}
}

// sealLink runs SealJob once for the link. A family that fails does not hold up the others.
func (w *work) sealLink() (first error) {
	if !w.knowsSeals() || w.tallyDue() {
		return job.ErrInterrupted
	}
	freeze, seals, families := w.lastFreezes(), w.maySeal(), w.families()
	if seals {
		if first = w.reseal(families); first == job.ErrInterrupted {
			return first
		}
	}
	for i, f := range families {
		w.task.Progress(uint64(i), uint64(len(families)))
		err := w.keepFamily(f, freeze, seals)
		if err == job.ErrInterrupted {
			return err
		}
		first = cmp.Or(first, err)
	}
	return first
}

func (w *work) setTallied(s situation) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.notes.tallied = s
}

// When a brick is more than crowdedPercent full, the interval between freezes (see lastFreezes) is divided by
// crowdedFreezes.
const (
	crowdedPercent = 80
	crowdedFreezes = 16
)

// When a brick is more than urgentPercent full, its tiered links have a freeze every urgentLeases lease times, because
// hosts can fill the rest of a fast class within minutes. The threshold is above crowdedPercent, because each
// freeze costs a pass over all data of the link.
//
// On a large disk, such passes would never end while the brick stays that full. A pass is therefore fruitless if it has
// listed more than entriesPerShard map entries for each shard that it has stored. The family then ignores the urgent
// freezes until the brick has filled by another percent.
const (
	urgentPercent   = 85
	urgentLeases    = 5
	entriesPerShard = 256
)

// freezes holds the times at which existing data last became due for sealing.
type freezes struct {
	periodic, urgent time.Time // equal unless the brick is nearly full
	used, percent    uint64    // the bytes that the brick uses, and a hundredth of its size
}

// lastFreezes returns the latest freezes.
// Freezes occur when the wall clock reaches a multiple of the interval. The nodes therefore need not agree on
// them, and a restart does not postpone the next one.
func (w *work) lastFreezes() freezes {
	every := w.c.ColdAfter
	used, _, total := w.store.Space()
	percent := replica.Shared(total) / 100
	if used > percent*crowdedPercent {
		every /= crowdedFreezes
	}
	urgent := every
	if used > percent*urgentPercent && w.state.GMap(w.ID.GMap).Classes.Tiered() {
		urgent = min(every, urgentLeases*w.c.Times.Current().Lease)
	}
	wall := w.c.Wall()
	return freezes{wall.Truncate(every), wall.Truncate(urgent), used, percent}
}

// version changes whenever a family is written in a link.
type version struct {
	ver uint64
	replica.Changes
}

// pass records the circumstances of the last pass over a family. A pass seals the family's data in one link,
// if possible, and tallies it.
type pass struct {
	family *disks.Family
	zeros  uint64
	sealed bool          // sealing was possible during the pass
	quiet  time.Duration // until this time, unmapping does not cause another pass
	cost   cost

	// These fields describe the last pass that followed a freeze. Other passes seal only snapshots, and not
	// the epochs to which disks still write.
	freeze, frozen time.Time
	at             version
	fruitless      bool   // see entriesPerShard
	leastUsed      uint64 // the brick's lowest usage since the pass began, in bytes
}

// plan describes the work that is due in one family of a link.
type plan struct {
	last    pass
	at      version
	freeze  time.Time // the latest freeze that applies to the family
	frozen  bool      // there has been a freeze since the last pass
	written bool      // like frozen, but the family has also been written since that pass
	walks   bool      // the family needs a pass
}

// plan returns the work that is due in a family. A pass is due in three cases: the family was written before
// the latest freeze, its epochs have changed, or parts of it were unmapped. A large family may wait for more
// changes (see cost). The argument x is the result of lastFreezes, and seals is the result of maySeal.
func (w *work) plan(f *disks.Family, x freezes, seals bool) plan {
	at, wall := version{w.head.Ver, w.head.Changes(f.ID)}, w.c.Wall()
	w.mu.Lock()
	last, known := w.notes.families[f.ID]
	if !known { // existing data waits for the next freeze
		last.freeze = x.urgent
	}
	last.leastUsed = min(last.leastUsed, x.used)
	w.notes.families[f.ID] = last
	w.mu.Unlock()
	freeze := x.urgent
	if last.fruitless && x.used < last.leastUsed+x.percent {
		freeze = x.periodic
	}
	asked := f.Frozen.After(last.frozen) && wall.Sub(f.Frozen) < w.c.ColdAfter // a periodic freeze supersedes an older request
	p := plan{last: last, at: at, freeze: freeze, frozen: asked || freeze.After(last.freeze) || last.freeze.After(wall)}
	p.written = p.frozen && at != last.at
	changed := last.family != f || at.Zeros != last.zeros && w.c.Clock.Now() >= last.quiet
	p.walks = changed || seals && (p.written || !last.sealed)
	if !p.walks || asked || seals && !last.sealed || x.used > x.percent*crowdedPercent || !w.mayWait(f, last) {
		return p
	}
	if (!changed || last.cost.outweighs(last.cost.at, at)) && (!p.written || last.cost.outweighs(last.at, at)) {
		p.frozen, p.written, p.walks = false, false, false // the freeze stays due
	}
	return p
}

// keepFamily seals and tallies a family if that is due, and records the pass.
func (w *work) keepFamily(f *disks.Family, x freezes, seals bool) (err error) {
	due, began := w.plan(f, x, seals), w.task.Now()
	p := due.last
	w.skipped, w.walked, w.stored = false, 0, 0
	if due.walks {
		if seals {
			err = w.seal(f, due.written)
		}
		if seals && due.written {
			p.fruitless, p.leastUsed = w.walked > entriesPerShard*w.stored, x.used
		}
		if err == job.ErrInterrupted {
			return err
		}
		t, before := tally{work: w}, w.walked
		if err = cmp.Or(err, t.family(f.ID), t.failure); t.lacked != 0 {
			w.setTallied(situation{})
		}
		if err != nil {
			return err
		}
		p.family, p.zeros, p.sealed = f, due.at.Zeros, seals
		p.cost = cost{entries: uint64(w.walked - before), at: due.at, began: began}
		p.quiet = w.task.Now() + min(max(4*w.c.Times.Current().Lease, 10*(w.task.Now()-began)), w.c.Times.Current().Replace)
	}
	if due.frozen && seals {
		p.freeze, p.frozen, p.at = due.freeze, f.Frozen, due.at
	}
	if w.skipped {
		p.at = version{}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.notes.families[f.ID] = p
	return nil
}

// SealedLinks counts the links in which a family has been sealed since the freeze at the given time. It
// considers only the links of which this node is the head.
func (k *Keeper) SealedLinks(f placement.Family, frozen time.Time) (n int) {
	for _, h := range k.c.Replica.Heads() {
		notes := k.notesOf(h.Link)
		k.mu.Lock()
		if p, known := notes.families[f]; known && !p.frozen.Before(frozen) {
			n++
		}
		k.mu.Unlock()
	}
	return n
}
