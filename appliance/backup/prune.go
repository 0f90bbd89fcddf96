package backup

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"
)

// Pruned is the result of Prune.
type Pruned struct {
	Backups int    // number of deleted backups
	Locked  int    // number of expired files that the store still protects; a later call deletes them
	Bytes   uint64 // size of the deleted files

	// Kept is not nil if Undescribed backups seem to have expired. They stay until somebody retrieves their manifests.
	Kept error
}

// Prune deletes the chains of a disk in which every backup has expired, and all abandoned files that are older than
// the remaining chains. It deletes nothing unless the newest complete chain has all its files, and never that chain.
// It also keeps the last chain from before a loss of data, and the chains with a lock or a backup of one of the given cuts.
// It keeps the Undescribed too, with the chains on which they may build. Expiry stops at the chain before an unreadable manifest.
// It can be interrupted at any point: the backups that are still listed can be restored, and the next call continues.
func (w *Writer) Prune(ctx context.Context, diskID string, cuts ...string) (Pruned, error) {
	c, err := w.list(ctx, diskID)
	if err != nil {
		return Pruned{}, err
	}
	newest, spared, err := w.protected(ctx, c, cuts)
	if err != nil || newest.ID == "" {
		return Pruned{}, err
	}
	first := min(newest.Chain, w.firstNeeded(c.Backups), c.firstUnknown())
	intact := sync.OnceValue(func() error { return w.Store.checkChain(ctx, c, newest) })
	var total Pruned
	if slices.ContainsFunc(c.Undescribed, func(b Backup) bool { return w.now().Sub(b.Stored) > w.Policy.Reach() }) {
		total.Kept = fmt.Errorf("expired backups cannot be deleted: %w", c.CheckDescribed(diskID))
	}
	remove := func(prefix string, pick func(version) (bool, error)) error {
		result, err := w.Store.removeAll(ctx, prefix, pick)
		total.Locked, total.Bytes = total.Locked+result.Locked, total.Bytes+result.Bytes
		return err
	}
	// Delete the newest manifest first, so that every remaining one still has its parent.
	for _, b := range slices.Backward(only(c.Backups, func(b Backup) bool { return b.Sequence < first && !spared[b.Sequence] })) {
		if err := intact(); err != nil {
			return total, err
		}
		if err := remove(b.manifestKey(), nil); err != nil || total.Locked > 0 {
			return total, err
		}
		total.Backups++
	}
	for _, tree := range []string{manifestsTree, dataTree} {
		prefix := tree + newest.Origin + "/" + diskID + "/"
		err := remove(prefix, func(v version) (bool, error) {
			switch sequence, ok := sequenceOf(strings.TrimPrefix(v.key, prefix)); {
			case !ok || spared[sequence]:
				return false, nil
			case sequence >= first:
				return false, errEnough
			}
			return intact() == nil, intact()
		})
		if err != nil {
			return total, err
		}
	}
	return total, nil
}

// protected returns the newest backup whose chain has all its manifests, and the sequence numbers that Prune spares at any age.
// The backup is zero if there is none.
func (w *Writer) protected(ctx context.Context, c *Catalog, cuts []string) (newest Backup, spared map[uint64]bool, _ error) {
	complete := only(c.Backups, func(b Backup) bool { return !b.Broken })
	if len(complete) == 0 {
		return Backup{}, nil, nil
	}
	whole, err := w.Store.lastWhole(ctx, c, len(c.Backups))
	if err != nil {
		return Backup{}, nil, err
	}
	before, lossy, err := w.beforeLoss(ctx, c)
	now := w.now()
	locked := only(c.Backups, func(b Backup) bool { return b.LockedUntil.After(now) })
	return complete[len(complete)-1], c.sequencesInChains(slices.Concat(whole, before, lossy, locked, c.ofCuts(cuts), w.exempt(c), c.aroundUndescribed())), err
}

// KeepToFree returns the longest Policy.Keep with which Prune would delete a chain of a disk now. The last result is false if
// every chain is locked or must stay for another reason.
func (w *Writer) KeepToFree(ctx context.Context, diskID string, cuts ...string) (keep time.Duration, ok bool, _ error) {
	c, err := w.list(ctx, diskID)
	if err != nil {
		return 0, false, err
	}
	newest, spared, err := w.protected(ctx, c, cuts)
	oldest := slices.IndexFunc(c.Backups, func(b Backup) bool { return b.Sequence < min(newest.Chain, c.firstUnknown()) && !spared[b.Sequence] })
	if err != nil || oldest < 0 {
		return 0, false, err
	}
	keep = math.MaxInt64
	for i, age := range w.ages(c.Backups) {
		if c.Backups[i].Chain <= c.Backups[oldest].Chain {
			keep = min(keep, age)
		}
	}
	return keep, true, nil
}

// firstUnknown returns the lowest sequence number on which a backup with an unreadable manifest may depend. The age of that backup is
// unknown too. If there is none, the result is the highest number.
func (c *Catalog) firstUnknown() uint64 {
	if len(c.unreadable) == 0 {
		return math.MaxUint64
	}
	lowest := slices.Min(c.unreadable)
	for _, b := range slices.Backward(c.Backups) {
		if b.Sequence < lowest {
			return b.Chain
		}
	}
	return 0
}

// ofCuts returns the backups that belong to some cuts.
func (c *Catalog) ofCuts(cuts []string) []Backup {
	return only(c.Backups, func(b Backup) bool { return b.Cut != "" && slices.Contains(cuts, b.Cut) })
}

// sequencesInChains returns the sequence numbers of all backups that share a chain with one in the list.
func (c *Catalog) sequencesInChains(list []Backup) map[uint64]bool {
	set := map[uint64]bool{}
	for _, b := range list {
		set[b.Chain] = true
	}
	for _, b := range c.Backups {
		set[b.Sequence] = set[b.Sequence] || set[b.Chain]
	}
	return set
}

// Expiring returns all backups of a disk, and those of them that are older than the policy allows. It deletes nothing.
// Prune would delete no others at this time, and may keep some of these.
func (w *Writer) Expiring(ctx context.Context, diskID string) (all, expired []Backup, _ error) {
	c, err := w.list(ctx, diskID)
	if err != nil {
		return nil, nil, err
	}
	for i, age := range w.ages(c.Backups) {
		if b := c.Backups[i]; max(age, w.now().Sub(b.Written)) >= w.Policy.Keep {
			expired = append(expired, b)
		}
	}
	return c.Backups, expired, nil
}

// firstNeeded returns the lowest sequence number on which an unexpired backup depends. The list is ordered from oldest
// to newest, and is not empty.
func (w *Writer) firstNeeded(list []Backup) uint64 {
	first := list[len(list)-1].Chain
	for i, age := range w.ages(list) {
		if age < w.Policy.Keep {
			first = min(first, list[i].Chain)
		}
	}
	return first
}
