package cluster

import (
	"context"
	"math"

	"petal/cluster/meta"
	"petal/cluster/query"
	"petal/placement"
)

// Space describes how much data a family holds in the whole cluster and how much more fits, not counting
// redundancy.
type Space struct {
	Used      uint64 // bytes
	Available uint64 // bytes that can be written, evenly spread, until one of the family's bricks is full
	Percent   uint8  // free part of the fullest of these bricks
}

// SpaceAsync asks all nodes about the space of a family, so that every node reports the same figures. It
// calls done within 2 Times.Lease. If a node does not answer, its bricks are left out and its copies are
// extrapolated.
func (n *Node) SpaceAsync(f placement.Family, done func(Space)) {
	answers := map[placement.NodeID]query.NodeSpace{n.self: n.ownSpace(f)}
	query.Space.AskEach(context.Background(), n.queries, f, func(from placement.NodeID, answer query.NodeSpace) {
		answers[from] = answer
	}, func([]placement.NodeID) { done(spaceOf(n.State(), f, answers)) })
}

// spaceOf combines the answers of the nodes.
func spaceOf(s *meta.State, f placement.Family, answers map[placement.NodeID]query.NodeSpace) Space {
	family := s.Family(f)
	if family == nil {
		return Space{}
	}
	g := s.GMap(family.GMap)
	shares := sharesOf(s, g)
	held, available, percent := uint64(0), math.Inf(1), uint64(100)
	for node, answer := range answers {
		held += answer.Held
		for _, b := range answer.Bricks {
			if share := shares[placement.Brick{Server: node, Number: b.Number}]; share > 0 {
				free := b.Total - min(b.Used, b.Total)
				available, percent = min(available, float64(free)/share), min(percent, free*100/max(b.Total, 1))
			}
		}
	}
	if math.IsInf(available, 1) { // none of its bricks is in service
		return Space{}
	}
	copies, _ := coverage(s, g, answers)
	return Space{Used: uint64(float64(held) / copies), Available: uint64(available), Percent: uint8(percent)}
}

// sharesOf returns the fraction of the bytes written to a placement that each brick receives. With parity,
// this is the fraction after sealing. A brick with only hot copies retains nothing, but writes need it, so it
// gets a minimal share.
func sharesOf(s *meta.State, g *placement.GMap) map[placement.Brick]float64 {
	buckets := make([]float64, g.NumLinks)
	for _, position := range g.Table {
		buckets[position]++
	}
	shares := map[placement.Brick]float64{}
	k, _ := g.Scheme.Shards()
	for _, id := range s.LinksIn(g.ID) {
		part := buckets[id.Position] / placement.Buckets
		if k > 0 {
			for _, p := range s.Shards(id).Places {
				shares[p.At] += part / float64(k)
			}
			part /= placement.Buckets
		}
		for _, b := range s.LinkBricks(id) {
			shares[b] += part
		}
	}
	return shares
}

// ownSpace returns this node's answer to query.Space.
func (n *Node) ownSpace(f placement.Family) (answer query.NodeSpace) {
	st := n.storage.Load()
	if st == nil {
		return answer
	}
	for _, b := range st.bricks {
		if b.Failed() == nil {
			answer.Held += uint64(b.Usage(f, 0) + b.Usage(f.Seals(), 0))
			answer.Bricks = append(answer.Bricks, b.space(n.State()))
		}
	}
	return answer
}
