package admin

import (
	"context"
	"errors"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/cluster"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
)

// cutTimeout limits how long cutDisks retries. A cut fails temporarily if nodes are too slow, or if another
// cut of the same disk is in progress.
const cutTimeout = 5 * time.Second

// cutDisks takes snapshots or rolls disks back in one atomic step. The result is durable and published on
// return.
func (a *core) cutDisks(ctx context.Context, disks []cluster.CutDisk, labels []string) (*meta.State, error) {
	return a.cutDisksIf(ctx, disks, labels, nil)
}

// cutDisksIf is cutDisks with the condition that snapshot.Manager.TakeIf describes.
func (a *core) cutDisksIf(ctx context.Context, disks []cluster.CutDisk, labels []string, check func() error) (*meta.State, error) {
	for _, x := range disks {
		ctx = meta.BindNames(ctx, a.node.State().Disk(x.Disk))
	}
	for end := time.Now().Add(cutTimeout); ; {
		state, err := a.node.Snapshots().TakeIf(ctx, disks, labels, check)
		_, refused := errors.AsType[*api.Error](err) // by check
		// Do not retry after ErrNoQuorum. The cut may have taken effect anyway, and a rollback must not
		// happen twice.
		if refused || !job.Temporary(err) || errors.Is(err, change.ErrNoQuorum) || time.Now().After(end) {
			return state, a.publish(ctx, err)
		}
		select {
		case <-time.After(cutTimeout / 100):
		case <-ctx.Done():
			return nil, apierr.From(ctx.Err())
		}
	}
}

// rollBack performs a cut that replaces the contents of disk d. Without force, it fails if a host may use the disk. It checks that while reads
// and writes wait, so a host that logs in later never sees the former contents. The caller must have called CheckMayRollBack,
// or the hosts of a disk that was already in use would wait needlessly.
func (a *core) rollBack(ctx context.Context, d *disks.Disk, cut cluster.CutDisk, force bool) error {
	var check func() error
	if !force {
		check = func() error {
			if len(a.node.State().Exports(d.ID)) == 0 { // a silent node need not delay the cut
				return nil
			}
			return a.admit.CheckMayRollBack(ctx, d)
		}
	}
	_, err := a.cutDisksIf(ctx, []cluster.CutDisk{cut}, nil, check)
	return err
}
