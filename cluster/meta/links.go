package meta

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	"petal/placement"
)

// Link is what is agreed on about a link, a replication group: its configuration, its
// members, and the state of members that are neither simply in sync nor out of sync.
type Link struct {
	ID               placement.LinkID
	placement.Config // Blank ones discard what they have: their disk was set back or replaced (R14), the link was forced, or they are new
	// Nodes are the members by slot, in the order of placement.Member; 0: the slot
	// is empty. The last one is not. Replaced, not modified. A server has two slots while
	// the link moves from one of its bricks to another; both are lost together with it.
	Nodes []placement.NodeID
	// Bricks are those of the members' bricks that hold the link, by their numbers. No
	// brick has two slots.
	Bricks [placement.MaxSlots]uint32
	// Filling members are in sync but still miss blocks, and know which (R9).
	Filling placement.Members
	// Fenced members are about to be excluded though they have a lease. From the moment
	// that they apply this they serve nothing of the link, as if they had no lease for
	// it. Confirmed members have said that they have stopped. Any new Ver ends both.
	Fenced, Confirmed placement.Members
	// Leaving members are those of the fenced ones that lose their slot when they are
	// excluded.
	Leaving placement.Members
	// Coming members were added and have never had everything. A link does not go on
	// with them alone while members that had everything are merely down.
	Coming   placement.Members
	Changed  time.Time // of Ver; zero if it never did
	Degraded time.Time // since when fewer members than the scheme wants have had everything; zero: enough have
}

// Members are the slots that are not empty, with their servers.
func (l *Link) Members() iter.Seq2[placement.Member, placement.NodeID] {
	return func(yield func(placement.Member, placement.NodeID) bool) {
		for m, node := range l.Nodes {
			if node != 0 && !yield(placement.Member(m), node) {
				return
			}
		}
	}
}

// On returns the members of a server: none, one, or two while the link moves from one of
// its bricks to another.
func (l *Link) On(id placement.NodeID) (on placement.Members) {
	for m, node := range l.Members() {
		if node == id {
			on = on.With(m)
		}
	}
	return on
}

// copies counts the servers on which some of the members are. Two members of one server
// count as one copy, because both are lost together.
func (l *Link) copies(some placement.Members) (n int) {
	for m, node := range l.Members() {
		if first := (some & l.On(node)).First(); some.Has(m) && first == m {
			n++
		}
	}
	return n
}

// Has reports whether the number names a slot that is not empty. Messages may contain
// any number.
func (l *Link) Has(member uint32) bool { return int(member) < len(l.Nodes) && l.Nodes[member] != 0 }

// whole are the members that have every acknowledged write.
func (l *Link) whole() placement.Members { return l.InSync &^ l.Filling }

// lacks says how much a member in sync may miss: 0 nothing, 1 some blocks, 2 most,
// since it has never had everything.
func (l *Link) lacks(m placement.Member) int {
	switch {
	case l.Coming.Has(m):
		return 2
	case l.Filling.Has(m):
		return 1
	}
	return 0
}

// GMap returns a placement, or nil.
func (s *State) GMap(id uint32) *placement.GMap { return s.gmaps[id] }

