package backup

import (
	"context"
	"slices"
	"time"
)

// ExtendLocks keeps the last good backups of a disk locked while no new ones replace them. These are the newest locked
// backup, the locked backup of the given cut, and the backups on which the two build. The cut names the last moment
// that is complete for all disks of a plan, and may be empty.
//
// ExtendLocks returns the time at which the caller must call it again. It may run concurrently with Write and Prune,
// and can be repeated after an interruption.
func (w *Writer) ExtendLocks(ctx context.Context, diskID, cut string) (next time.Time, err error) {
	c, err := w.list(ctx, diskID)
	if err != nil {
		return next, err
	}
	// Locks are extended long before they end, so that an outage of the cluster or the store does not end them.
	now, reserve := w.now(), min(w.Policy.Keep, w.Policy.chain())/2
	until := now.Add(w.Policy.chain()).Truncate(time.Second)
	next = until.Add(-reserve)
	extend := func(ctx context.Context, v version) error {
		return w.Store.retry(ctx, func() error { return w.Store.backend.lock(ctx, v, until) })
	}
	for _, b := range c.lastLocked(cut) {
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
func (c *Catalog) lastLocked(cut string) []Backup {
	locked := only(c.Backups, func(b Backup) bool { return !b.Broken && !b.LockedUntil.IsZero() })
	needed := map[string]bool{}
	for i, b := range slices.Backward(locked) {
		if needed[b.ID] || i == len(locked)-1 || cut != "" && b.Cut == cut {
			needed[b.ID], needed[b.Parent] = true, true
		}
	}
	return only(locked, func(b Backup) bool { return needed[b.ID] })
}
