package snapshot

import (
	"fmt"
	"slices"

	"petal/cluster/job"
	"petal/cluster/meta/disks"
	"petal/cluster/phrase"
)

// gapItems returns one item for each gmap with disks whose current epoch is hidden by a gap (disks.Gap).
// Writes to the gap wait until a cut has given the disk a new epoch, and the item makes that cut. If another
// node makes the cut too, the disk only gets an extra epoch, which is merged later. A replica needs no cut,
// because it takes no writes.
func (m *Manager) gapItems() (items []job.Item) {
	s := m.c.State()
	var gmaps []uint32
	names := map[uint32][]string{}
	cuts := map[uint32][]CutDisk{}
	for _, d := range s.Disks() {
		if !d.Gaps.Hide(d.Epoch) || d.Replica || d.Held {
			continue
		}
		gmap := s.Family(d.Family).GMap
		if !slices.Contains(gmaps, gmap) {
			gmaps = append(gmaps, gmap)
		}
		if len(names[gmap]) < disks.MaxCutDisks {
			names[gmap] = append(names[gmap], d.Name)
			cuts[gmap] = append(cuts[gmap], CutDisk{Disk: d.Name, ID: d.ID})
		}
	}
	for _, gmap := range gmaps {
		items = append(items, job.Item{
			Subject: fmt.Sprint(gmap), Name: "making the lost parts of " + phrase.Named("disk", names[gmap]) + " writable",
			Run: func(t *job.Task) error { return m.take(t, cuts[gmap]) },
		})
	}
	return items
}
