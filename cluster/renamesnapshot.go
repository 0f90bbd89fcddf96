package cluster

import (
	"context"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// RenameSnapshot changes the name of a snapshot. It is durable on return, and needs
// meta.SnapshotRenames. Reads of the snapshot that are in progress may fail.
func (n *Node) RenameSnapshot(ctx context.Context, disk, name, to string) error {
	_, err := n.Propose(ctx, meta.Command(&metapb.RenameSnapshot{Disk: disk, Name: name, To: to}))
	return err
}
