package transfer

import (
	"context"
	"errors"
	"fmt"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/cluster"
	"petal/cluster/meta"
)

// The source of a replica may delete a snapshot and use its name again. The replica then renames its
// older snapshot, so that one name means the same contents in both clusters and nothing is lost.

// mayRename reports whether a disk renames its snapshot when it receives another one of the same name.
func mayRename(s *meta.State, d *meta.Disk) bool {
	return d.Replica && s.Supports(meta.SnapshotRenames)
}

// freeSnapshotName renames a snapshot of a replica that has the name of the one which arrives, but other
// contents. The new name ends with the time at which the snapshot was made.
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
	return apierr.From(node.RenameSnapshot(ctx, disk, name, to))
}

// explainUsedName replaces the hint with which a cluster of an older release refuses a snapshot whose name
// its replica has already. It returns other errors unchanged.
func explainUsedName(err error, has []api.Snapshot, x *meta.Snapshot) error {
	if refused, ok := errors.AsType[*api.Error](err); ok && refused.Kind == api.Exists {
		for _, old := range has {
			if old.Name == x.Name && old.Contents != ContentsID(x) {
				return &api.Error{Kind: api.Exists, Message: fmt.Sprintf("the other cluster has an earlier snapshot %s, and cannot rename it", old),
					Advice: "upgrade all its nodes; until then, make a snapshot with another name here, or delete that one there"}
			}
		}
	}
	return err
}
