package keeper

import (
	"time"

	"petal/cluster/meta/disks"
	"petal/placement"
)

// A pass walks all map entries of a family in a link, however few of them have changed. It only saves space, because
// data that is not sealed is as safe as data that is. A large family therefore waits until it has one record for every
// entriesPerRecord entries. The work of passes is then proportional to the changes, and the space that waits to be
// freed is a small part of the family.
const (
	entriesPerRecord = 32
	largeFamily      = 4096 // entries in one link, which is 256 MiB of data

	// waitFreezes limits the wait, in multiples of Config.ColdAfter.
	waitFreezes = 6

	// waitMerges limits the merges for which labels are not updated. A family remembers twice as many, and the
	// labels of a merge that it has forgotten would be useless.
	waitMerges = 8
)

// cost describes the last pass over a family in one link.
type cost struct {
	entries uint64
	at      version
	began   time.Duration
}

// outweighs reports whether the family has changed too little between two versions to justify another pass.
func (c cost) outweighs(then, now version) bool {
	records := now.Writes - then.Writes + now.Zeros - then.Zeros
	return now.ver == then.ver && records < c.entries/entriesPerRecord
}

// mayWait reports whether the next pass over a family can be left until enough has changed. It cannot if a brick with
// shards is filling up. Nor can it if an epoch has been dropped with its data, which frees any amount of space without a record.
func (w *work) mayWait(f *disks.Family, last pass) bool {
	if last.cost.entries < largeFamily || w.c.Clock.Now()-last.cost.began >= waitFreezes*w.c.ColdAfter {
		return false
	}
	for _, p := range w.Shards.Places {
		if node := w.state.Node(p.At.Server); node != nil && node.Brick(p.At.Number).Full > 0 {
			return false
		}
	}
	kept := true
	f.EpochsSince(last.family, func(then, _ *disks.Epoch) {
		if then != nil && !then.Dropped {
			_, inherited := f.HeirOf(then.ID)
			kept = kept && inherited
		}
	})
	return kept && ended(f)-ended(last.family) <= waitMerges
}

// ended returns the number of a family's epochs that have been merged or dropped.
func ended(f *disks.Family) placement.Epoch {
	n := f.NextEpoch - placement.Epoch(f.EpochCount())
	for range f.DroppedEpochs() {
		n++
	}
	return n
}
