package layout

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	"petal/placement"
)

// Link is the cluster state of a replication group: its configuration, its members, and the members that are
// in transition between in sync and out of sync.
type Link struct {
	ID placement.LinkID
	// Config includes the set of Blank members, which must discard their data. A member is Blank if it is
	// new, if its brick was replaced or restored to an older state (R14), or if the link was forced to
	// another copy.
	placement.Config
	// Nodes lists the members by slot (placement.Member), with 0 for an empty slot. The last slot is never
	// empty. A node has two slots while the link moves between its bricks. The slice is replaced, never
	// modified.
	Nodes []placement.NodeID
	// Bricks holds the brick number of each slot. No brick has two slots.
	Bricks [placement.MaxSlots]uint32
	// Filling members are in sync but still lack blocks, and know which ones (R9).
	Filling placement.Members
	// Fenced members are about to be excluded although they have a lease. Once they apply the fence, they
	// stop serving the link. Confirmed members have reported that they have stopped. A new Ver clears both
	// sets.
	Fenced, Confirmed placement.Members
	// Leaving members are fenced, and lose their slot when they are excluded.
	Leaving placement.Members
	// Coming members were added to the link and have never had a complete copy. A link never continues with
	// only Coming members; it waits until another member returns.
	Coming   placement.Members
	Changed  time.Time // when Ver last changed; zero if it never has
	Degraded time.Time // when the complete copies became fewer than the scheme requires; zero if there are enough
}

// Members iterates over the occupied slots and their nodes.
func (l *Link) Members() iter.Seq2[placement.Member, placement.NodeID] {
	return func(yield func(placement.Member, placement.NodeID) bool) {
		for m, node := range l.Nodes {
			if node != 0 && !yield(placement.Member(m), node) {
				return
			}
		}
	}
}

// On returns the slots of a node: none, one, or two while the link moves between the node's bricks.
func (l *Link) On(id placement.NodeID) (on placement.Members) {
	for m, node := range l.Members() {
		if node == id {
			on = on.With(m)
		}
	}
	return on
}

// Copies counts the different nodes that the given members are on. Two members on one node count as one copy,
// because they fail together.
func (l *Link) Copies(some placement.Members) (n int) {
	for m, node := range l.Members() {
		if first := (some & l.On(node)).First(); some.Has(m) && first == m {
			n++
		}
	}
	return n
}

// Has reports whether member is an occupied slot. It accepts any number, so it can validate a message.
func (l *Link) Has(member uint32) bool { return int(member) < len(l.Nodes) && l.Nodes[member] != 0 }

// Whole returns the complete members, which have every acknowledged write.
func (l *Link) Whole() placement.Members { return l.InSync &^ l.Filling }

// GMap returns a placement, or nil.
func (s *Layout) GMap(id uint32) *placement.GMap { return s.gmaps[id] }

// GMapGone reports whether a placement is known to have been deleted. A placement that is missing from this state
// has either been deleted, or was created in a later state. It has certainly been deleted if a placement with a
// higher number exists, because numbers are assigned in order and never reused.
func (s *Layout) GMapGone(id uint32) bool {
	if s.gmaps[id] != nil {
		return false
	}
	for later := range s.gmaps {
		if later > id {
			return true
		}
	}
	return false
}

// GMaps returns all placements, sorted by id.
func (s *Layout) GMaps() []*placement.GMap {
	return slices.SortedFunc(maps.Values(s.gmaps), func(a, b *placement.GMap) int { return cmp.Compare(a.ID, b.ID) })
}

// GMapCounts returns the number of placements, and the ID of the next one. One of the two changes whenever a placement
// is created or deleted.
func (s *Layout) GMapCounts() (present, next uint32) { return uint32(len(s.gmaps)), s.nextGMap }

// Link returns the configuration of a link, or the zero Config if the link does not exist.
func (s *Layout) Link(id placement.LinkID) placement.Config { return s.LinkInfo(id).Config }

// LinkInfo returns the full state of a link. Its Ver is 0 if the link does not exist.
func (s *Layout) LinkInfo(id placement.LinkID) Link {
	if l := s.links.Get(id); l != nil {
		return *l
	}
	l := Link{ID: id, Nodes: s.InitialMembers(id)}
	if all := placement.MembersOf(len(l.Nodes)); all != 0 {
		l.Config = placement.Config{Ver: 1, InSync: all, Slots: all}
	}
	return l
}

// InitialMembers returns the members that the ring assigns to a new link, or nil if the link does not exist.
func (s *Layout) InitialMembers(id placement.LinkID) []placement.NodeID {
	if g := s.gmaps[id.GMap]; g != nil {
		return g.Members(id.Position)
	}
	return nil
}

