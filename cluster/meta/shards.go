package meta

import (
	"fmt"
	"slices"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// ShardPlace says where one shard of each stripe of a link lies.
type ShardPlace struct {
	// At holds the shards. It is zero only if its server was removed, and then Lacks is set. To,
	// unless it is zero, is getting them, and becomes At when it has all.
	At, To placement.Brick
	Lacks  bool // At is known to lack some
}

// Shards are the places of a link with parity: place i holds shard i of all its stripes, first
// the data and then the parity. They do not depend on the link's members.
//
// Invariant: no server is in two places, as At or as To.
type Shards struct {
	// Ver counts from 1. It rises with every change that the link's head did not report itself,
	// and when a place's server starts or its brick is opened. Then the head checks the places.
	Ver    uint64
	Places []ShardPlace
}

// Shards returns the places of a link, or nil if it has no parity. It does not allocate. The
// caller must not change the result.
func (s *State) Shards(id placement.LinkID) *Shards { return s.shards.get(id) }

// ShardsChanged reports whether the Shards of any link are not as they were in an older state.
func (s *State) ShardsChanged(old *State) (changed bool) {
	s.shards.since(&old.shards, func(_ placement.LinkID, then, now *Shards) { changed = changed || then != now })
	return changed
}

// PlacesOf returns the links of which a server holds shards or is getting some, in order.
func (s *State) PlacesOf(id placement.NodeID) []placement.LinkID {
	return s.placesAt(func(b placement.Brick) bool { return b.Server == id })
}

// PlacesOn is PlacesOf for one of the server's bricks.
func (s *State) PlacesOn(id placement.NodeID, brick uint32) []placement.LinkID {
	return s.placesAt(func(b placement.Brick) bool { return b == placement.Brick{Server: id, Number: brick} })
}

func (s *State) placesAt(is func(placement.Brick) bool) (links []placement.LinkID) {
	for id, x := range s.shards.all() {
		if slices.ContainsFunc(x.Places, func(p ShardPlace) bool { return is(p.At) || is(p.To) }) {
			links = append(links, id)
		}
	}
	return links
}

// PartsOf returns the links of which a server has a copy or shards, in order. A server without
// any holds no data.
func (s *State) PartsOf(id placement.NodeID) []placement.LinkID {
	return unionOf(s.LinksOf(id), s.PlacesOf(id))
}

// PartsOn is PartsOf for one of the server's bricks.
func (s *State) PartsOn(id placement.NodeID, brick uint32) []placement.LinkID {
	return unionOf(s.LinksOn(id, brick), s.PlacesOn(id, brick))
}

func unionOf(a, b []placement.LinkID) []placement.LinkID {
	all := append(a, b...)
	slices.SortFunc(all, compareLinks)
	return slices.Compact(all)
}

// spare returns how many more places a link could lose if all its servers were up. Below zero,
// some of its sealed data may be lost.
func (s *State) spare(id placement.LinkID) int {
	return s.spareOf(id, func(placement.Brick) bool { return true })
}

// spareOf is spare if only some bricks count.
func (s *State) spareOf(id placement.LinkID, counts func(placement.Brick) bool) int {
	_, m := s.gmaps[id.GMap].Scheme.Shards()
	for _, p := range s.shards.get(id).Places {
		if p.Lacks || !counts(p.At) {
			m--
		}
	}
	return m
}

// SealedSurvives reports whether the bricks that are left have enough whole places for all that a link has sealed.
func (s *State) SealedSurvives(id placement.LinkID, left func(placement.Brick) bool) bool {
	return s.shards.get(id) == nil || s.spareOf(id, left) >= 0
}

// next returns a copy with the next version, to be changed.
func (x *Shards) next() *Shards { return &Shards{Ver: x.Ver + 1, Places: slices.Clone(x.Places)} }

// has reports whether a server is in the place.
func (p ShardPlace) has(id placement.NodeID) bool {
	return id != 0 && (p.At.Server == id || p.To.Server == id)
}

// distinct reports whether no server is in two places, and no place moves to where it is.
func (x *Shards) distinct() bool {
	for i, p := range x.Places {
		shared := func(o ShardPlace) bool { return o.has(p.At.Server) || o.has(p.To.Server) }
		if p.To.Server != 0 && p.To == p.At || slices.ContainsFunc(x.Places[:i], shared) {
			return false
		}
	}
	return true
}

func (s *State) encodeShards(p *metapb.State) {
	for id, x := range s.shards.all() {
		out := &metapb.Shards{Gmap: id.GMap, Position: id.Position, Ver: x.Ver}
		for _, place := range x.Places {
			out.Places = append(out.Places, &metapb.ShardPlace{At: encodeBrick(place.At), To: encodeBrick(place.To), Lacks: place.Lacks})
		}
		p.Shards = append(p.Shards, out)
	}
}

func (s *State) decodeShards(p *metapb.State) error {
	for _, in := range p.Shards {
		id, x := linkID(in.Gmap, in.Position), &Shards{Ver: in.Ver}
		for _, place := range in.Places {
			x.Places = append(x.Places, ShardPlace{At: decodeBrick(place.At), To: decodeBrick(place.To), Lacks: place.Lacks})
		}
		if g := s.gmaps[id.GMap]; s.initialMembers(id) == nil || !g.Scheme.Seals() || len(x.Places) != g.Scheme.Width() || x.Ver == 0 || !x.distinct() {
			return fmt.Errorf("meta: %s can't have the shard places %v", linkThing(id), x)
		}
		s.shards.set(id, x)
	}
	for _, id := range s.Links() {
		if s.gmaps[id.GMap].Scheme.Seals() && s.shards.get(id) == nil {
			return fmt.Errorf("meta: %s has no shard places", linkThing(id))
		}
	}
	return nil
}

func encodeBrick(b placement.Brick) *metapb.LinkMember {
	return &metapb.LinkMember{Node: uint32(b.Server), Brick: b.Number}
}

func decodeBrick(p *metapb.LinkMember) placement.Brick {
	if p.GetNode() == 0 {
		return placement.Brick{}
	}
	return placement.Brick{Server: placement.NodeID(p.Node), Number: p.Brick}
}
