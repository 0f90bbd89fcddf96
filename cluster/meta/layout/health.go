package layout

import (
	"cmp"
	"slices"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/placement"
)

// FullPercent is the usage of a brick, in percent, at which it gets no more copies and background work stops adding data to it.
const FullPercent = 95

// goneAfter is how long a node must be down before its data is rebuilt elsewhere, at the default time scale.
// A voter that is down also remains a voter for this long.
const goneAfter = 5 * time.Minute

// Serves reports whether a brick is open and has not failed, and its node is not known to be down.
func (s *Layout) Serves(b placement.Brick) bool {
	node := s.nodes[b.Server]
	return node != nil && node.Incarnation > 0 && node.Down.IsZero() && !node.Absent(b.Number) && node.Brick(b.Number).Failed.IsZero()
}

// NearlyFull reports whether a brick has reached FullPercent.
func (s *Layout) NearlyFull(b placement.Brick) bool {
	v := s.nodes[b.Server]
	return v != nil && v.Brick(b.Number).Full >= FullPercent
}

// HolderAbove returns a node that holds data of a placement, and whose bricks in the given classes include one
// that has reached the threshold. It returns nil if there is none.
func (s *Layout) HolderAbove(g *placement.GMap, classes placement.Classes, percent int) *Node {
	holders := conv.Map(s.Holders(g.ID), s.Node)
	if g.Classes.Tiered() {
		holders = append(holders, NodesWith(s.DataNodes(), g.Classes.Shards)...)
	}
	for _, v := range holders {
		if v != nil && v.FullestIn(classes) >= percent {
			return v
		}
	}
	return nil
}

// GoneAfter returns how long a node must be down, or a brick must have failed, before its data is rebuilt elsewhere.
func (s *Layout) GoneAfter() time.Duration { return s.Scaled(goneAfter) }

// Scaled applies the cluster's time scale to an interval.
func (s *Layout) Scaled(d time.Duration) time.Duration {
	return d * time.Duration(cmp.Or(s.times, 1000)) / 1000
}

// DownForLong reports whether a node has been down for at least GoneAfter. If the cluster supports
// ClockChecks, it also returns true if Node.Down is at least GoneAfter in the future, because a wrong clock
// must have set that time.
func (s *Layout) DownForLong(v *Node, now int64) bool {
	if v.Down.UnixMilli() > now && s.Supports(change.ClockChecks) {
		return s.FailedForLong(v.Down, now)
	}
	return !v.Down.IsZero() && now-v.Down.UnixMilli() >= s.GoneAfter().Milliseconds()
}

// FailedForLong reports whether a failure is at least GoneAfter old, so that the cluster should stop waiting.
// It also returns true if the time of the failure is at least GoneAfter in the future, because a wrong clock
// must have set it.
func (s *Layout) FailedForLong(failed time.Time, now int64) bool {
	return !failed.IsZero() && time.UnixMilli(now).Sub(failed).Abs() >= s.GoneAfter()
}

// Destinations returns the nodes that should hold data: all data nodes except those that are draining or have been
// down for at least GoneAfter.
func (s *Layout) Destinations(now time.Time) []*Node { return s.destinations(now.UnixMilli()) }

// destinations returns the nodes that should hold data. New disks are placed on them, and data moves to them from
// other nodes.
func (s *Layout) destinations(now int64) []*Node {
	return slices.DeleteFunc(s.DataNodes(), func(v *Node) bool { return v.Draining || s.DownForLong(v, now) })
}

// AwaitsCopies reports whether any link of a placement has a member that may still return with its data. Such
// a member is out of sync or out of service, but not Blank. While one exists, an unreadable block is not
// considered lost. All links of the placement are checked, because a block may be a reference whose source is
// in another link.
func (s *Layout) AwaitsCopies(gmap uint32) bool {
	return slices.ContainsFunc(s.LinksIn(gmap), func(id placement.LinkID) bool {
		l, bricks := s.LinkInfo(id), s.LinkBricks(id)
		for m := range l.Members() {
			if !l.Blank.Has(m) && (!l.InSync.Has(m) || !s.Serves(bricks[m])) {
				return true
			}
		}
		return false
	})
}

// FullyRedundant reports whether a link has all the copies and shards that its scheme requires, complete and on bricks
// in service.
func (s *Layout) FullyRedundant(id placement.LinkID) bool {
	l, bricks := s.LinkInfo(id), s.LinkBricks(id)
	var good placement.Members
	for m := range l.Members() {
		if l.Whole().Has(m) && s.Serves(bricks[m]) {
			good = good.With(m)
		}
	}
	x := s.Shards(id)
	return l.Copies(good) >= s.CopiesRequired(id) &&
		(x == nil || !slices.ContainsFunc(x.Places, func(p ShardPlace) bool { return p.Lacks || !s.Serves(p.At) }))
}

// Rebuildable reports whether a link has as many places in service as a stripe has data shards. It includes
// places that lack shards, because they may lack only a few.
func (s *Layout) Rebuildable(id placement.LinkID, up func(placement.NodeID) bool) bool {
	k, _ := s.gmaps[id.GMap].Scheme.Shards()
	for _, p := range s.shards.Get(id).Places {
		if s.Serves(p.At) && up(p.At.Server) {
			k--
		}
	}
	return k <= 0
}
