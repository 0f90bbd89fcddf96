package snapshot

import (
	"slices"
	"time"

	"petal/cluster/meta/disks"
	"petal/cluster/meta/plans"
)

// expired returns the snapshots that a schedule does not keep. The list "all" must be ordered as by
// meta.State.Scheduled, newest first. Days, weeks and months begin at midnight in zone.
func expired(all []*disks.Snapshot, keep plans.Keep, zone *time.Location) []*disks.Snapshot {
	kept := map[*disks.Snapshot]bool{}
	for _, snap := range all[:min(len(all), max(1, keep.Last))] {
		kept[snap] = true
	}
	keepPeriods(kept, all, keep.Hourly, func(t time.Time) time.Time { return t.Truncate(time.Hour) })
	keepPeriods(kept, all, keep.Daily, func(t time.Time) time.Time { return wallTime(t, zone).Truncate(day) })
	keepPeriods(kept, all, keep.Weekly, func(t time.Time) time.Time { return wallTime(t, zone).Truncate(7 * day) }) // the zero Time is a Monday
	keepPeriods(kept, all, keep.Monthly, func(t time.Time) time.Time {
		year, month, _ := t.In(zone).Date()
		return time.Date(year, month, 1, 0, 0, 0, 0, time.UTC)
	})
	return slices.DeleteFunc(slices.Clone(all), func(x *disks.Snapshot) bool { return kept[x] })
}

// keepPeriods marks the newest snapshot of each of the last n periods. The function "start" returns the
// beginning of the period that contains a time.
//
// After a clock error, a snapshot can have a later time than one that was taken after it, and it is unknown
// which of the two times is wrong. The period of such an out-of-order snapshot is not one of the n regular
// periods. Up to n of these extra periods are kept in addition, until the snapshots taken after them fill all
// n regular periods. Snapshots with a wrong time therefore never displace the others, and they all expire
// eventually.
func keepPeriods(kept map[*disks.Snapshot]bool, all []*disks.Snapshot, n int, start func(time.Time) time.Time) {
	var previous, earliest time.Time
	regular, extra := 0, 0
	for _, snap := range all {
		period := start(snap.Created.UTC())
		switch {
		case regular == n:
			return
		case regular == 0 || period.Before(earliest):
			regular, earliest = regular+1, period
		case period.Equal(previous) || extra == n:
			continue
		default:
			extra++
		}
		kept[snap], previous = true, period
	}
}
