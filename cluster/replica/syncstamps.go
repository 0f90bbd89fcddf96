package replica

import (
	"petal/cluster/link"
	"petal/placement"
)

// syncStamp is the last committed record of a bucket, as the head stores it before a sync point.
type syncStamp struct {
	bucket placement.Bucket
	stamp  placement.Stamp
}

// storeSyncStamp durably records that the records up to a sync point are committed here, and calls then with the mutex held.
// If an earlier attempt to rejoin is still waiting for the same record, this attempt takes its place. A member's
// attempts therefore do not pile up in a journal that is blocked. The mutex is held.
func (l *linkMember) storeSyncStamp(e *link.Effect, then func()) {
	key := syncStamp{e.Bucket, e.Stamp}
	_, queued := l.syncStamps[key]
	if l.syncStamps[key] = then; queued {
		return
	}
	l.store.AddMissing(l.id, e.Bucket, nil, e.Stamp, func(err error) {
		l.runLocked(func() {
			latest := l.syncStamps[key]
			if delete(l.syncStamps, key); err == nil {
				latest()
			}
		})
	})
}