// LinkNodes returns Link.Nodes, or nil if the link does not exist. The caller must not modify the slice.
func (s *Layout) LinkNodes(id placement.LinkID) []placement.NodeID {
	if l := s.links.Get(id); l != nil {
		return l.Nodes
	}
	return s.InitialMembers(id)
}

// Links returns the ids of all links, sorted by gmap and position.
func (s *Layout) Links() (out []placement.LinkID) {
	for _, g := range s.GMaps() {
		out = append(out, s.LinksIn(g.ID)...)
	}
	return out
}

// LinksChanged reports whether any link differs from an older state that has the same placements.
func (s *Layout) LinksChanged(old *Layout) (changed bool) {
	s.links.Since(&old.links, func(_ placement.LinkID, then, now *Link) { changed = changed || then != now })
	return changed
}

// LinksIn returns the ids of a placement's links, sorted by position.
func (s *Layout) LinksIn(gmap uint32) []placement.LinkID {
	g := s.gmaps[gmap]
	if g == nil {
		return nil
	}
	out := make([]placement.LinkID, g.NumLinks)
	for p := range out {
		out[p] = placement.LinkID{GMap: gmap, Position: uint32(p)}
	}
	return out
}

// LinksOf returns the ids of the links that a node is a member of, sorted by gmap and position.
func (s *Layout) LinksOf(id placement.NodeID) (out []placement.LinkID) {
	for _, g := range s.gmaps {
		for _, l := range g.Links(nil, id) {
			if s.links.Get(l) == nil { // it still has its initial members
				out = append(out, l)
			}
		}
	}
	for l, info := range s.links.All() {
		if info.On(id) != 0 {
			out = append(out, l)
		}
	}
	slices.SortFunc(out, placement.LinkID.Compare)
	return out
}

// Holders returns the nodes that are members of a placement's links, in ascending order.
func (s *Layout) Holders(gmap uint32) (out []placement.NodeID) {
	for _, id := range s.LinksIn(gmap) {
		for _, node := range s.LinkNodes(id) {
			if at, had := slices.BinarySearch(out, node); !had && node != 0 {
				out = slices.Insert(out, at, node)
			}
		}
	}
	return out
}

// MemberOf returns a node's slot in a link, if it has one. If the node has two slots, MemberOf prefers the
// head, and otherwise the more complete member.
func (s *Layout) MemberOf(l placement.LinkID, id placement.NodeID) (placement.Member, bool) {
	at := slices.Index(s.LinkNodes(l), id)
	if at < 0 || id == 0 {
		return 0, false
	}
	if info := s.links.Get(l); info != nil && info.On(id).Len() > 1 {
		return info.best(info.On(id)), true
	}
	return placement.Member(at), true
}

// best returns the member of a nonempty set that can serve hosts best.
func (l *Link) best(some placement.Members) placement.Member {
	for _, good := range []placement.Members{l.InSync & placement.Members(0).With(l.Head), l.Whole(), l.InSync, ^l.Blank} {
		if some&good != 0 {
			return (some & good).First()
		}
	}
	return some.First()
}

// MemberOn returns a brick's slot in a link, if it has one.
func (s *Layout) MemberOn(l placement.LinkID, b placement.Brick) (placement.Member, bool) {
	info := s.LinkInfo(l)
	return info.MemberOn(b)
}

// MemberOn returns a brick's slot in the link, if it has one.
func (l *Link) MemberOn(b placement.Brick) (placement.Member, bool) {
	for m, node := range l.Members() {
		if node == b.Server && l.Bricks[m] == b.Number {
			return m, true
		}
	}
	return 0, false
}

// LinkBricks returns the brick of each slot of a link, and the zero Brick for an empty slot.
func (s *Layout) LinkBricks(id placement.LinkID) []placement.Brick {
	l := s.LinkInfo(id)
	out := make([]placement.Brick, len(l.Nodes))
	for m, node := range l.Members() {
		out[m] = placement.Brick{Server: node, Number: l.Bricks[m]}
	}
	return out
}

// ByLink sorts the keys of a table by gmap and position.
type ByLink struct{}

// Compare implements table.Order.
func (ByLink) Compare(a, b placement.LinkID) int { return a.Compare(b) }

// Versions returns the sum of the versions of a placement's links. Versions only rise, so an unchanged sum
// means that no version has changed.
func (s *Layout) Versions(gmap uint32) (sum uint64) {
	for _, id := range s.LinksIn(gmap) {
		sum += s.Link(id).Ver
	}
	return sum
}
