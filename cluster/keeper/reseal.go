package keeper

import (
	"cmp"
	"slices"

	"petal/cluster/meta/disks"
	"petal/placement"
)

// A row of a stripe that has lost more than m shards cannot be rebuilt. Its remaining data shards are still readable,
// but they have no redundancy, even after hosts have overwritten the lost blocks. Such a stripe is weak. A scrub finds
// it, and SealJob then moves the readable blocks into a new stripe. The scrub cannot move the blocks itself, because it
// can run at the same time as a tally, and sealing must not overlap with a tally.

// maxWeak bounds the weak stripes that are remembered for a link. The scrub that follows their repair finds the others.
const maxWeak = 4096

// noteWeak records that a stripe is weak.
func (w *work) noteWeak(seal placement.Seal) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if at, known := slices.BinarySearch(w.notes.weak, seal); !known && len(w.notes.weak) < maxWeak {
		w.notes.weak = slices.Insert(slices.Clip(w.notes.weak), at, seal)
	}
}

// weakStripes returns the link's weak stripes in ascending order. The caller must not modify the result.
func (w *work) weakStripes() []placement.Seal {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.notes.weak
}

// reseal seals the readable blocks of the weak stripes again, and requests a scrub that updates the findings. It
// postpones the stripes that a merge is moving.
func (w *work) reseal(families []*disks.Family) error {
	weak := w.weakStripes()
	if len(weak) == 0 {
		return nil
	}
	if err := w.giveWay(); err != nil {
		return err
	}
	isWeak := func(seal placement.Seal) bool {
		_, found := slices.BinarySearch(weak, seal)
		return found
	}
	w.resealing = true
	defer func() { w.resealing = false }()
	var postponed []placement.Seal
	for _, f := range families {
		merging := mergingEpochs(w.state, f)
		selects := func(g group) bool {
			if merging[g[0].Key.Node] {
				postponed = append(postponed, g.seals()...)
				return false
			}
			return slices.ContainsFunc(g.seals(), isWeak)
		}
		err := w.walk(f.ID, selects, func(run []group) error {
			stored, err := w.sealRun(f.ID, run)
			if stored > 0 {
				w.wantScrub()
				w.setTallied(situation{}) // a tally deletes the shards of the old stripes
			}
			return cmp.Or(err, w.rest(stored))
		})
		if err != nil {
			return err
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.notes.weak = slices.DeleteFunc(slices.Clone(w.notes.weak), func(seal placement.Seal) bool { return isWeak(seal) && !slices.Contains(postponed, seal) })
	if len(w.notes.weak) > 0 {
		w.task.Postpone(w.c.Times.Current().Lease)
	}
	return nil
}
