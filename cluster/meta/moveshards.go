package meta

import (
	"slices"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Shard places move by the same plan and within the same limits as copies (moves.go). The controller only
// sets and clears ShardPlace.To. ShardPlace.At changes when the head reports that the new brick has all
// shards.

// planShards adds the planned shard places to the plans of the links with parity.
func (s *State) planShards(rooms []placement.Room, wants []want) {
	var links []placement.Sharding
	var of []*want
	for i, w := range wants {
		x := s.shards.get(w.link)
		if x == nil {
			continue
		}
		l := placement.Sharding{Link: w.link, Class: s.gmaps[w.link.GMap].Classes.Shards}
		l.Data, _ = s.gmaps[w.link.GMap].Scheme.Shards()
		for _, p := range x.Places {
			if to := s.nodes[p.To.Server]; to != nil && to.Maintenance && !to.Down.IsZero() {
				p.To = placement.Brick{} // cancel the move, because the link could not seal until that node returns
			}
			l.Places = append(l.Places, placement.ShardHolder{At: p.At, To: p.To, Lost: !s.Serves(p.At)})
		}
		links, of = append(links, l), append(of, &wants[i])
	}
	if len(links) == 0 {
		return
	}
	for i, places := range placement.PlanShards(rooms, links, s.rebalancing) {
		of[i].places = places
	}
}

// Serves reports whether a brick is open and has not failed, and its node is not known to be down.
func (s *State) Serves(b placement.Brick) bool {
	node := s.nodes[b.Server]
	return node != nil && node.Incarnation > 0 && node.Down.IsZero() && !node.Absent(b.Number) && node.Brick(b.Number).Failed.IsZero()
}

// margin returns how many more places of a link could fail before its sealed data becomes unreadable. It counts
// only complete places that are in service, and for whose nodes the given function returns true.
func (s *State) margin(id placement.LinkID, up func(placement.NodeID) bool) int {
	return s.spareOf(id, func(b placement.Brick) bool { return up(b.Server) && s.Serves(b) })
}

// rebuildable reports whether a link has as many places in service as a stripe has data shards. It includes
// places that lack shards, because they may lack only a few.
func (s *State) rebuildable(id placement.LinkID, up func(placement.NodeID) bool) bool {
	k, _ := s.gmaps[id.GMap].Scheme.Shards()
	for _, p := range s.shards.get(id).Places {
		if s.Serves(p.At) && up(p.At.Server) {
			k--
		}
	}
	return k <= 0
}

// placeNeeds returns why a place of a link has to leave its brick.
func (s *State) placeNeeds(id placement.LinkID, at placement.Brick, now int64) need {
	switch node := s.nodes[at.Server]; {
	case node == nil || node.Incarnation == 0 || s.abandoned(node, now) || s.failedForLong(node.Brick(at.Number).Failed, now):
		return forSafety
	case s.drained(at, s.gmaps[id.GMap].Classes.Shards):
		return forDrain
	}
	return forBalance
}

// shardMoves returns the planned and running moves of a link's places.
func (s *State) shardMoves(w *want, now int64) (out []Move) {
	for i, to := range w.places {
		p := s.shards.get(w.link).Places[i]
		if to != p.At && (to == p.To || s.placeNeeds(w.link, p.At, now) > forBalance || s.Rebalances() || s.rebalancing) {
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
func (v *Situation) movable(id placement.LinkID, p ShardPlace) bool {
	s := v.State
	return s.Serves(p.At) && v.Live(p.At.Server) || s.margin(id, v.Live) >= 0 || p.At.Server == 0 && s.spare(id) < 0 ||
		p.To.Server == 0 && s.rebuildable(id, v.Live)
}

// nextPlaces compares the shard places of a link with their planned bricks. It returns the moves that can
// start, and the moves to cancel, which have no destination. The last result reports whether all places are
// already on their planned bricks.
func (v *Situation) nextPlaces(l *Link, wanted []placement.Brick) (adds, cancels []add, there bool) {
	s, x, there := v.State, v.State.shards.get(l.ID), true
	for i, to := range wanted {
		p := x.Places[i]
		if p.At == to && p.To.Server == 0 {
			continue
		}
		there = false
		taken := !p.has(to.Server) && slices.ContainsFunc(x.Places, func(o ShardPlace) bool { return o.has(to.Server) })
		switch {
		case p.To == to || !v.movable(l.ID, p):
		case p.To.Server != 0:
			cancels = append(cancels, add{link: l.ID, shards: true, place: i})
		case !taken && v.copied(l) && s.Serves(to):
			adds = append(adds, add{link: l.ID, shards: true, place: i, to: to, why: s.placeNeeds(l.ID, p.At, v.UnixMs),
				drained: s.drained(p.At, s.gmaps[l.ID.GMap].Classes.Shards), vacant: s.nodes[p.At.Server] == nil,
				margin: s.margin(l.ID, v.Live)})
		}
	}
	return adds, cancels, there
}

// shardMovesInProgress adds to the given map the links whose shards each node is receiving. It reports whether all
// places are complete and in service, ignoring links that are beyond repair.
func (v *Situation) shardMovesInProgress(coming map[placement.NodeID][]placement.LinkID) (whole bool) {
	s, whole := v.State, true
	for id, x := range s.shards.all() {
		for _, p := range x.Places {
			whole = whole && (!p.Lacks && s.Serves(p.At) || s.spare(id) < 0)
			if p.To.Server == 0 {
				continue
			}
			if l := s.LinkInfo(id); v.copied(&l) && s.margin(id, v.Live) >= 0 { // otherwise the move may never finish
				coming[p.To.Server] = append(coming[p.To.Server], id)
			}
		}
	}
	return whole
}

// moveShardsCommand returns the command that changes the destination of one or more places.
func (s *State) moveShardsCommand(adds []add) *metapb.Command {
	var all []*metapb.MoveShards
	byLink := map[placement.LinkID]*metapb.MoveShards{}
	for _, a := range adds {
		if byLink[a.link] == nil {
			x := s.shards.get(a.link)
			c := &metapb.MoveShards{Gmap: a.link.GMap, Position: a.link.Position, Ver: x.Ver}
			c.To = mapAll(x.Places, func(p ShardPlace) *metapb.LinkMember { return encodeBrick(p.To) })
			byLink[a.link], all = c, append(all, c)
		}
		byLink[a.link].To[a.place] = encodeBrick(a.to)
	}
	all[0].More = all[1:]
	return Command(all[0])
}
