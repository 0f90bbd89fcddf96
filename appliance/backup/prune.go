package backup

import (
	"cmp"
	"context"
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
}

// Prune deletes the chains of a disk in which every backup has expired, and all abandoned files that are older than
// the remaining chains. It deletes nothing unless the newest complete chain has all its files, and never that chain.
// It also keeps the last chain from before a loss of data, and the chains with a backup of one of the given cuts.
// It can be interrupted at any point: the backups that are still listed can be restored, and the next call continues.
func (w *Writer) Prune(ctx context.Context, diskID string, cuts ...string) (Pruned, error) {
	c, err := w.list(ctx, diskID)
	complete := []Backup(nil)
	if err == nil {
		complete = only(c.Backups, func(b Backup) bool { return !b.Broken })
	}
	if len(complete) == 0 {
		return Pruned{}, err
	}
	newest := complete[len(complete)-1]
	first := min(newest.Chain, w.Policy.firstNeeded(c.Backups, w.now()))
	whole, err := w.Store.lastWhole(ctx, c, len(c.Backups))
	if err != nil {
		return Pruned{}, err
	}
	before, lossy, err := w.beforeLoss(ctx, c)
	if err != nil {
		return Pruned{}, err
	}
	spared := c.sequencesInChains(slices.Concat(whole, before, lossy, c.ofCuts(cuts)))
	intact := sync.OnceValue(func() error { return w.Store.checkChain(ctx, c, newest) })
	var total Pruned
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
	return c.Backups, only(c.Backups, func(b Backup) bool { return w.now().Sub(b.Written) >= w.Policy.Keep }), nil
}

// firstNeeded returns the lowest sequence number on which an unexpired backup depends. The list is ordered from oldest
// to newest, and is not empty.
//
// A backup expires when it is older than Keep by two measures. One is the clock. The other is the sum of the gaps
// between the later backups, in which a gap counts for at most two intervals. A clock that jumps, or a long time
// without backups, therefore ages a backup by no more than two intervals.
func (p Policy) firstNeeded(list []Backup, now time.Time) uint64 {
	maxGap := cmp.Or(2*p.Every, day)
	next := list[len(list)-1]
	first, age := next.Chain, time.Duration(0)
	for _, b := range slices.Backward(list) {
		age += min(max(next.Written.Sub(b.Written), 0), maxGap)
		if age < p.Keep || now.Sub(b.Written) < p.Keep || b.LockedUntil.After(now) {
			first = min(first, b.Chain)
		}
		next = b
	}
	return first
}