// GMapGone reports whether such a placement existed and was removed. That is certain if
// a later one is known, since numbers are given in order, and never again.
func (s *State) GMapGone(id uint32) bool {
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

// GMaps returns all placements by id.
func (s *State) GMaps() []*placement.GMap {
	return slices.SortedFunc(maps.Values(s.gmaps), func(a, b *placement.GMap) int { return cmp.Compare(a.ID, b.ID) })
}

// Link returns the configuration of a link, or the zero Config if there is no such
// link.
func (s *State) Link(id placement.LinkID) placement.Config { return s.LinkInfo(id).Config }

// LinkInfo returns all that is agreed upon about a link; its Ver is 0 if there
// is no such link.
func (s *State) LinkInfo(id placement.LinkID) Link {
	if l := s.links.get(id); l != nil {
		return *l
	}
	l := Link{ID: id, Nodes: s.initialMembers(id)}
	if all := placement.MembersOf(len(l.Nodes)); all != 0 {
		l.Config = placement.Config{Ver: 1, InSync: all, Slots: all}
	}
	return l
}

// initialMembers returns the members with which a link began, as the ring determines them, or
// nil if there is no such link.
func (s *State) initialMembers(id placement.LinkID) []placement.NodeID {
	if g := s.gmaps[id.GMap]; g != nil {
		return g.Members(id.Position)
	}
	return nil
}

// LinkNodes returns the members of a link by slot, 0 where one is empty, nil if
// there is no such link. The caller must not change the slice.
func (s *State) LinkNodes(id placement.LinkID) []placement.NodeID {
	if l := s.links.get(id); l != nil {
		return l.Nodes
	}
	return s.initialMembers(id)
}

// Links returns the ids of all links, by gmap and position.
func (s *State) Links() []placement.LinkID {
	var out []placement.LinkID
	for _, g := range s.GMaps() {
		out = append(out, s.LinksIn(g.ID)...)
	}
	return out
}

// LinksChanged reports whether any link is not as it was in an older state of the same
// placements.
func (s *State) LinksChanged(old *State) (changed bool) {
	s.links.since(&old.links, func(_ placement.LinkID, then, now *Link) { changed = changed || then != now })
	return changed
}

// LinksIn returns the ids of a placement's links, by position.
func (s *State) LinksIn(gmap uint32) []placement.LinkID {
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

// LinksOf returns the ids of the links that a server is a member of, by gmap
// and position.
func (s *State) LinksOf(id placement.NodeID) []placement.LinkID {
	var out []placement.LinkID
	for _, g := range s.gmaps {
		for _, l := range g.Links(nil, id) {
			if s.links.get(l) == nil { // it is as it began
				out = append(out, l)
			}
		}
	}
	for l, info := range s.links.all() {
		if info.On(id) != 0 {
			out = append(out, l)
		}
	}
	slices.SortFunc(out, compareLinks)
	return out
}

// Holders returns the servers that are members of a placement's links, ascending.
func (s *State) Holders(gmap uint32) []placement.NodeID {
	var out []placement.NodeID
	for _, id := range s.LinksIn(gmap) {
		for _, node := range s.LinkNodes(id) {
			if at, had := slices.BinarySearch(out, node); !had && node != 0 {
				out = slices.Insert(out, at, node)
			}
		}
	}
	return out
}

// MemberOf returns a server's place in a link; false if it has none. Of two, while the link
// moves between its bricks, it is the one that leads, else the one that has more.
func (s *State) MemberOf(l placement.LinkID, id placement.NodeID) (placement.Member, bool) {
	at := slices.Index(s.LinkNodes(l), id)
	if at < 0 || id == 0 {
		return 0, false
	}
	if info := s.links.get(l); info != nil && info.On(id).Len() > 1 {
		return info.best(info.On(id)), true
	}
	return placement.Member(at), true
}

// best returns the member that serves hosts best, of some members. There must be at
// least one.
func (l *Link) best(some placement.Members) placement.Member {
	for _, good := range []placement.Members{l.InSync & placement.Members(0).With(l.Head), l.whole(), l.InSync, ^l.Blank} {
		if some&good != 0 {
			return (some & good).First()
		}
	}
	return some.First()
}

// MemberOn returns the place in a link of the member that lies on a brick; false if none
// does.
func (s *State) MemberOn(l placement.LinkID, b placement.Brick) (placement.Member, bool) {
	info := s.LinkInfo(l)
	return info.memberOn(b)
}

func (l *Link) memberOn(b placement.Brick) (placement.Member, bool) {
	for m, node := range l.Members() {
		if node == b.Server && l.Bricks[m] == b.Number {
			return m, true
		}
	}
	return 0, false
}

// LinkBricks returns where each member of a link lies, by slot; the zero Brick where one
// is empty.
func (s *State) LinkBricks(id placement.LinkID) []placement.Brick {
	l := s.LinkInfo(id)
	out := make([]placement.Brick, len(l.Nodes))
	for m, node := range l.Members() {
		out[m] = placement.Brick{Server: node, Number: l.Bricks[m]}
	}
	return out
}

func compareLinks(a, b placement.LinkID) int {
	return cmp.Or(cmp.Compare(a.GMap, b.GMap), cmp.Compare(a.Position, b.Position))
}
