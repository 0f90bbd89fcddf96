package admin

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/query"
	"petal/placement"
)

// classSpaces asks the nodes for the space of each class, until ctx ends.
//
// Writes fail when the first brick is full, so that brick decides what is available. While data is moving, the bricks'
// present contents say little, and only the sums of the nodes are used.
func (a *core) classSpaces(ctx context.Context, s *meta.State) []api.ClassSpace {
	all := s.Classes()
	out := make([]api.ClassSpace, len(all))
	var wg sync.WaitGroup
	for i, class := range all {
		wg.Go(func() {
			space := cluster.ClassSpace(ctx, a.node, class)
			x := api.ClassSpace{Class: class.String(), Default: class == s.DefaultClass(),
				Capacity: capacities(newDiskNodes(s, class, time.Now()), limitByHomes(homeHolders(s, class), space))}
			for j, c := range x.Capacity {
				x.Capacity[j].Default = c.Scheme == defaultScheme(s, class)
			}
			for _, v := range layout.NodesWith(s.DataNodes(), class) {
				x.Nodes, x.Bricks = x.Nodes+1, x.Bricks+len(v.BricksIn(class))
			}
			out[i] = x
		})
	}
	bricks := a.node.BrickSpaces(ctx)
	wg.Wait()
	for i, class := range all {
		if isMoving(s, class) {
			continue
		}
		for j, c := range out[i].Capacity {
			kind, _ := placement.ParseScheme(c.Scheme)
			if room, known := bricks.Room(s, kind, class); known {
				out[i].Capacity[j].Available = min(c.Available, room)
			}
		}
	}
	return out
}

// isMoving reports whether bricks of a class are receiving links, or are new and about to receive some.
func isMoving(s *meta.State, class placement.Class) bool {
	inClass := func(at placement.Brick) bool { return s.Node(at.Server) != nil && !s.OutsideClass(at, class) }
	used := map[placement.Brick]bool{}
	for _, id := range s.Links() {
		coming := s.LinkInfo(id).Coming
		for m, at := range s.LinkBricks(id) {
			if used[at] = true; coming.Has(placement.Member(m)) && inClass(at) {
				return true
			}
		}
		for _, p := range cmp.Or(s.Shards(id), &layout.Shards{}).Places {
			if used[p.At] = true; inClass(p.To) {
				return true
			}
		}
	}
	return s.Rebalances() && slices.ContainsFunc(s.DataNodes(), func(v *layout.Node) bool {
		return slices.ContainsFunc(v.BricksIn(class), func(b layout.Brick) bool {
			return v.Takes(&b) && !used[placement.Brick{Server: v.ID, Number: b.Number}]
		})
	})
}

// capacities returns the usable space under each scheme. It ignores nodes that have not reported their space.
func capacities(destinations []*layout.Node, space map[placement.NodeID]query.CopyProgress) []api.Capacity {
	var available, total []uint64
	for _, v := range destinations {
		if c, ok := space[v.ID]; ok {
			available, total = append(available, c.Available), append(total, c.Total)
		}
	}
	out := []api.Capacity{}
	for _, s := range placement.Schemes() {
		if s.Width() <= len(total) {
			out = append(out, api.Capacity{Scheme: s.String(), Available: s.Capacity(available), Total: s.Capacity(total)})
		}
	}
	return out
}

// homeHolders returns the nodes that accept data and hold a copy of a disk of the class with a home. A node may
// appear repeatedly.
func homeHolders(s *meta.State, class placement.Class) (nodes []placement.NodeID) {
	for _, g := range s.GMaps() {
		if g.Home != 0 && g.Classes.Copies == class {
			nodes = append(nodes, s.Holders(g.ID)...)
		}
	}
	destinations := s.Destinations(time.Now())
	return slices.DeleteFunc(nodes, func(id placement.NodeID) bool { return !slices.Contains(destinations, s.Node(id)) })
}

// limitByHomes returns the space of each node, without the free space that spread disks cannot use. Spread disks fill
// all nodes in proportion to their sizes, and do not make room for disks with a home. Their writes therefore fail when
// the fullest of the holders is full.
func limitByHomes(holders []placement.NodeID, space map[placement.NodeID]query.CopyProgress) map[placement.NodeID]query.CopyProgress {
	share := 1.0 // of the fullest holder that is free
	for _, id := range holders {
		if c := space[id]; c.Total > 0 {
			share = min(share, float64(c.Available)/float64(c.Total))
		}
	}
	limited := make(map[placement.NodeID]query.CopyProgress, len(space))
	for id, c := range space {
		c.Available = min(c.Available, uint64(math.Round(share*float64(c.Total))))
		limited[id] = c
	}
	return limited
}
