package meta

import (
	"fmt"
	"slices"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// ShardPlace is the location of one shard of every stripe of a link.
type ShardPlace struct {
	// At is the brick that holds the shards. It is zero only if its node was removed or its data was given
	// up, and then Lacks is set. To, if not zero, is the brick to which the shards are moving. When that
	// brick has all shards, it becomes At.
	At, To placement.Brick
	Lacks  bool // At is known to lack some shards
}

// Shards lists the places of a link with parity. Place i holds shard i of all its stripes; the data shards
// come first. The places are independent of the link's members.
//
// Invariant: no node is in two places, as At or as To.
type Shards struct {
	// Ver starts at 1, and each new value makes the link's head check the places. Ver rises with every change of
	// the places, except for changes that the head itself has reported. Ver also rises when the node of a place
	// starts or opens its brick.
	Ver    uint64
	Places []ShardPlace
}

// Shards returns the places of a link, or nil if it has no parity. It does not allocate. The
// caller must not change the result.
func (s *State) Shards(id placement.LinkID) *Shards { return s.shards.get(id) }

// ShardsChanged reports whether the Shards of any link differ from an older state.
func (s *State) ShardsChanged(old *State) (changed bool) {
	s.shards.since(&old.shards, func(_ placement.LinkID, then, now *Shards) { changed = changed || then != now })
	return changed
}

// PlacesOf returns the sorted links whose shards a node holds or is receiving.
func (s *State) PlacesOf(id placement.NodeID) []placement.LinkID {
	return s.placesAt(func(b placement.Brick) bool { return b.Server == id })
}

// PlacesOn is PlacesOf for one brick.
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

// PartsOf returns the sorted links of which a node has a copy or shards. If the result is empty, the node
// holds no data.
func (s *State) PartsOf(id placement.NodeID) []placement.LinkID {
	return unionOf(s.LinksOf(id), s.PlacesOf(id))
}

// PartsOn is PartsOf for one brick.
func (s *State) PartsOn(id placement.NodeID, brick uint32) []placement.LinkID {
	return unionOf(s.LinksOn(id, brick), s.PlacesOn(id, brick))
}

func unionOf(a, b []placement.LinkID) []placement.LinkID {
	all := append(a, b...)
	slices.SortFunc(all, compareLinks)
	return slices.Compact(all)
}

// spare returns how many more places a link could lose without losing sealed data, assuming that all its
// nodes are up. If the result is negative, some sealed data may already be lost.
func (s *State) spare(id placement.LinkID) int {
	return s.spareOf(id, func(placement.Brick) bool { return true })
}

// spareOf is like spare, but also treats a place as lost if the given function returns false for its brick.
func (s *State) spareOf(id placement.LinkID, counts func(placement.Brick) bool) int {
	_, m := s.gmaps[id.GMap].Scheme.Shards()
	for _, p := range s.shards.get(id).Places {
		if p.Lacks || !counts(p.At) {
			m--
		}
	}
	return m
}

// SealedSurvives reports whether a link's sealed data would stay readable if only some bricks were left. The
// given function selects those bricks.
func (s *State) SealedSurvives(id placement.LinkID, left func(placement.Brick) bool) bool {
	return s.shards.get(id) == nil || s.spareOf(id, left) >= 0
}

// next returns a modifiable copy with the next version.
func (x *Shards) next() *Shards { return &Shards{Ver: x.Ver + 1, Places: slices.Clone(x.Places)} }

// holds reports whether a brick has one of the places. x may be nil.
func (x *Shards) holds(b placement.Brick) bool {
	return x != nil && slices.ContainsFunc(x.Places, func(p ShardPlace) bool { return p.At == b })
}

func (p ShardPlace) has(id placement.NodeID) bool {
	return id != 0 && (p.At.Server == id || p.To.Server == id)
}

// distinct reports whether no node is in two places, and no place moves to its own brick.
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
			return fmt.Errorf("meta: %s has invalid locations for its shards: %v", linkThing(id), x)
		}
		s.shards.set(id, x)
	}
	for _, id := range s.Links() {
		if s.gmaps[id.GMap].Scheme.Seals() && s.shards.get(id) == nil {
			return fmt.Errorf("meta: %s has no locations for its shards", linkThing(id))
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
