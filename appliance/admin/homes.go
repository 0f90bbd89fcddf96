package admin

import (
	"context"
	"fmt"
	"time"

	"petal/appliance/api"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/placement"
)

// resolveHome returns the node that the field Home of a request selects, or 0 for no home. If the request changes a
// disk, d is that disk. The class is the one that the disk will have.
func resolveHome(s *meta.State, d *disks.Disk, class placement.Class, name string) (placement.NodeID, error) {
	switch v := s.NodeByName(name); {
	case name == "" || name == api.NoHome:
		return 0, nil
	case name == api.AutoHome:
		if home := s.AutoHome(d, class, time.Now()); home != 0 {
			return home, nil
		}
		return 0, &api.Error{Kind: api.Invalid, Message: "no node can be the home of the disk, because none accepts data", Advice: "see `petal node list`"}
	case v != nil:
		return v.ID, nil
	case name == api.FollowHome:
		return 0, &api.Error{Kind: api.Invalid, Message: "the home of this disk can follow its host only after the disk is complete",
			Advice: "omit --home, and afterwards run `petal disk set NAME --home follow`"}
	}
	return 0, &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("node %q cannot be the home of the disk, because it is not a member of the cluster", name),
		Advice: "give a name from `petal node list`, or auto, or none"}
}

// warnUnfitHome warns if a disk was given a home that is down or nearly full.
func warnUnfitHome(ctx context.Context, s *meta.State, spec cluster.DiskSpec) {
	switch v := s.Node(spec.Home); {
	case v == nil:
	case !v.Down.IsZero():
		api.Warn(ctx, fmt.Sprintf("the home %s is down: the disk lacks a copy until that node returns, and a stripe cannot be used at all", v.Name))
	case v.FullestIn(*spec.Classes) >= layout.FullPercent:
		api.Warn(ctx, fmt.Sprintf("a brick of the home %s is nearly full, so writes to the disk may soon fail", v.Name))
	}
}

// warnUncached warns if a disk is set to write-back, but is not cached with the layout that it has or is about to get.
func warnUncached(ctx context.Context, s *meta.State, id meta.ID) {
	if d := s.DiskByID(id); d != nil && isUncached(s, d) {
		api.Warn(ctx, fmt.Sprintf("write-back has no effect while disk %s is stored on several nodes; "+
			"in a cluster, it needs the scheme stripe, which has no redundancy, and a home", d.Name))
	}
}

func isUncached(s *meta.State, d *disks.Disk) bool {
	g := s.PlacementOf(d.Family)
	if next := s.CopyOf(d.ID); next != nil && next.Copy.Replaces {
		g = s.PlacementOf(next.Family)
	}
	return d.WriteBack && len(s.DataNodes()) > 1 && (g.Scheme != placement.Stripe || g.Home == 0)
}

// describeHome returns the values of api.Disk.Home and api.Disk.ActingHome.
func describeHome(s *meta.State, d *disks.Disk) (home, acting string) {
	g := s.PlacementOf(d.Family)
	if g.Home == 0 {
		return "", ""
	}
	return s.NameOf(g.Home), s.NameOf(s.ActingHome(g))
}
