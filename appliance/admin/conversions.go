package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/phrase"
	"petal/placement"
)

// rewrite flattens a clone or changes the scheme, the classes or the home of a disk, if c asks for that. It starts a copy
// of the disk and its snapshots. When the copy is complete, it replaces their data. Asking for the scheme that the disk
// already has normally does nothing. But rewrite starts a copy if an earlier change left some snapshots in an old scheme, or
// if the disk should be spread over more links. The copy gets the given labels.
func (a diskService) rewrite(ctx context.Context, d *disks.Disk, c api.DiskChange, labels []string) (err error) {
	s := a.node.State()
	_, clone := originOf(s, d)
	if c.Flatten && !clone {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("disk %q is not a clone, so there is nothing to flatten", d.Name),
			Advice: "`petal disk list` shows the origin of each clone"}
	}
	g := s.PlacementOf(d.Family)
	if c.Scheme == nil && c.Home == nil && c.Class == nil && c.SealedClass == nil && !c.Flatten {
		return nil
	}
	scheme, classes, err := a.layout(ctx, g, valueOf(c.Scheme), valueOf(c.Class), valueOf(c.SealedClass))
	if err != nil {
		return err
	}
	to := cluster.DiskSpec{Name: fmt.Sprintf("%s.copy-%x", d.Name[:min(len(d.Name), 50)], d.ID[:3]),
		FromDisk: d.Name, Copy: true, Replaces: true, Scheme: scheme, Classes: &classes, Home: g.Home, Labels: labels}
	if running := s.CopyOf(d.ID); running != nil && running.Copy.Replaces {
		return checkSameConversion(s, d, running, c, to)
	}
	if c.Home != nil {
		if to.Home, err = resolveHome(s, d, classes.Copies, *c.Home); err != nil {
			return err
		}
	}
	moving := slices.DeleteFunc(s.Snapshots(d.ID), func(x *disks.Snapshot) bool { return !x.Convertible() || !s.Supports(change.Conversions) })
	switch {
	case scheme != g.Scheme.String() || classes != g.Classes || to.Home != g.Home:
	case !d.Replica && s.CopyOf(d.ID) == nil && len(moving) > 0 && moving[0].Family != d.Family:
	case c.Scheme != nil && slices.ContainsFunc(s.DisksToSpread(time.Now()), func(x *disks.Disk) bool { return x.ID == d.ID }):
	case !c.Flatten:
		return nil
	}
	if c.Home == nil && to.Home != 0 && !slices.Contains(layout.NodesWith(s.Destinations(time.Now()), classes.Copies), s.Node(to.Home)) {
		if to.Home, err = resolveHome(s, d, classes.Copies, api.AutoHome); err != nil {
			return err
		}
		api.Warn(ctx, fmt.Sprintf("the home of disk %s will be %s, because %s accepts no data%s",
			d.Name, s.NameOf(to.Home), s.NameOf(g.Home), s.InClass(classes.Copies)))
	}
	if err := a.checkSnapshotsMove(ctx, s, d, moving, to); err != nil {
		return err
	}
	if err := a.checkCopySpace(ctx, d.Name, to); err != nil {
		return err
	}
	_, err = a.node.CreateDisk(meta.BindNames(ctx, d), to)
	if err := a.commit(ctx, err, "disk rewrite started", "disk", d.Name, "scheme", scheme, "class", classes.Copies.String()); err != nil {
		return err
	}
	warnUnfitHome(ctx, s, to)
	if kind, err := placement.ParseScheme(scheme); err == nil {
		warnAboutScheme(ctx, s, d.Name, kind)
	}
	warnLeftBehind(ctx, s, d, moving)
	return nil
}

func valueOf(text *string) string {
	if text == nil {
		return ""
	}
	return *text
}

// checkSameConversion returns an error unless the running copy, which will replace the data of d, has the scheme, the
// classes and the home that c asks for. A command that was interrupted can therefore be repeated. The argument "to" has
// the resolved scheme and classes of c.
func checkSameConversion(s *meta.State, d, running *disks.Disk, c api.DiskChange, to cluster.DiskSpec) error {
	g, home := s.PlacementOf(running.Family), api.NoHome
	if g.Home != 0 {
		home = s.NameOf(g.Home)
	}
	sameHome := c.Home == nil || cmp.Or(*c.Home, api.NoHome) == home || *c.Home == api.AutoHome && g.Home != 0
	sameClasses := (c.Class == nil || to.Classes.Copies == g.Classes.Copies) && (c.SealedClass == nil || to.Classes.Shards == g.Classes.Shards)
	if sameHome && sameClasses && (c.Scheme == nil || to.Scheme == g.Scheme.String()) {
		return nil
	}
	target := g.Scheme.String() + s.OnClasses(g.Classes)
	if g.Home != 0 || c.Home != nil {
		target += " and the home " + home
	}
	return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("disk %q is already being converted, to the scheme %s", d.Name, target),
		Advice: "wait for that conversion, or cancel it: `petal disk delete " + running.Name + "`"}
}

