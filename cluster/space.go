package cluster

import (
	"context"
	"math"

	"petal/cluster/meta"
	"petal/cluster/query"
	"petal/placement"
)

// Space says how much a family holds in the whole cluster, and how much more it can get. Data is
// counted once, without its further copies and parity.
type Space struct {
	Used      uint64 // bytes
	Available uint64 // bytes that can be written to new places, evenly, until one of its bricks is full
	Percent   uint8  // how much of the fullest of these bricks is available
}

// SpaceAsync asks all servers about the space of a family, so every node gets the same figures.
// It calls done once, after 2 Times.Lease at the latest. The bricks of a server that does not answer
// are left out, and its copies are taken to be like the others.
func (n *Node) SpaceAsync(f placement.Family, done func(Space)) {
	answers := map[placement.NodeID]query.NodeSpace{n.self: n.ownSpace(f)}
	query.Space.AskEach(context.Background(), n.queries, f, func(from placement.NodeID, answer query.NodeSpace) {
		answers[from] = answer
	}, func([]placement.NodeID) { done(spaceOf(n.State(), f, answers)) })
}

// spaceOf puts the answers of the servers together.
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

// sharesOf returns how many bytes each brick gets of a byte that is written to a placement. With
// parity, that is what the byte takes once it is sealed. A brick that has only hot copies keeps
// nothing, but writes need it, so its share is the least of all.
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

// ownSpace is this server's answer to askSpace.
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
