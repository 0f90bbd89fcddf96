package snapshot

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/meta/disks"
	"petal/cluster/meta/plans"
)

// TestPeriods checks the times at which schedules are due, especially around the days on which the clocks change.
func TestPeriods(t *testing.T) {
	const halfPastTwo = 150 * time.Minute
	for _, c := range []struct {
		name, zone string
		every, at  time.Duration
		from       string // in UTC
		want       []string
	}{
		{"no zone", "", day, 0, "2026-03-28 12:00", []string{"03-28 00:00Z", "03-29 00:00Z"}},
		{"a skipped time", "Europe/Berlin", day, halfPastTwo, "2026-03-28 12:00", []string{"03-28 02:30+01:00", "03-29 03:30+02:00", "03-30 02:30+02:00"}},
		{"a repeated time", "Europe/Berlin", day, halfPastTwo, "2026-10-24 12:00", []string{"10-24 02:30+02:00", "10-25 02:30+02:00", "10-26 02:30+01:00"}},
		{"after the change", "America/New_York", day, 9 * time.Hour, "2026-10-31 20:00", []string{"10-31 09:00-04:00", "11-01 09:00-05:00"}},
		{"weekly", "Pacific/Auckland", 7 * day, time.Hour, "2026-04-01 00:00", []string{"03-30 01:00+13:00", "04-06 01:00+12:00"}},
		{"half an hour's offset", "Asia/Kolkata", 6 * time.Hour, 20 * time.Hour, "2026-01-01 00:00", []string{"01-01 02:00+05:30", "01-01 08:00+05:30"}},
		{"a repeated hour", "Europe/Berlin", time.Hour, 0, "2026-10-25 00:10", []string{"10-25 02:00+02:00", "10-25 02:00+01:00", "10-25 03:00+01:00"}},
	} {
		zone, err := LoadZone(c.zone)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for now, _ := time.Parse("2006-01-02 15:04", c.from); len(got) < len(c.want); now = now.Add(5 * time.Minute) {
			start, end := period(&plans.Schedule{Every: c.every, At: c.at}, zone, now)
			if start.After(now) || !end.After(now) {
				t.Fatalf("%s: %v is not between %v and %v", c.name, now, start, end)
			}
			got = slices.Compact(append(got, start.Format("01-02 15:04Z07:00")))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: due at %v, want %v", c.name, got, c.want)
		}
	}
}

// TestDaysOfAZone checks that the snapshot which is kept for a day is the last one before midnight in the schedule's zone.
func TestDaysOfAZone(t *testing.T) {
	zone, _ := LoadZone("Asia/Tokyo")
	var all []*disks.Snapshot
	for i := range 48 {
		all = append(all, &disks.Snapshot{Created: time.Date(2026, 3, 18, 12-i, 0, 0, 0, zone)})
	}
	gone := expired(all, plans.Keep{Daily: 2}, zone)
	if lateEvening := all[13]; len(gone) != 46 || slices.Contains(gone, lateEvening) {
		t.Errorf("%d snapshots have expired; want 46, without that of %v", len(gone), lateEvening.Created)
	}
}
