package cluster

import (
	"context"
	"math"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/query"
	"petal/placement"
)

// Space describes how much data a family holds in the whole cluster and how much more fits, not counting
// redundancy.
type Space struct {
	Used      uint64 // bytes
	Available uint64 // bytes that can be written, evenly spread, until one of the family's bricks is full
	Percent   uint8  // free space of the fullest of these bricks, in percent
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

// sharesOf returns, for each brick, how many bytes it stores for each byte that is written to a gmap's disks.
// With parity, that is the amount after sealing. A brick that has copies but no shards retains nothing after
// sealing. It still gets a minimal share, because writes fail if it is full.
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

// ParitySpace is the number of bytes that a family with parity takes in the whole cluster.
type ParitySpace struct {
	Hot, Sealed uint64 // data, each block counted once
	Stored      uint64 // all copies and shards
	Estimated   bool   // some nodes did not answer, and their parts were extrapolated
}

// ParitySpace returns the space that each family with parity takes, asking all nodes until ctx ends. If the argument
// "only" is not 0, the result is limited to that family. Families without data are left out.
func (n *Node) ParitySpace(ctx context.Context, only placement.Family) map[placement.Family]ParitySpace {
	answers := query.ParitySpace.AskAll(ctx, n.queries, only)
	answers[n.self] = n.parityUsage(only)
	sums := map[placement.Family]query.FamilyUsage{}
	for _, list := range answers {
		for _, u := range list {
			sum := sums[u.Family]
			sums[u.Family] = query.FamilyUsage{Copies: sum.Copies + u.Copies, Named: sum.Named + u.Named, Shards: sum.Shards + u.Shards}
		}
	}
	s, out := n.State(), map[placement.Family]ParitySpace{}
	for _, g := range s.GMaps() {
		if !g.Scheme.Seals() {
			continue
		}
		copies, places := coverage(s, g, answers)
		for id, sum := range sums {
			if f := s.Family(id); f == nil || f.GMap != g.ID {
				continue
			}
			x := ParitySpace{Hot: uint64(float64(sum.Copies) / copies), Sealed: uint64(float64(sum.Named) / copies)}
			x.Stored = x.Hot*uint64(g.Copies) + uint64(float64(sum.Shards)*float64(g.Scheme.Width())/places)
			x.Estimated = copies != float64(g.Copies) || places != float64(g.Scheme.Width())
			out[id] = x
		}
	}
	return out
}

// coverage measures how much of a gmap the nodes in answers hold, so that their figures can be extrapolated.
// It returns the average number of copies per link on these nodes, and the same for shard places. Both
// results are positive. A copy or place that is being filled counts as half.
func coverage[T any](s *meta.State, g *placement.GMap, answers map[placement.NodeID]T) (copies, places float64) {
	weight := func(b placement.Brick, filling bool) float64 {
		switch _, answered := answers[b.Server]; {
		case !answered || !s.Serves(b):
			return 0
		case filling:
			return 0.5
		}
		return 1
	}
	for _, id := range s.LinksIn(g.ID) {
		l := s.LinkInfo(id)
		for m, b := range s.LinkBricks(id) {
			copies += weight(b, (l.Blank | l.Coming).Has(placement.Member(m)))
		}
		if !g.Scheme.Seals() {
			continue
		}
		for _, p := range s.Shards(id).Places {
			places += weight(p.At, p.Lacks) + weight(p.To, true)
		}
	}
	return max(copies, 1) / float64(g.NumLinks), max(places, 1) / float64(g.NumLinks)
}

// parityUsage returns this node's answer to query.ParitySpace. Only 37,000 families fit in the message.
func (n *Node) parityUsage(only placement.Family) (list []query.FamilyUsage) {
	if n.storage.Load() == nil {
		return nil
	}
	s := n.State()
	families := []*disks.Family{s.Family(only)}
	if only == 0 {
		families = s.Families()
	}
	usage := func(f placement.Family) uint64 { return uint64(localBricks{n}.Usage(f, 0)) }
	for _, f := range families {
		if f == nil || f.Dropped || !s.GMap(f.GMap).Scheme.Seals() {
			continue
		}
		u := query.FamilyUsage{Family: f.ID, Copies: usage(f.ID), Named: usage(f.ID.Seals()), Shards: usage(f.ID.DataShards()) + usage(f.ID.ParityShards())}
		if u != (query.FamilyUsage{Family: f.ID}) {
			list = append(list, u)
		}
	}
	return list
}

// AllSealedLinks returns the sum of SealedLinks over the nodes that answer before ctx ends.
func (n *Node) AllSealedLinks(ctx context.Context, f placement.Family, frozen time.Time) (links int) {
	for _, count := range query.Sealed.AskAll(ctx, n.queries, query.Freeze{Family: f, UnixMilli: frozen.UnixMilli()}) {
		links += int(count)
	}
	return links + n.SealedLinks(f, time.UnixMilli(frozen.UnixMilli()))
}
