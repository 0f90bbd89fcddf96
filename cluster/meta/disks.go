package meta

import (
	"slices"

	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
)

// These commands create and delete disks, to which targets and plans refer. cut.go and trash.go hold the others.

func (n edit) createDisk(c *metapb.CreateDisk) error {
	// Released versions check a new copy before it has its ID. No real disk has the zero ID, but a log may name it.
	if err := n.disks().CreateDisk(c, len(n.Exports(ID{})) > 0); err != nil {
		return err
	}
	return n.exports().ExportNewDisk(c)
}

func (n edit) deleteDisk(c *metapb.DeleteDisk) error {
	protected, others := n.snapshotsOfPolicies(c.Name)
	d, err := n.DiskToDelete(&metapb.DeleteDisk{Name: c.Name, Snapshots: c.Snapshots || !others})
	if err != nil {
		return err
	}
	n.exports().KeepExports(d.ID)
	n.exports().Unexport(d, c.InUse)
	if n.goesIntoTrash(d, c.Trash, protected) {
		if c.Trash == metapb.TrashRule_TRASH_KEEP {
			n.plans().RememberPlans(d.ID)
		}
		n.plans().Unplan(d.ID)
		if err := n.makeRoomInTrash(d.Name, c.Trash); err != nil {
			return err
		}
		n.disks().TrashDisk(d)
		return nil
	}
	snapshots := n.Snapshots(d.ID)
	n.disks().DropData(d)
	if err := n.CheckUnreferenced(d, snapshots); err != nil {
		return err
	}
	n.forgetDisk(d)
	if !n.IsQuiet(d.Name) {
		n.Log("disk.deleted", disks.AboutDisk(d), "deleted disk %s (%s)", d.Name, phrase.Size(d.Size))
	}
	return nil
}

// goesIntoTrash reports whether the trash keeps a disk that is deleted. protected means that policies have taken snapshots of it.
func (s *State) goesIntoTrash(d *disks.Disk, rule metapb.TrashRule, protected bool) bool {
	if rule == metapb.TrashRule_TRASH_BYPASS || rule == metapb.TrashRule_TRASH_KEEP && s.IsView(d) {
		return false
	}
	return s.UsesTrash(d) || protected && s.HasLocks(d.ID) // a policy keeps adding locks, so the deletion cannot wait for them
}

// snapshotsOfPolicies reports whether the named disk has snapshots that policies have taken, and whether it has others that are not internal.
func (s *State) snapshotsOfPolicies(name string) (some, others bool) {
	d := s.Disk(name)
	if d == nil {
		return false, false
	}
	count := len(s.PolicySnapshots(d.ID))
	return count > 0, len(slices.DeleteFunc(s.Snapshots(d.ID), (*disks.Snapshot).Internal)) > count
}

// followPolicies gives the disks that differ from the state old the protection that policies demand.
func (n edit) followPolicies(old *State) { n.plans().FollowPolicies(&old.Plans, uses{old, n.State}) }

// uses implements plans.Uses for the step between two states.
type uses struct{ old, now *State }

func (u uses) Prefixes() []string {
	return conv.Map(u.now.Access(), func(a logins.Access) string { return a.Prefix })
}

func (u uses) Exported(disk ID) bool { return len(u.now.Exports(disk)) > 0 }

func (u uses) InChangedTargets() (ids []ID) {
	u.now.TargetsSince(&u.old.Rules, func(_, t *exports.Target) {
		if t != nil {
			ids = append(ids, conv.Map(t.LUNs, func(l exports.LUN) ID { return l.Disk })...)
		}
	})
	return ids
}

// forgetDisk removes a disk from all parts of the state. The disk must be in no target, and its data must have been
// dropped or given to another disk.
func (n edit) forgetDisk(d *disks.Disk) {
	n.plans().RemoveAutoLock(d, "the disk was deleted")
	n.plans().Unplan(d.ID)
	n.plans().ForgetPlans(d.ID)
	n.exports().DropGuard(d.ID)
	n.disks().Forget(d)
}
