package cluster

import (
	"context"
	"sync"

	"petal/cluster/query"
	"petal/placement"
)

// StoredAnywhere returns a function like Node.Stored that also covers disks with a home. Most nodes hold no part of
// such a disk, and cannot estimate its size. The function therefore uses the figures of the acting home, or this
// node's own if the home does not answer. It asks the nodes at most once, with a context from limit, and only if it
// is called for a family with a home. Unless the argument "only" is 0, the question is limited to that family.
func (n *Node) StoredAnywhere(only placement.Family, limit func() (context.Context, context.CancelFunc)) func(placement.Family, placement.Epoch) uint64 {
	atHomes := sync.OnceValue(func() map[query.FamilyEpoch]uint64 {
		ctx, cancel := limit()
		defer cancel()
		out := map[query.FamilyEpoch]uint64{}
		for _, list := range query.HomeUsage.AskAll(ctx, n.queries, only) {
			for _, u := range list {
				out[u.FamilyEpoch] = max(out[u.FamilyEpoch], u.Bytes)
			}
		}
		return out
	})
	s := n.State()
	return func(f placement.Family, at placement.Epoch) uint64 {
		if family := s.Family(f); family != nil && s.GMap(family.GMap).Home != 0 {
			if bytes, ok := atHomes()[query.FamilyEpoch{Family: f, Epoch: at}]; ok {
				return bytes
			}
		}
		return n.Stored(f, at)
	}
}

// homeUsage returns a node's answer to query.HomeUsage. The totals of the families come first, because a long list
// is truncated.
func (n *Node) homeUsage(only placement.Family) []query.EpochUsage {
	s, here := n.State(), map[uint32]bool{}
	for _, g := range s.GMaps() {
		here[g.ID] = s.ActingHome(g) == n.self
	}
	var totals, epochs []query.EpochUsage
	usage := func(f placement.Family, at placement.Epoch) query.EpochUsage {
		return query.EpochUsage{FamilyEpoch: query.FamilyEpoch{Family: f, Epoch: at}, Bytes: n.Stored(f, at)}
	}
	for _, f := range s.Families() {
		if !here[f.GMap] || f.Dropped || only != 0 && f.ID != only {
			continue
		}
		totals = append(totals, usage(f.ID, 0))
		for x := range f.Epochs() {
			epochs = append(epochs, usage(f.ID, x.ID))
		}
	}
	return append(totals, epochs...)
}
