package placement

import (
	"cmp"
	"fmt"
	"slices"
)

// A GMap may have a home: one node that heads all its links. The further copies of all links are on the same
// nodes, the home's partners.
//
//	link      0 1 2 3 4 5 ...
//	          | | | | | |
//	home      A A A A A A ...
//	partner   B B B B B B ...

// HomeLinks is the number of links in a GMap with a home. They only have to be spread over the bricks of one node.
// The number is low because each node may be the home of several GMaps.
const HomeLinks = 32

// NewAtHome returns a uniform GMap whose links are all headed by home, which must be one of the nodes. The partners
// are its successors on a ring ordered as by New, so each node is a partner of equally many homes.
func NewAtHome(id uint32, scheme Scheme, nodes []Place, home NodeID) (*GMap, error) {
	if err := checkRing(id, scheme, nodes, len(nodes)); err != nil {
		return nil, err
	}
	ring := orderRing(nodes, scheme.Copies())
	at := slices.Index(ring, home)
	if at < 0 {
		return nil, fmt.Errorf("%w: the home of gmap %d, node %d, is not one of its nodes", ErrInvalidGMap, id, home)
	}
	return RestoreAtHome(id, scheme, slices.Concat(ring[at:], ring[:at])[:scheme.Copies()], HomeLinks, home)
}

// RestoreAtHome rebuilds a GMap with a home from its stored parts. The ring holds the initial members of every
// link. It need not include the home, because a home can be passed on to another node.
func RestoreAtHome(id uint32, scheme Scheme, ring []NodeID, links int, home NodeID) (*GMap, error) {
	g, err := RestoreUniform(id, scheme, ring, links)
	if err != nil {
		return nil, err
	}
	if scheme.Seals() || len(ring) != g.Copies || home == 0 {
		return nil, fmt.Errorf("%w: gmap %d cannot have the home %d with %v on %d nodes", ErrInvalidGMap, id, home, scheme, len(ring))
	}
	g.Home = home
	for l := range g.members {
		g.members[l] = slices.Clip(g.Ring)
	}
	return g, nil
}

// planHomes is the part of Plan that handles links with a home. It first chooses the nodes of each link. It then
// spreads the copies of each node over that node's bricks, as if the node were a cluster of one.
func planHomes(rooms []Room, links []Holding, even bool) [][]Brick {
	p := newPlanner(rooms, links)
	load := make([]int, len(p.nodes)) // by node: its copies of the links with a home
	for _, l := range p.links {
		for _, n := range p.holders(l.Have) {
			load[n]++
		}
	}
	// For each node, parts lists its copies as links with one copy, and dests lists their places in the result.
	parts, dests := make([][]Holding, len(p.nodes)), make([][]*Brick, len(p.nodes))
	out := make([][]Brick, len(links))
	for _, g := range p.gmaps {
		order := p.rankNodes(p.links[g.from:g.to], load)
		for _, l := range p.links[g.from:g.to] {
			nodes := p.chooseNodes(l.Holding, order)
			out[l.index] = make([]Brick, len(nodes))
			for i, n := range nodes {
				have := slices.DeleteFunc(slices.Clone(l.Have), func(c Copy) bool { return c.Server != p.nodeID(n) })
				parts[n] = append(parts[n], Holding{Link: l.Link, Copies: 1, Have: have, Barred: l.Barred})
				dests[n] = append(dests[n], &out[l.index][i])
			}
		}
	}
	for n, s := range p.nodes {
		for i, bricks := range planSpread(p.rooms[s.from:s.to], parts[n], even) {
			*dests[n][i] = bricks[0] // chooseNodes has made sure that the node has a brick for the copy
		}
	}
	return out
}

// nodeID returns the number of the node with the given index in planner.nodes.
func (p *planner) nodeID(n int) NodeID { return p.rooms[p.nodes[n].from].Server }

// holders returns the indexes of the nodes that have one of the copies in one of their rooms.
func (p *planner) holders(have []Copy) (nodes []int) {
	for n, s := range p.nodes {
		if slices.ContainsFunc(p.rooms[s.from:s.to], func(r Room) bool {
			return slices.ContainsFunc(have, func(c Copy) bool { return c.Brick == r.Brick })
		}) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// rankNodes orders the nodes for the links of one gmap, best first. The home comes first. The nodes that already
// hold or head the most links follow, so that a partner is kept and a move is completed once it has begun. The
// remaining nodes are ordered by their load, so that a missing node is replaced by the least used one.
func (p *planner) rankNodes(links []indexed, load []int) []int {
	order, held := make([]int, len(p.nodes)), make([]int, len(p.nodes))
	for _, l := range links {
		for _, n := range p.holders(l.Have) {
			if held[n]++; l.Head.Server == p.nodeID(n) {
				held[n]++
			}
		}
	}
	for n := range order {
		if order[n] = n; p.nodeID(n) == links[0].Home {
			held[n] = 2*len(links) + 1
		}
	}
	slices.SortStableFunc(order, func(a, b int) int {
		if held[a]+held[b] == 0 {
			return cmp.Compare(load[a], load[b])
		}
		return cmp.Compare(held[b], held[a])
	})
	return order
}

// chooseNodes returns the nodes of a link, with the head first. It takes them in the given order, except that it
// prefers a site in which the link has fewer copies. It skips a node that has neither a copy nor space for one. The
// head is the first node with a complete copy, so all links agree on the head while the home is away.
func (p *planner) chooseNodes(l *Holding, order []int) (nodes []int) {
	holders := p.holders(l.Have)
	left := slices.DeleteFunc(slices.Clone(order), func(n int) bool {
		rooms := p.rooms[p.nodes[n].from:p.nodes[n].to]
		return !slices.Contains(holders, n) && !slices.ContainsFunc(rooms, func(r Room) bool { return r.takes(l.Barred) })
	})
	site, copies := func(n int) int32 { return p.sites[p.nodes[n].from] }, map[int32]int{}
	for len(nodes) < l.Copies && len(left) > 0 {
		best := slices.MinFunc(left, func(a, b int) int { return cmp.Compare(copies[site(a)], copies[site(b)]) })
		copies[site(best)]++
		nodes, left = append(nodes, best), slices.DeleteFunc(left, func(n int) bool { return n == best })
	}
	head := slices.IndexFunc(nodes, func(n int) bool {
		return slices.ContainsFunc(l.Have, func(c Copy) bool { return c.Whole && c.Server == p.nodeID(n) })
	})
	if head > 0 {
		nodes[0], nodes[head] = nodes[head], nodes[0]
	}
	return nodes
}
