package control

import (
	"slices"

	"petal/cluster/meta"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Shard places move by the same plan and within the same limits as copies (moves.go). The controller only
// sets and clears ShardPlace.To. ShardPlace.At changes when the head reports that the new brick has all
// shards.

// planShards adds the planned shard places to the plans of the links with parity.
func planShards(s *meta.State, rooms []placement.Room, wants []want) {
	var links []placement.Sharding
	var of []*want
	for i, w := range wants {
		x := s.Shards(w.link)
		if x == nil {
			continue
		}
		l := placement.Sharding{Link: w.link, Class: s.GMap(w.link.GMap).Classes.Shards}
		l.Data, _ = s.GMap(w.link.GMap).Scheme.Shards()
		for _, p := range x.Places {
			if to := s.Node(p.To.Server); to != nil && to.Maintenance && !to.Down.IsZero() {
				p.To = placement.Brick{} // cancel the move, because the link could not seal until that node returns
			}
			l.Places = append(l.Places, placement.ShardHolder{At: p.At, To: p.To, Lost: !s.Serves(p.At)})
			if !s.Serves(p.At) || drained(s, p.At, l.Class) { // only rebalancing waits until a kept copy is released
				l.Barred = s.KeptBricks(s.KeptOf(w.link))
			}
		}
		links, of = append(links, l), append(of, &wants[i])
	}
	if len(links) == 0 {
		return
	}
	for i, places := range placement.PlanShards(rooms, links, s.Rebalancing()) {
		of[i].places = places
	}
}

// margin returns how many more places of a link could fail before its sealed data becomes unreadable. It counts
// only complete places that are in service, and for whose nodes the given function returns true.
func margin(s *meta.State, id placement.LinkID, up func(placement.NodeID) bool) int {
	return s.SparePlacesOn(id, func(b placement.Brick) bool { return up(b.Server) && s.Serves(b) })
}

// placeNeeds returns why a place of a link has to leave its brick.
func placeNeeds(s *meta.State, id placement.LinkID, at placement.Brick, now int64) need {
	switch node := s.Node(at.Server); {
	case node == nil || node.Incarnation == 0 || abandoned(s, node, now) || s.FailedForLong(node.Brick(at.Number).Failed, now):
		return forSafety
	case drained(s, at, s.GMap(id.GMap).Classes.Shards):
		return forDrain
	}
	return forBalance
}

// shardMoves returns the planned and running moves of a link's places.
func shardMoves(s *meta.State, w *want, now int64) (out []Move) {
	for i, to := range w.places {
		p := s.Shards(w.link).Places[i]
		if to != p.At && (to == p.To || placeNeeds(s, w.link, p.At, now) > forBalance || s.Rebalances() || s.Rebalancing()) {
			out = append(out, Move{Link: w.link, From: p.At, To: to, Shards: true})
		}
	}
	return out
}

// movable reports whether the destination (To) of a shard place may change. Normally that requires that all the
// place's shards can be copied or rebuilt. Otherwise the destination must stay the same, because the shards that it
// has already received may be needed. There are two exceptions:
//   - A place without a brick may move if its link has already lost too many places. The link cannot seal
//     until the place has a brick.
//   - A place without a destination may get one even if only some of its shards can be rebuilt.
func (v *Situation) movable(id placement.LinkID, p layout.ShardPlace) bool {
	s := v.State
	return s.Serves(p.At) && v.Live(p.At.Server) || margin(s, id, v.Live) >= 0 || p.At.Server == 0 && s.SparePlaces(id) < 0 ||
		p.To.Server == 0 && s.Rebuildable(id, v.Live)
}

// nextPlaces compares the shard places of a link with their planned bricks. It returns the moves that can
// start, and the moves to cancel, which have no destination. The last result reports whether all places are
// already on their planned bricks.
func (v *Situation) nextPlaces(l *layout.Link, wanted []placement.Brick) (adds, cancels []add, there bool) {
	s, x, there := v.State, v.State.Shards(l.ID), true
	for i, to := range wanted {
		p := x.Places[i]
		if p.At == to && p.To.Server == 0 {
			continue
		}
		there = false
		taken := !p.Has(to.Server) && slices.ContainsFunc(x.Places, func(o layout.ShardPlace) bool { return o.Has(to.Server) })
		switch {
		case p.To == to || !v.movable(l.ID, p):
		case p.To.Server != 0:
			cancels = append(cancels, add{link: l.ID, shards: true, place: i})
		case !taken && v.copied(l) && s.Serves(to):
			adds = append(adds, add{link: l.ID, shards: true, place: i, to: to, why: placeNeeds(s, l.ID, p.At, v.UnixMs),
				drained: drained(s, p.At, s.GMap(l.ID.GMap).Classes.Shards), vacant: s.Node(p.At.Server) == nil,
				margin: margin(s, l.ID, v.Live)})
		}
	}
	return adds, cancels, there
}

// shardMovesInProgress adds to the given map the links whose shards each node is receiving. It reports whether all
// places are complete and in service, ignoring links that are beyond repair.
func (v *Situation) shardMovesInProgress(coming map[placement.NodeID][]placement.LinkID) (whole bool) {
	s, whole := v.State, true
	for _, id := range s.Links() {
		x := s.Shards(id)
		if x == nil {
			continue
		}
		for _, p := range x.Places {
			whole = whole && (!p.Lacks && s.Serves(p.At) || s.SparePlaces(id) < 0)
			if p.To.Server == 0 {
				continue
			}
			if l := s.LinkInfo(id); v.copied(&l) && margin(s, id, v.Live) >= 0 { // otherwise the move may never finish
				coming[p.To.Server] = append(coming[p.To.Server], id)
			}
		}
	}
	return whole
}

// moveShardsCommand returns the command that changes the destination of one or more places.
func moveShardsCommand(s *meta.State, adds []add) *metapb.Command {
	var all []*metapb.MoveShards
	byLink := map[placement.LinkID]*metapb.MoveShards{}
	for _, a := range adds {
		if byLink[a.link] == nil {
			x := s.Shards(a.link)
			c := &metapb.MoveShards{Gmap: a.link.GMap, Position: a.link.Position, Ver: x.Ver}
			c.To = conv.Map(x.Places, func(p layout.ShardPlace) *metapb.LinkMember { return layout.EncodeBrick(p.To) })
			byLink[a.link], all = c, append(all, c)
		}
		byLink[a.link].To[a.place] = layout.EncodeBrick(a.to)
	}
	all[0].More = all[1:]
	return meta.Command(all[0])
}
