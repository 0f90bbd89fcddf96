package keeper

import (
	"cmp"
	"maps"
	"math"
	"time"

	"petal/cluster/meta"
	"petal/cluster/replica"
	"petal/cluster/shard"
	"petal/placement"
)

// situation is what a tally of a whole link holds for.
type situation struct {
	ver, places uint64 // versions
	up          shard.Holders
	whole       bool // the link has all its copies, and no member lacks anything
}

func (j *job) situation() situation {
	l := j.state.LinkInfo(j.ID)
	_, up := j.Holders()
	return situation{j.head.Ver, j.Shards.Ver, up, l.Degraded.IsZero() && l.InSync == l.Slots && l.Filling == 0}
}

// wanting returns the holders that are up and known to lack shards, and how many places are safe.
func wanting(l shard.Link) (lack shard.Holders, safe int) {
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

// maySeal reports whether a new stripe would get all its shards, and its seals all their copies.
func (j *job) maySeal() bool {
	all, _ := j.Holders()
	_, safe := wanting(j.Link)
	return safe == j.K+j.M && all.To() == 0 && j.situation().whole
}

// urgent returns the link of the worker's brick that needs shards most, if any does and may be tried.
func (w *worker) urgent() (most *job) {
	least := math.MaxInt
	for _, h := range w.heads() {
		if j := w.parityJob(h); j != nil {
			if lack, safe := wanting(j.Link); lack != 0 && safe-j.K < least {
				most, least = j, safe-j.K
			}
		}
	}
	return most
}

// parityJob returns a job for a parity link that may be tried now, or nil. A head that still copies
// blocks does not know all seals.
func (w *worker) parityJob(h replica.Head) *job {
	j := w.newJob(h)
	if j == nil || j.Shards == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if l := j.state.LinkInfo(j.ID); l.Filling.Has(l.Head) || w.now() < j.notes.retry.until && j.notes.tried == j.situation() {
		return nil
	}
	return j
}

// keepAll does what is due in each parity link of the brick. Links that lack shards go first.
func (w *worker) keepAll() {
	var seen *meta.State
	for todo := w.heads(); len(todo) > 0; {
		var j *job
		if s := w.c.Replica.State(); s != seen {
			if j = w.urgent(); j == nil {
				seen = s
			}
		}
		if j == nil {
			if j, todo = w.parityJob(todo[0]), todo[1:]; j == nil {
				continue
			}
		}
		err := j.keep()
		if j.ended(&j.notes.retry, "sealing or rebuilding", err); err != nil && w.sleep(w.c.Times.Renewal/16) != nil {
			return
		}
	}
}

// keep does what is due in the link.
func (j *job) keep() error {
	now := j.situation()
	lack, _ := wanting(j.Link)
	j.mu.Lock()
	was := &j.notes.tallied
	was.up, was.whole = was.up&now.up, was.whole && now.whole // a loss alone leaves nothing to do
	due := *was != now || lack != 0
	if j.notes.tried != now {
		j.notes.tried, j.notes.lost = now, 0
	}
	maps.DeleteFunc(j.notes.families, func(f placement.Family, _ pass) bool { return j.state.FamilyGone(f) })
	j.mu.Unlock()
	if due {
		if err := j.tallyAll(); err != nil {
			return err
		}
		j.setTallied(now)
		if lack != 0 {
			return nil // the places are others now
		}
	}
	cut, seals := j.lastCut(), j.maySeal()
	var first error
	for _, f := range j.families() {
		err := j.keepFamily(f, cut, seals)
		if err == errChanged || err == errClosed {
			return err
		}
		first = cmp.Or(first, err)
	}
	return first
}

func (j *job) setTallied(s situation) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.notes.tallied = s
}

// crowdedPercent is how full a brick is when cuts come crowdedCuts times as often.
const (
	crowdedPercent = 80
	crowdedCuts    = 16
)

// lastCut returns the time of the last internal cut. All servers cut by the calendar, so they need not
// agree on it, and a restart does not put the next one off.
func (j *job) lastCut() time.Time {
	every := j.c.ColdAfter
	if used, _, total := j.store.Space(); used > replica.Shared(total)/100*crowdedPercent {
		every /= crowdedCuts
	}
	return j.c.Wall().Truncate(every)
}

// version is equal as long as nothing of a family has been written in a link.
type version struct {
	ver uint64
	replica.Changes
}

// pass is what the last pass over a family went by.
type pass struct {
	family *meta.Family
	zeros  uint64
	sealed bool          // it could seal
	quiet  time.Duration // until then unmapping does not bring another one

	// These are of the last one that has sealed where disks write.
	cut, frozen time.Time
	at          version
}

// keepFamily seals and tallies a family, if it has been cut, has other nodes, or was unmapped in part.
func (j *job) keepFamily(f *meta.Family, cut time.Time, seals bool) (err error) {
	at, began := version{j.head.Ver, j.head.Changes(f.ID)}, j.now()
	j.mu.Lock()
	p, known := j.notes.families[f.ID]
	if !known { // what is there waits for the next cut
		p.cut = cut
		j.notes.families[f.ID] = p
	}
	j.mu.Unlock()
	asked := f.Frozen.After(p.frozen) && j.c.Wall().Sub(f.Frozen) < j.c.ColdAfter // else a cut has followed
	isCut := asked || cut.After(p.cut) || p.cut.After(j.c.Wall())
	written := isCut && at != p.at
	j.skipped = false
	if p.family != f || at.Zeros != p.zeros && began >= p.quiet || seals && (written || !p.sealed) {
		if seals {
			err = j.seal(f, written)
		}
		if err == errChanged || err == errClosed {
			return err
		}
		t := tally{job: j}
		if err = cmp.Or(err, t.family(f.ID), t.failure); t.lacked != 0 {
			j.setTallied(situation{})
		}
		if err != nil {
			return err
		}
		p.family, p.zeros, p.sealed = f, at.Zeros, seals
		p.quiet = j.now() + min(max(4*j.c.Times.Lease, 10*(j.now()-began)), j.c.Times.Replace)
	}
	if isCut && seals {
		p.cut, p.frozen, p.at = cut, f.Frozen, at
	}
	if j.skipped {
		p.at = version{}
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.notes.families[f.ID] = p
	return nil
}

// SealedLinks returns in how many of the links that this server leads a family has been sealed since it
// was frozen at that time.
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
