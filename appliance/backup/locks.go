package backup

import (
	"context"
	"slices"
	"time"
)

// ExtendLocks keeps the last good backups of a disk locked while no new ones replace them. These are the newest locked
// backup, the last backup from before a loss of data, the backups of the given cuts, and the backups on which these
// build. A cut names, for example, the last moment that is complete for all disks of a plan.
//
// ExtendLocks returns the time at which the caller must call it again. It may run concurrently with Write and Prune,
// and can be repeated after an interruption.
func (w *Writer) ExtendLocks(ctx context.Context, diskID string, cuts ...string) (next time.Time, err error) {
	c, err := w.list(ctx, diskID)
	if err == nil && len(c.Undescribed) > 0 { // the newest chain must be known
		err = c.checkNewest()
	}
	if err != nil {
		return next, err
	}
	whole, _, err := w.beforeLoss(ctx, c)
	if err != nil {
		return next, err
	}
	good := append(c.ofCuts(cuts), whole...)
	// Locks are extended long before they end, so that an outage of the cluster or the store does not end them.
	now, reserve := w.now(), min(w.Policy.Keep, w.Policy.chain())/2
	until := now.Add(w.Policy.chain()).Truncate(time.Second)
	next = until.Add(-reserve)
	extend := func(ctx context.Context, v version) error {
		return w.Store.retry(ctx, func() error { return w.Store.backend.lock(ctx, v, until) })
	}
	for _, b := range c.lastLocked(good) {
		// Only the signed time can justify skipping a backup. Anybody with the credentials could extend the lock of one
		// file, so that file's lock proves nothing about the others.
		if due := b.LockedUntil.Add(-reserve); due.After(now) {
			if due.Before(next) {
				next = due
			}
			continue
		}
		for _, prefix := range []string{b.manifestKey(), b.directory()} {
			if err := w.Store.scanParallel(ctx, prefix, func(v version) (bool, error) { return v.size >= 0, nil }, extend); err != nil {
				return time.Time{}, err
			}
		}
	}
	return next, nil
}

// lastLocked returns the backups whose locks ExtendLocks maintains. The catalog must hold only one disk.
func (c *Catalog) lastLocked(good []Backup) []Backup {
	locked := only(c.Backups, func(b Backup) bool { return !b.Broken && !b.LockedUntil.IsZero() })
	needed := map[string]bool{}
	for _, b := range good {
		needed[b.ID] = true
	}
	for i, b := range slices.Backward(locked) {
		if needed[b.ID] || i == len(locked)-1 {
			needed[b.ID], needed[b.Parent] = true, true
		}
	}
	return only(locked, func(b Backup) bool { return needed[b.ID] })
}
