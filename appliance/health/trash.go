package health

import (
	"fmt"
	"slices"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
)

// checkTrash reports the entries of the trash that cannot be restored whole. The other conditions of disks and snapshots
// leave out the trash, so that deleting a damaged disk ends them.
func checkTrash(c *checker) {
	if !c.Cluster.Quorum { // the state may be outdated
		return
	}
	j := NewDisks(c.s, true)
	damaged := func(x *disks.Snapshot) bool {
		state := j.OfParts(x)
		return state == api.SnapshotLost || state == api.DiskUnavailable || j.lost()[contents{x.Disk, x.Name}] > 0
	}
	for _, d := range c.s.Trash() {
		if d.Trash.Ending || !damaged(&disks.Snapshot{Disk: d.ID, Family: d.Family, Loss: d.Loss}) && !slices.ContainsFunc(c.s.Snapshots(d.ID), damaged) {
			continue
		}
		fixes := []api.Fix{look("if you need the data, bring back the nodes and drives that are out of service, or restore the entry to see what is lost",
			"petal disk trash restore "+d.Name+" --as NEW")}
		if c.s.Removable(d) {
			fixes = append(fixes, lossyFix("if nobody needs it, delete the entry", "petal disk trash empty "+d.Name))
		}
		c.add(trashDamaged, subjectOf(c.s, disks.AboutDisk(d)),
			fmt.Sprintf("a part of %s in the trash is lost or unavailable: hosts are not affected, but it cannot be restored whole", d.Name), fixes...)
	}
}

// removable reports whether the named entry is in the trash, and can be deleted.
func removable(s *meta.State, name string) bool {
	d := s.DiskOrEntry(name)
	return d != nil && d.Trash != nil && s.Removable(d)
}
