package cluster

import (
	"context"
	"slices"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
)

type boundKey struct{}

// BindNames returns a context for a request that has looked up disks, and will refer to them by name after a wait. A
// proposal or a cut with that context fails with change.ErrInUse if this node knows that another disk has taken one of the
// names. Nil disks are ignored.
func BindNames(ctx context.Context, to ...*disks.Disk) context.Context {
	bound, _ := ctx.Value(boundKey{}).([]*disks.Disk)
	return context.WithValue(ctx, boundKey{}, slices.DeleteFunc(slices.Concat(bound, to), func(d *disks.Disk) bool { return d == nil }))
}

// checkNames returns an error if a name that BindNames has bound means another disk in s.
func checkNames(ctx context.Context, s *meta.State) error {
	bound, _ := ctx.Value(boundKey{}).([]*disks.Disk)
	for _, d := range bound {
		if now := s.Disk(d.Name); now != nil && now.ID != d.ID {
			return change.Refuse(change.ErrInUse, disks.DiskThing(d.Name), "another disk has taken this name while the command was running",
				"check the names with `petal disk list` before you repeat the command")
		}
	}
	return nil
}
