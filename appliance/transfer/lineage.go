package transfer

import (
	"context"
	"slices"

	"petal/appliance/apierr"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// LatestCut returns the latest set of snapshots that were taken of all the disks at the same moment, or nil.
// The result has the same order as disks. It ignores snapshots from which a disk no longer descends because
// of a rollback.
func LatestCut(s *meta.State, ids []meta.ID) []*disks.Snapshot {
	var cut []*disks.Snapshot
	for _, first := range history(s, ids[0]) {
		if first.Internal() {
			continue
		}
		cut = append(cut[:0], first)
		for _, id := range ids[1:] {
			past := history(s, id)
			if at := slices.IndexFunc(past, func(x *disks.Snapshot) bool { return x.Cut == first.Cut }); at >= 0 {
				cut = append(cut, past[at])
			}
		}
		if len(cut) == len(ids) {
			return cut
		}
	}
	return nil
}

// history returns the snapshots from which a disk descends, the latest first.
func history(s *meta.State, disk meta.ID) []*disks.Snapshot {
	if d := s.DiskByID(disk); d != nil {
		return snapshotsUpTo(s, disk, d.Family, d.Epoch)
	}
	return nil // deleted concurrently
}

// snapshotsUpTo returns the snapshots of a disk from which an epoch descends, the latest first.
func snapshotsUpTo(s *meta.State, disk meta.ID, family placement.Family, epoch placement.Epoch) []*disks.Snapshot {
	line := s.Family(family).Lineage(epoch)
	all := slices.DeleteFunc(s.Snapshots(disk), func(x *disks.Snapshot) bool { return x.Family != family || !slices.Contains(line, x.Epoch) })
	slices.Reverse(all)
	return all
}

// AwaitsExport reports whether a disk was taken over from another cluster but is not exported yet.
func AwaitsExport(s *meta.State, d *disks.Disk) bool {
	past := history(s, d.ID)
	return !d.Replica && len(s.Exports(d.ID)) == 0 && len(past) > 0 && isReceived(past[0])
}

// isReceived reports whether a snapshot was created from a stream.
func isReceived(x *disks.Snapshot) bool { return ContentsID(x) != meta.UUID(x.AsDisk().ID) }

// The source of a replica may delete a snapshot and use its name again. When the new snapshot arrives, the
// replica renames its older one. Each name then means the same contents in both clusters, and nothing is
// lost.

// mayRename reports whether a disk renames its snapshot when it receives another one with the same name.
func mayRename(s *meta.State, d *disks.Disk) bool {
	return d.Replica && s.Supports(change.SnapshotRenames)
}

// freeSnapshotName renames a replica's snapshot if it has the same name as the arriving snapshot but
// different contents. The new name ends with the snapshot's creation time.
func freeSnapshotName(ctx context.Context, node *cluster.Node, disk, name, contents string) error {
	s := node.State()
	d := s.Disk(disk)
	if d == nil || !mayRename(s, d) {
		return nil
	}
	old := s.Snapshot(d.ID, name)
	if old == nil || ContentsID(old) == contents {
		return nil
	}
	const longest = 36 // leaves room for the time and a number
	to := s.UnusedSnapshotName(name[:min(len(name), longest)]+"-"+old.Created.UTC().Format("2006-01-02T15:04:05Z"), d.ID)
	_, err := node.Propose(meta.BindSnapshot(ctx, d, old), meta.Command(&metapb.RenameSnapshot{Disk: disk, Name: name, To: to}))
	return apierr.From(err)
}
