package meta

import (
	"bytes"
	"context"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
)

type boundKey struct{}

// BindNames returns a context for work that has looked up disks, and will refer to them by name. A proposal or a cut with
// that context fails with change.ErrInUse if another disk has taken one of the names. Nil disks are ignored.
func BindNames(ctx context.Context, to ...*disks.Disk) context.Context {
	bound := slices.Clone(boundNames(ctx))
	for _, d := range to {
		if d != nil {
			bound = append(bound, &metapb.BoundName{Name: d.Name, Disk: d.ID[:]})
		}
	}
	return context.WithValue(ctx, boundKey{}, bound)
}

// BindSnapshot is like BindNames, but also binds the name of a snapshot of d.
func BindSnapshot(ctx context.Context, d *disks.Disk, x *disks.Snapshot) context.Context {
	name := &metapb.BoundName{Name: d.Name, Disk: d.ID[:], Snapshot: x.Name, Cut: x.Cut[:]}
	return context.WithValue(ctx, boundKey{}, append(slices.Clone(boundNames(ctx)), name))
}

func boundNames(ctx context.Context) []*metapb.BoundName {
	bound, _ := ctx.Value(boundKey{}).([]*metapb.BoundName)
	return bound
}

// CheckNames returns change.ErrInUse if a name that the context binds means another disk or snapshot in s.
func (s *State) CheckNames(ctx context.Context) error { return s.checkNames(boundNames(ctx)) }

// Prepare gives cmd the caller and the bound names of the context, and returns the error of CheckNames. Apply checks the
// names again, because s may be outdated. That needs change.BoundNames. Prepare also refuses to export a disk that is in transfer.
func (s *State) Prepare(ctx context.Context, cmd *metapb.Command) error {
	if caller := change.CallerOf(ctx); caller != "" {
		cmd.Caller = caller
	}
	if s.Supports(change.BoundNames) {
		cmd.Names = boundNames(ctx)
	}
	exported := []string{cmd.GetMapLun().GetDisk()}
	for _, gift := range cmd.GetChangeHost().GetGive() {
		exported = append(exported, gift.Disk)
	}
	for _, name := range exported {
		if d := s.Disk(name); d != nil && d.InTransfer() {
			return disks.RefuseInTransfer(d)
		}
	}
	return s.CheckNames(ctx)
}

func (s *State) checkNames(bound []*metapb.BoundName) error {
	for _, b := range bound {
		d := s.Disk(b.Name)
		if d == nil {
			continue
		}
		if !bytes.Equal(d.ID[:], b.Disk) {
			return change.Refuse(change.ErrInUse, disks.DiskThing(b.Name), "another disk has taken this name while the command was running",
				"check the names with `petal disk list` before you repeat the command")
		}
		if x := s.Snapshot(d.ID, b.Snapshot); x != nil && !bytes.Equal(x.Cut[:], b.Cut) {
			return change.Refuse(change.ErrInUse, disks.SnapshotThing(b.Name, b.Snapshot), "another snapshot has taken this name while the command was running",
				"check the names with `petal snapshot list` before you repeat the command")
		}
	}
	return nil
}
