package cluster

import (
	"context"
	"maps"
	"math"
	"slices"

	"petal/cluster/meta"
	"petal/cluster/query"
	"petal/placement"
)

// BrickSpaces is the space of the bricks that are open.
type BrickSpaces map[placement.Brick]query.BrickSpace

// BrickSpaces asks all nodes for the space of their bricks. It leaves out the nodes that do not answer before ctx ends.
func (n *Node) BrickSpaces(ctx context.Context) BrickSpaces {
	answers := query.Space.AskAll(ctx, n.queries, 0)
	answers[n.self] = n.ownSpace(0)
	all := BrickSpaces{}
	for node, answer := range answers {
		for _, b := range answer.Bricks {
			all[placement.Brick{Server: node, Number: b.Number}] = b
		}
	}
	return all
}

// Room returns how many bytes hosts can write to disks of a scheme and class until the first brick is full, provided
// that no link moves. The data is assumed to be sealed, and spread evenly over the links of those disks. If there
// are no such disks, it is spread in proportion to the sizes of the bricks. Room ignores the bricks that x does
// not list, and returns false if too few are left.
func (x BrickSpaces) Room(s *meta.State, kind placement.Scheme, class placement.Class) (uint64, bool) {
	shares, links := map[placement.Brick]float64{}, 0.0
	for _, g := range s.GMaps() {
		if g.Scheme == kind && g.Classes == placement.OneClass(class) && g.Home == 0 {
			for b, share := range sharesOf(s, g) {
				shares[b] += share * float64(g.NumLinks)
			}
			links += float64(g.NumLinks)
		}
	}
	if links == 0 {
		shares, links = x.sharesBySize(s, kind, class), 1
	}
	room := math.Inf(1)
	for at, b := range x {
		if shares[at] > 0 {
			room = min(room, float64(b.Total-min(b.Used, b.Total))*links/shares[at])
		}
	}
	if math.IsInf(room, 1) {
		return 0, false
	}
	return uint64(room), true
}

// sharesBySize is like sharesOf, for a placement that does not exist yet.
func (x BrickSpaces) sharesBySize(s *meta.State, kind placement.Scheme, class placement.Class) map[placement.Brick]float64 {
	shares, nodes := map[placement.Brick]float64{}, map[placement.NodeID]uint64{}
	for at, b := range x {
		if v := s.Node(at.Server); v != nil && !v.Draining && v.Brick(at.Number).Class == class && v.Brick(at.Number).OffersSpace() {
			shares[at] = float64(b.Total)
			nodes[at.Server] += b.Total
		}
	}
	if len(nodes) < kind.Width() {
		return nil
	}
	data := kind.Capacity(slices.Collect(maps.Values(nodes)))
	for at := range shares {
		shares[at] /= float64(max(data, 1))
	}
	return shares
}
