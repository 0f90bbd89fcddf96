package admin

import (
	"context"
	"fmt"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/cluster"
	"petal/cluster/meta"
)

// The purposes of temporary snapshots. A snapshot's name begins with its purpose.
const (
	forCopy   = "copy"
	forExport = "export"
)

// cleanupTimeout is how long a request waits for the deletion of its temporary snapshot.
const cleanupTimeout = 3 * time.Second

// withSnapshot makes a temporary snapshot of a disk, calls use with its name, and deletes the snapshot unless a copy is
// reading it. If that fails, or this node dies, the cluster deletes it later (see cluster.ReserveSnapshot).
func (a *core) withSnapshot(ctx context.Context, disk, purpose string, use func(snapshot string) error) error {
	x := cluster.ReserveSnapshot(a.node, purpose)
	defer x.Release()
	if _, err := a.cutDisks(ctx, []cluster.CutDisk{{Disk: disk, Snapshot: x.Name}}, []string{x.Label}); err != nil {
		return err
	}
	err := use(x.Name)
	if purpose != forCopy || err != nil {
		cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		_ = a.node.DeleteSnapshot(cleanup, disk, x.Name) // the cluster tries again
	}
	return err
}

// checkNoExport refuses to delete a disk that `petal disk export` is reading.
func checkNoExport(s *meta.State, d *meta.Disk) error {
	for _, x := range s.Snapshots(d.ID) {
		if _, temporary := x.Owner(); temporary && strings.HasPrefix(x.Name, forExport) {
			return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("disk %q is being written to an image", d.Name),
				Advice: "wait until `petal disk export` has finished, or add --snapshots to delete the disk and make the export fail"}
		}
	}
	return nil
}