// checkSnapshotsMove returns an error if the snapshots of a disk cannot be copied to a scheme, because a
// snapshot is unreadable or there is not enough space.
func (a diskService) checkSnapshotsMove(ctx context.Context, s *meta.State, d *disks.Disk, moving []*disks.Snapshot, to cluster.DiskSpec) error {
	kind, err := placement.ParseScheme(to.Scheme)
	if err != nil || len(moving) == 0 {
		return nil // the cluster refuses an invalid scheme
	}
	sizeOf := a.stored(ctx, 0)
	states, stored := health.NewDisks(s, true), sizeOf(d.Family, d.Epoch)
	for _, x := range moving {
		stored += sizeOf(x.Family, x.Epoch)
		if state := states.OfParts(x); x.Family != d.Family && (state == api.DiskUnavailable || state == api.SnapshotLost) {
			return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("disk %q cannot be converted: its snapshot %s is %s", d.Name, x.Name, state),
				Advice: "`petal status --cluster` shows how to restore or delete the snapshot"}
		}
	}
	free, err := a.freeSpace(ctx, s, kind, to)
	if err == nil && stored > dataIn(free, kind, *to.Classes) {
		return noSpaceForCopy(s, d.Name+" and its snapshots", to, free)
	}
	return err
}

// noSpaceForCopy returns the error for a copy that does not fit. free is the result of freeSpace.
func noSpaceForCopy(s *meta.State, source string, to cluster.DiskSpec, free uint64) error {
	nodes, advice := "the nodes", "add a node, add a drive"
	if to.Home != 0 {
		nodes, advice = "the home "+s.NameOf(to.Home)+" and its partners", "choose another home, add a drive to the fullest of these nodes"
	}
	return &api.Error{Kind: api.NoSpace,
		Message: fmt.Sprintf("there is not enough space for a copy of %s: %s have only %s%s left",
			source, nodes, phrase.Size(free), s.InClass(to.Classes.Shards)),
		Advice: advice + " (`" + health.BrickAddCommand(s, to.Classes.Shards) + "`), or delete unneeded snapshots or other data" + orEmptyTrash(s)}
}

// warnLeftBehind warns about the snapshots and clones that keep their scheme when a disk is rewritten.
func warnLeftBehind(ctx context.Context, s *meta.State, d *disks.Disk, moving []*disks.Snapshot) {
	var left, cloned []string
	for _, x := range s.Snapshots(d.ID) {
		if !x.Internal() && !slices.Contains(moving, x) {
			left = append(left, x.Name)
		}
		f := s.Family(x.Family)
		for child := range f.Children(x.Epoch) {
			if other := s.DiskFrom(f, child.ID); other != nil && other != d {
				cloned = append(cloned, other.Name)
			}
		}
	}
	why := "because the disk has lost some data"
	if !s.Supports(change.Conversions) {
		why = "because not all nodes run petal 0.3"
		if s.Replication(d.ID) != nil {
			api.Warn(ctx, fmt.Sprintf("after this change, the replication of disk %s must start over with a new replica, %s; "+
				"`petal replicate list` will show how to do that", d.Name, why))
		}
	}
	if len(left) > 0 {
		api.Warn(ctx, fmt.Sprintf("%s of disk %s will keep the old scheme and %s space, %s; the disk cannot be rolled back to %s",
			phrase.Named("snapshot", left), d.Name, phrase.Pick(len(left), "its", "their"), why, phrase.Pick(len(left), "it", "them")))
	}
	g := s.PlacementOf(d.Family)
	kept := "scheme" + s.OnClasses(g.Classes)
	if g.Home != 0 {
		kept += " and the home " + s.NameOf(g.Home)
	}
	if len(cloned) > 0 {
		api.Warn(ctx, fmt.Sprintf("%s of disk %s will keep the old %s, "+
			"so the data shared with the disk will be stored twice", phrase.Named("clone", cloned), d.Name, kept))
	}
}
