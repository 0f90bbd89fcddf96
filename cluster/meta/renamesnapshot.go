package meta

import (
	"fmt"

	"petal/cluster/meta/metapb"
)

// renameSnapshot changes the name of a snapshot. Clones and replications refer to a snapshot by its
// identity, so they are not affected. Copies and references use the name, so they prevent it.
func (n *State) renameSnapshot(c *metapb.RenameSnapshot) error {
	d, old, err := n.namedSnapshot(c.Disk, c.Name)
	if err != nil {
		return err
	}
	switch copied := n.CopyOf(d.ID); {
	case copied != nil && copied.reads(c.Name):
		return beingCopied(snapshotThing(d.Name, c.Name), copied)
	case old.Internal():
		return refuse(ErrInUse, snapshotThing(d.Name, c.Name), "petal uses it for a copy", "wait until the copy is complete")
	}
	if err := CheckSnapshotName(c.To); err != nil {
		return err
	}
	if err := n.CheckCut(d, c.To, ""); err != nil {
		return err
	}
	renamed := *old
	renamed.Name = c.To
	n.snapshots.remove(snapshotKey{d.ID, c.Name})
	n.snapshots.set(snapshotKey{d.ID, c.To}, &renamed)
	return nil
}

// UnusedSnapshotName returns name, with a number appended if one of the disks has such a snapshot.
func (s *State) UnusedSnapshotName(name string, disks ...ID) string {
	for i, try := 2, name; ; i++ {
		used := false
		for _, id := range disks {
			used = used || s.Snapshot(id, try) != nil
		}
		if !used {
			return try
		}
		try = fmt.Sprintf("%s-%d", name, i)
	}
}
