package snapshot

import (
	"fmt"
	"time"
	_ "time/tzdata" // schedules must also work on a machine without /usr/share/zoneinfo

	"petal/cluster/job"
	"petal/cluster/meta/change"
	"petal/cluster/meta/plans"
)

const day = 24 * time.Hour

// LoadZone returns the time zone of a schedule. The empty name means UTC. The name "Local" is refused, because it would
// mean something different on each node.
func LoadZone(name string) (*time.Location, error) {
	zone, err := time.LoadLocation(name)
	if err != nil || name == "Local" || name == "localtime" {
		return nil, job.Explain(change.ErrInvalid, fmt.Sprintf("the time zone %q is unknown", name),
			"use a name that `timedatectl list-timezones` prints, such as Europe/Berlin")
	}
	return zone, nil
}

// period returns the two consecutive snapshot times of a schedule for which start <= now < end.
//
// An interval of whole days follows the calendar, so each interval has exactly one snapshot even when daylight saving
// time begins or ends. A shorter interval follows the present offset from UTC, so that snapshots continue during an
// hour that occurs twice.
func period(x *plans.Schedule, zone *time.Location, now time.Time) (start, end time.Time) {
	wall := wallTime(now, zone)
	slot := wall.Add(-x.At).Truncate(x.Every).Add(x.At)
	if x.Every%day != 0 {
		start = now.Add(slot.Sub(wall)).In(zone)
		return start, start.Add(x.Every)
	}
	for firstTime(slot, zone).After(now) {
		slot = slot.Add(-x.Every)
	}
	for !firstTime(slot.Add(x.Every), zone).After(now) {
		slot = slot.Add(x.Every)
	}
	return firstTime(slot, zone), firstTime(slot.Add(x.Every), zone)
}

// wallTime returns what the clocks of a zone show at t, as a time in UTC.
func wallTime(t time.Time, zone *time.Location) time.Time {
	_, offset := t.In(zone).Zone()
	return t.UTC().Add(time.Duration(offset) * time.Second)
}

// firstTime returns the first moment at which the clocks of a zone show the time "wall". If the clocks skip
// that time, it returns the moment at which they would have shown it without the skip.
func firstTime(wall time.Time, zone *time.Location) time.Time {
	withOffsetAt := func(t time.Time) time.Time { return wall.Add(t.Sub(wallTime(t, zone))).In(zone) }
	before, after := withOffsetAt(wall.Add(-day)), withOffsetAt(wall.Add(day))
	if !wallTime(before, zone).Equal(wall) && wallTime(after, zone).Equal(wall) {
		return after
	}
	return before
}
