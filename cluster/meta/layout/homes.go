package layout

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// A disk may have a home: one node that heads all its links. The home is a property of the disk's placement
// (placement.GMap.Home), so the disk shares it with its snapshots and clones, and changes it by a conversion. The
// controller needs no rule for it, because it follows the planner. See "Homes" in docs/internals/protocol.md.

// ActingHome returns the node that heads the most links of a placement with a home. That is the home, or the node
// that has taken over from it. The result is 0 if the placement has no home.
func (s *Layout) ActingHome(g *placement.GMap) (acting placement.NodeID) {
	if g.Home == 0 {
		return 0
	}
	heads := map[placement.NodeID]int{}
	for _, id := range s.LinksIn(g.ID) {
		l := s.LinkInfo(id)
		head := l.Nodes[l.Head]
		if heads[head]++; heads[head] > heads[acting] {
			acting = head
		}
	}
	return acting
}

// HomeUnfitness is 0 if a node is in service and has a brick of the class that accepts data, and otherwise 1.
func (s *Layout) HomeUnfitness(v *Node, class placement.Class) int {
	if v.Down.IsZero() && !v.Maintenance && slices.ContainsFunc(v.BricksIn(class), func(b Brick) bool { return v.Takes(&b) && !s.Barred(b) }) {
		return 0
	}
	return 1
}

// HomeHolders returns the nodes that would hold a new disk with the given scheme, classes and home. It returns the
// error with which the cluster would refuse the disk.
func (s *Layout) HomeHolders(scheme string, classes placement.Classes, home placement.NodeID, now time.Time) ([]placement.NodeID, error) {
	if err := s.RequireRelease(uint32(change.DiskHomes), ""); err != nil {
		return nil, err
	}
	trial := s.CloneLayout()
	n := Edit{&trial, change.Begin(&metapb.Command{UnixMs: now.UnixMilli()}, &change.History{}, &trial)}
	g, err := n.PlacementAtHome(scheme, classes, home)
	if err != nil {
		return nil, err
	}
	return n.Holders(g.ID), nil
}

// PlacementAtHome is like PlacementFor, but returns a placement with a home. Disks with the same home,
// scheme and class share a placement, unless it has members on nodes that accept no data.
func (n Edit) PlacementAtHome(scheme string, classes placement.Classes, home placement.NodeID) (*placement.GMap, error) {
	nodes := n.destinations(n.UnixMs)
	accepts := func(id placement.NodeID) bool {
		return slices.ContainsFunc(nodes, func(v *Node) bool { return v.ID == id })
	}
	kind, err := n.parseScheme(scheme, classes)
	switch {
	case err != nil:
		return nil, err
	case kind.Seals():
		return nil, change.Refuse(change.ErrInvalid, "scheme "+kind.String(),
			"a disk with parity cannot have a home, because its shards are spread over many nodes",
			"choose --scheme mirror or mirror3, or --home none")
	case !accepts(home):
		return nil, change.Refuse(change.ErrInvalid, NamedNodeThing(n.NameOf(home)),
			"it cannot be a home, because it is a witness, is being drained or removed, or has been down for a long time",
			"choose another node with --home NODE or --home auto, or use --home none")
	case len(n.nodes[home].BricksIn(classes.Copies)) == 0:
		return nil, change.Refuse(change.ErrInvalid, NamedNodeThing(n.NameOf(home)),
			"it cannot be the home, because it has no brick of class "+classes.Copies.String(),
			"choose another node with --home NODE or --home auto, or use --home none")
	}
	if nodes, err = n.nodesForNewDisk(kind, classes.Copies, kind.Copies()); err != nil {
		return nil, err
	}
	if !accepts(home) {
		return nil, change.Refuse(change.ErrInvalid, NamedNodeThing(n.NameOf(home)), "it cannot be a home, because it has no encrypted brick in service",
			"choose another node with --home NODE or --home auto, or use --home none")
	}
	for _, g := range slices.Backward(n.GMaps()) {
		if g.Home == home && g.Scheme == kind && g.Classes == classes && !n.usesUnfitBricks(g) && n.inService(g) &&
			!slices.ContainsFunc(n.Holders(g.ID), func(id placement.NodeID) bool { return !accepts(id) }) {
			return g, nil
		}
	}
	if n.linksInUse()+placement.HomeLinks > enoughLinks {
		return nil, change.Refuse(change.ErrInUse, NamedNodeThing(n.NameOf(home)),
			fmt.Sprintf("the cluster has no room for another home (%d links are in use)", countLinks(n.GMaps())),
			"choose a home and a scheme that another disk already has (see `petal disk list`), or use --home none")
	}
	unfit := func(v *Node) bool { return v.ID != home && n.HomeUnfitness(v, classes.Copies) > 0 }
	if fit := slices.DeleteFunc(slices.Clone(nodes), unfit); len(fit) >= kind.Copies() {
		nodes = fit
	}
	g, err := placement.NewAtHome(n.nextGMap, kind, placesOf(nodes), home)
	if errors.Is(err, placement.ErrTooFewServers) {
		return nil, n.tooFewNodes(kind, classes.Copies, "--class", kind.Copies(), nodes)
	} else if err != nil {
		return nil, change.Refuse(change.ErrInvalid, "scheme "+kind.String(), err.Error(), "")
	}
	g.Classes = classes
	n.addGMap(g, g, nil)
	return g, nil
}

// PassOnHomes gives a new home to each placement whose home has left the cluster. The new home is the node that has
// taken over. If there is none, it is another member of the links or, failing that, any node with bricks.
func (n Edit) PassOnHomes() {
	for _, g := range n.GMaps() {
		if g.Home == 0 || n.nodes[g.Home] != nil {
			continue
		}
		heirs := slices.Concat([]placement.NodeID{n.ActingHome(g)}, n.Holders(g.ID), conv.Map(n.DataNodes(), func(v *Node) placement.NodeID { return v.ID }))
		if at := slices.IndexFunc(heirs, func(id placement.NodeID) bool { return n.nodes[id] != nil }); at >= 0 {
			passed := new(*g)
			passed.Home = heirs[at]
			n.gmaps[g.ID] = passed
			n.Log("disk.home-passed", change.AboutNode(passed.Home), "node %s is the new home of the disks whose home has left the cluster",
				n.NameOf(passed.Home))
		}
	}
}
