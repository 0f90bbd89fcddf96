package snapshot

import (
	"testing"
	"time"

	"petal/cluster/meta/disks"
)

// The text rounds the share down and the usual share up, so that it never overstates the difference.
func TestAlarmText(t *testing.T) {
	const since = " of its data was overwritten or discarded since snapshot monday"
	base := &disks.Snapshot{Name: "monday", Created: time.Unix(1e9, 0)}
	for _, c := range []struct {
		found Unusual
		age   time.Duration
		want  string
	}{
		{Unusual{Share: 1000, Usual: 50, Learning: true}, 59 * time.Second, "100%" + since},
		{Unusual{Share: 999, Usual: 50}, 0, "99%" + since + " (usual at this time of day: up to 5%)"},
		{Unusual{Share: 500, Usual: 51}, 150 * time.Second, "50%" + since + ", within 2m (usual at this time of day: up to 6%)"},
	} {
		if got := alarmText(&c.found, base, base.Created.Add(c.age)); got != c.want {
			t.Errorf("%+v after %v:\n got %s\nwant %s", c.found, c.age, got, c.want)
		}
	}
}
