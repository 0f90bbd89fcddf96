package layout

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
func (s *Layout) Shards(id placement.LinkID) *Shards { return s.shards.Get(id) }

// ShardsChanged reports whether the Shards of any link differ from an older state.
func (s *Layout) ShardsChanged(old *Layout) (changed bool) {
	s.shards.Since(&old.shards, func(_ placement.LinkID, then, now *Shards) { changed = changed || then != now })
	return changed
}

// PlacesOf returns the sorted links whose shards a node holds or is receiving.
func (s *Layout) PlacesOf(id placement.NodeID) []placement.LinkID {
	return s.placesAt(func(b placement.Brick) bool { return b.Server == id })
}

// PlacesOn is PlacesOf for one brick.
func (s *Layout) PlacesOn(id placement.NodeID, brick uint32) []placement.LinkID {
	return s.placesAt(func(b placement.Brick) bool { return b == placement.Brick{Server: id, Number: brick} })
}

func (s *Layout) placesAt(is func(placement.Brick) bool) (links []placement.LinkID) {
	for id, x := range s.shards.All() {
		if slices.ContainsFunc(x.Places, func(p ShardPlace) bool { return is(p.At) || is(p.To) }) {
			links = append(links, id)
		}
	}
	return links
}

// PartsOf returns the sorted links of which a node has a copy or shards. If the result is empty, the node
// holds no data.
func (s *Layout) PartsOf(id placement.NodeID) []placement.LinkID {
	return UnionOfLinks(s.LinksOf(id), s.PlacesOf(id))
}

// PartsOn is PartsOf for one brick.
func (s *Layout) PartsOn(id placement.NodeID, brick uint32) []placement.LinkID {
	return UnionOfLinks(s.LinksOn(id, brick), s.PlacesOn(id, brick))
}

// UnionOfLinks returns the sorted links that are in either list. It may modify a.
func UnionOfLinks(a, b []placement.LinkID) []placement.LinkID {
	all := append(a, b...)
	slices.SortFunc(all, placement.LinkID.Compare)
	return slices.Compact(all)
}

// SparePlaces returns how many more places a link could lose without losing sealed data, assuming that all its
// nodes are up. If the result is negative, some sealed data may already be lost.
func (s *Layout) SparePlaces(id placement.LinkID) int {
	return s.SparePlacesOn(id, func(placement.Brick) bool { return true })
}

// SparePlacesOn is like SparePlaces, but also treats a place as lost if the given function returns false for its brick.
func (s *Layout) SparePlacesOn(id placement.LinkID, counts func(placement.Brick) bool) int {
	_, m := s.gmaps[id.GMap].Scheme.Shards()
	for _, p := range s.shards.Get(id).Places {
		if p.Lacks || !counts(p.At) {
			m--
		}
	}
	return m
}

// SealedSurvives reports whether a link's sealed data would stay readable if only some bricks were left. The
// given function selects those bricks.
func (s *Layout) SealedSurvives(id placement.LinkID, left func(placement.Brick) bool) bool {
	return s.shards.Get(id) == nil || s.SparePlacesOn(id, left) >= 0
}

// next returns a modifiable copy with the next version.
func (x *Shards) next() *Shards { return &Shards{Ver: x.Ver + 1, Places: slices.Clone(x.Places)} }

// holds reports whether a brick has one of the places. x may be nil.
func (x *Shards) holds(b placement.Brick) bool {
	return x != nil && slices.ContainsFunc(x.Places, func(p ShardPlace) bool { return p.At == b })
}

// Has reports whether a node holds the place or is receiving it.
func (p ShardPlace) Has(id placement.NodeID) bool {
	return id != 0 && (p.At.Server == id || p.To.Server == id)
}

// distinct reports whether no node is in two places, and no place moves to its own brick.
func (x *Shards) distinct() bool {
	for i, p := range x.Places {
		shared := func(o ShardPlace) bool { return o.Has(p.At.Server) || o.Has(p.To.Server) }
		if p.To.Server != 0 && p.To == p.At || slices.ContainsFunc(x.Places[:i], shared) {
			return false
		}
	}
	return true
}

func (s *Layout) encodeShards(p *metapb.State) {
	for id, x := range s.shards.All() {
		out := &metapb.Shards{Gmap: id.GMap, Position: id.Position, Ver: x.Ver}
		for _, place := range x.Places {
			out.Places = append(out.Places, &metapb.ShardPlace{At: EncodeBrick(place.At), To: EncodeBrick(place.To), Lacks: place.Lacks})
		}
		p.Shards = append(p.Shards, out)
	}
}

func (n Edit) decodeShards(p *metapb.State) error {
	for _, in := range p.Shards {
		id, x := LinkID(in.Gmap, in.Position), &Shards{Ver: in.Ver}
		for _, place := range in.Places {
			x.Places = append(x.Places, ShardPlace{At: decodeBrick(place.At), To: decodeBrick(place.To), Lacks: place.Lacks})
		}
		if g := n.gmaps[id.GMap]; n.InitialMembers(id) == nil || !g.Scheme.Seals() || len(x.Places) != g.Scheme.Width() || x.Ver == 0 || !x.distinct() {
			return fmt.Errorf("meta: %s has invalid locations for its shards: %v", LinkThing(id), x)
		}
		n.shards.Set(id, x)
	}
	for _, id := range n.Links() {
		if n.gmaps[id.GMap].Scheme.Seals() && n.shards.Get(id) == nil {
			return fmt.Errorf("meta: %s has no locations for its shards", LinkThing(id))
		}
	}
	return nil
}

// EncodeBrick returns a brick as commands and the stored state name it.
func EncodeBrick(b placement.Brick) *metapb.LinkMember {
	return &metapb.LinkMember{Node: uint32(b.Server), Brick: b.Number}
}

func decodeBrick(p *metapb.LinkMember) placement.Brick {
	if p.GetNode() == 0 {
		return placement.Brick{}
	}
	return placement.Brick{Server: placement.NodeID(p.Node), Number: p.Brick}
}
