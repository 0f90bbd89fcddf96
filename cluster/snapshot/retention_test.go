package snapshot

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta/disks"
	"petal/cluster/meta/plans"
	"petal/tools/testenv"
)

// TestExpired checks that the newest snapshot of each period stays, among snapshots that were taken every
// hour.
func TestExpired(t *testing.T) {
	now := time.Date(2026, 3, 18, 12, 0, 0, 0, time.UTC) // a Wednesday
	var all []*disks.Snapshot
	for i := range 24 * 100 {
		at := now.Add(-time.Duration(i) * time.Hour)
		all = append(all, &disks.Snapshot{Name: at.Format("01-02T15"), Created: at})
	}
	for _, c := range []struct {
		keep plans.Keep
		want []string
	}{
		{plans.Keep{}, []string{"03-18T12"}}, // the newest one always stays
		{plans.Keep{Last: 2}, []string{"03-18T12", "03-18T11"}},
		{plans.Keep{Hourly: 3}, []string{"03-18T12", "03-18T11", "03-18T10"}},
		{plans.Keep{Hourly: 2, Daily: 3}, []string{"03-18T12", "03-18T11", "03-17T23", "03-16T23"}},
		{plans.Keep{Weekly: 3}, []string{"03-18T12", "03-15T23", "03-08T23"}},
		{plans.Keep{Daily: 1, Monthly: 3}, []string{"03-18T12", "02-28T23", "01-31T23"}},
	} {
		gone := expired(all, c.keep, time.UTC)
		var left []string
		for _, x := range all {
			if !slices.Contains(gone, x) {
				left = append(left, x.Name)
			}
		}
		if !slices.Equal(left, c.want) {
			t.Errorf("%+v keeps %v, not %v", c.keep, left, c.want)
		}
		kept := slices.DeleteFunc(slices.Clone(all), func(x *disks.Snapshot) bool { return slices.Contains(gone, x) })
		if again := expired(kept, c.keep, time.UTC); len(again) > 0 {
			t.Errorf("%+v deletes more when it looks again: %v", c.keep, fmt.Sprint(len(again)))
		}
	}
}

// TestExpiredWithWrongClocks checks the retention of daily snapshots when the clock is wrong by a year for
// three days.
func TestExpiredWithWrongClocks(t *testing.T) {
	testenv.PastLoss(t)
	for _, years := range []int{-1, 1} {
		var all []*disks.Snapshot
		for day := range 30 {
			at := time.Date(2026, 3, 1+day, 0, 0, 0, 0, time.UTC)
			if day >= 10 && day < 13 {
				at = at.AddDate(years, 0, 0)
			}
			all = slices.Insert(all, 0, &disks.Snapshot{Name: fmt.Sprint(day), Created: at})
			gone := expired(all, plans.Keep{Daily: 7}, time.UTC)
			all = slices.DeleteFunc(all, func(x *disks.Snapshot) bool { return slices.Contains(gone, x) })
			for i := range min(7, day+1) {
				if i >= len(all) || all[i].Name != fmt.Sprint(day-i) {
					t.Fatalf("%+d years: on day %d the snapshot of day %d is gone", years, day, day-i)
				}
			}
			if len(all) > 14 || day >= 19 && len(all) != 7 {
				t.Errorf("%+d years: %d snapshots are kept on day %d", years, len(all), day)
			}
		}
	}
	month := func(year, m int) *disks.Snapshot {
		return &disks.Snapshot{Created: time.Date(year, time.Month(m), 9, 0, 0, 0, 0, time.UTC)}
	}
	for _, wrong := range []int{1970, 2040} { // for a few minutes in March
		all := []*disks.Snapshot{month(2026, 3), month(wrong, 1), month(2026, 3), month(2026, 2), month(2026, 1)}
		if gone := expired(all, plans.Keep{Monthly: 3}, time.UTC); len(gone) > 0 {
			t.Errorf("a snapshot from %d displaces that of %v", wrong, gone[0].Created)
		}
	}
}
