package placement

import (
	"cmp"
	"slices"
)

// Brick identifies a drive that holds copies, by its node and its brick number on that node.
type Brick struct {
	Server NodeID
	Number uint32
}

// CompareBricks orders bricks by node, then by number.
func CompareBricks(a, b Brick) int {
	return cmp.Or(cmp.Compare(a.Server, b.Server), cmp.Compare(a.Number, b.Number))
}

// Room is a brick on which the planner may place copies.
type Room struct {
	Brick
	Site   string // site of the brick's node
	Weight uint64 // capacity, in any unit; 0 means unknown, and the planner then uses the mean weight of the other rooms
	Full   bool   // the brick keeps its copies, but receives no new ones
	Class  Class
}

// takes reports whether the room may receive a new copy of a link that bars some bricks.
func (r *Room) takes(barred []Brick) bool { return !r.Full && !slices.Contains(barred, r.Brick) }

// Copy is a member of a link that holds a copy or is receiving one.
type Copy struct {
	Brick
	Whole bool // in sync, and no blocks are missing
}

// Holding lists the existing copies of a link.
type Holding struct {
	Link   LinkID
	Copies int // number of copies wanted; the same for all links of a gmap
	Have   []Copy
	Barred []Brick // the bricks that must not receive a new copy of this link
	Head   Brick
	Home   NodeID // GMap.Home
	Class  Class  // the same for all links of a gmap
}

// Plan returns the bricks that should hold the copies of each link, with the head first. It returns fewer
// bricks than wanted only if too few nodes have space. A plan meets these conditions, in order of importance:
//
//   - Every copy is in a room of its link's class. Each class is planned separately.
//   - No two copies of a link are on the same node, and no new copy is on a brick that its link bars.
//   - Each room holds its weighted share of the copies, to within one link or 5 %, whichever is more.
//   - The copies of a link are in different sites, or as few pairs as possible share a site.
//   - As few new copies as possible are made. Existing members are kept, and a member with a complete copy is
//     preferred to one that is still being filled.
//   - A new member is a neighbour of the other members on a ring of all nodes, as in a new gmap. If that is
//     impossible, the plan prefers a brick that has few links in common with the other members.
//
// The tolerance of 5 % applies only if no copy has to move. Otherwise the plan balances the shares to within
// one link.
//
// Each gmap is balanced separately, because the links of one gmap hold equal amounts of data, while links of
// different gmaps do not. The total over all gmaps is balanced too. Shares are rounded to whole links, and
// otherwise the share of the same room could be rounded up in every gmap. Heads are balanced like copies, with as
// few changes as possible.
//
// Calling Plan again while an earlier plan is being carried out adds no work. Unless a room is full, the new plan
// makes at most as many copies as the earlier plan had left to make. The result does not depend on the order of the
// arguments. If a brick holds copies but is not among the rooms, the plan moves all its copies elsewhere.
//
// Links with a home are planned separately, and do not count towards the shares. All links of such a gmap are on
// the same nodes, as far as these have space, and are headed by the home if it has a complete copy.
func Plan(rooms []Room, links []Holding) [][]Brick { return plan(rooms, links, false) }

// PlanEven is like Plan, but shares are always kept to within one link.
func PlanEven(rooms []Room, links []Holding) [][]Brick { return plan(rooms, links, true) }

func plan(rooms []Room, links []Holding, even bool) [][]Brick {
	return planEachClass(rooms, links, func(l Holding) Class { return l.Class },
		func(rooms []Room, links []Holding) [][]Brick { return planClass(rooms, links, even) })
}

// planClass is Plan for rooms and links of one class.
func planClass(rooms []Room, links []Holding, even bool) [][]Brick {
	hasHome := func(l Holding) bool { return l.Home != 0 }
	spread := planSpread(rooms, slices.DeleteFunc(slices.Clone(links), hasHome), even)
	if len(spread) == len(links) {
		return spread
	}
	homes := planHomes(rooms, slices.DeleteFunc(slices.Clone(links), func(l Holding) bool { return !hasHome(l) }), even)
	out := make([][]Brick, len(links))
	for i, l := range links {
		if hasHome(l) {
			out[i], homes = homes[0], homes[1:]
		} else {
			out[i], spread = spread[0], spread[1:]
		}
	}
	return out
}

// planSpread is the part of Plan that handles links without a home.
func planSpread(rooms []Room, links []Holding, even bool) [][]Brick {
	p := newPlanner(rooms, links)
	copies := p.choose(even)
	heads := p.lead(copies)
	plan := make([][]Brick, len(links))
	for i, l := range p.links {
		slices.Sort(copies[i])
		for _, r := range heads[i] {
			plan[l.index] = append(plan[l.index], p.rooms[r].Brick)
			for _, o := range without(nil, copies[i], r) {
				plan[l.index] = append(plan[l.index], p.rooms[o].Brick)
			}
		}
	}
	return plan
}

// planner holds the arguments of Plan in a canonical order.
type planner struct {
	rooms   []Room
	weights []float64 // by room
	nodes   []span    // each node's range in rooms
	sites   []int32   // by room: the number of its site
	bySite  [][]int32 // by site: its rooms
	ring    []int32   // by room: the position of its node on a ring of all nodes
	links   []indexed
	gmaps   []span // each gmap's range in links
}

type indexed struct {
	*Holding
	index int // position of the link in the argument of Plan
}

// span is a range of indexes of a slice.
type span struct{ from, to int }

// spans divides a slice of length n into runs of equal elements.
func spans(n int, same func(i, j int) bool) (out []span) {
	for i := range n {
		if i == 0 || !same(i-1, i) {
			out = append(out, span{i, i})
		}
		out[len(out)-1].to++
	}
	return out
}

func newPlanner(rooms []Room, links []Holding) *planner {
	p := &planner{rooms: slices.Clone(rooms)}
	slices.SortFunc(p.rooms, func(a, b Room) int { return CompareBricks(a.Brick, b.Brick) })
	p.nodes = spans(len(p.rooms), func(i, j int) bool { return p.rooms[i].Server == p.rooms[j].Server })
	for i := range links {
		p.links = append(p.links, indexed{&links[i], i})
	}
	slices.SortFunc(p.links, func(a, b indexed) int {
		return cmp.Or(cmp.Compare(a.Link.GMap, b.Link.GMap), cmp.Compare(a.Link.Position, b.Link.Position))
	})
	p.gmaps = spans(len(links), func(i, j int) bool { return p.links[i].Link.GMap == p.links[j].Link.GMap })
	p.weigh()
	p.locate()
	return p
}

func (p *planner) weigh() {
	sum, known := 0.0, 0.0
	for _, r := range p.rooms {
		if r.Weight > 0 {
			sum, known = sum+float64(r.Weight), known+1
		}
	}
	for _, r := range p.rooms {
		w := float64(r.Weight)
		if w == 0 {
			w = max(1, sum) / max(1, known)
		}
		p.weights = append(p.weights, w)
	}
}

// locate sets the sites and the ring positions of the rooms.
func (p *planner) locate() {
	var places []Place
	for _, s := range p.nodes {
		places = append(places, Place{Server: p.rooms[s.from].Server, Site: p.rooms[s.from].Site})
	}
	copies := 1
	for _, l := range p.links {
		copies = max(copies, min(l.Copies, len(places)))
	}
	ring, sites := orderRing(places, copies), map[string]int32{}
	at := map[NodeID]int32{}
	for i, s := range ring {
		at[s] = int32(i)
	}
	for i, s := range p.nodes {
		site, ok := sites[places[i].Site]
		if !ok {
			site = int32(len(sites))
			sites[places[i].Site], p.bySite = site, append(p.bySite, nil)
		}
		for r := s.from; r < s.to; r++ {
			p.sites, p.ring = append(p.sites, site), append(p.ring, at[places[i].Server])
			p.bySite[site] = append(p.bySite[site], int32(r))
		}
	}
}

// choose returns the rooms of each link's copies. Unless the flag "even" is set, it tolerates small
// imbalances as long as nothing else has to change.
func (p *planner) choose(even bool) [][]int32 {
	rooms, unchanged := p.spread(near)
	if even || !unchanged {
		rooms, _ = p.spread(exact)
	}
	return rooms
}

// spread returns the rooms of each link's copies, and whether every link keeps the rooms that it already has.
func (p *planner) spread(bounds bounds) (rooms [][]int32, unchanged bool) {
	f := newFlow(p, bounds)
	for g, links := range p.gmaps {
		copies, held := min(p.links[links.from].Copies, len(p.nodes)), make([]int, len(p.rooms))
		for i := links.from; i < links.to; i++ {
			t := &f.tasks[i]
			t.want, t.open, t.barred = copies, true, p.links[i].Barred
			for _, c := range p.links[i].Have {
				cost := int64(0)
				if !c.Whole {
					cost = costPartial
				}
				if r, ok := slices.BinarySearchFunc(p.rooms, c.Brick, func(r Room, b Brick) int { return CompareBricks(r.Brick, b) }); ok {
					t.options = append(t.options, option{int32(r), cost})
					held[r]++
				}
			}
		}
		p.divide(f.shares(g), held, links.to-links.from, copies)
	}
	rooms, unchanged = f.run(), true
	for i, t := range f.tasks {
		unchanged = unchanged && len(rooms[i]) == len(t.options) && t.keeps()
	}
	return rooms, unchanged
}

// lead returns the room of each link's head, which is one of the rooms of its copies.
func (p *planner) lead(copies [][]int32) [][]int32 {
	f := newFlow(p, near)
	for g, links := range p.gmaps {
		shares := f.shares(g)
		for i := links.from; i < links.to; i++ {
			t := &f.tasks[i]
			t.want = min(1, len(copies[i]))
			for _, r := range copies[i] {
				cost := int64(costMove)
				if p.rooms[r].Brick == p.links[i].Head {
					cost = 0
				}
				t.options = append(t.options, option{r, cost})
				shares[r] += 1 / float64(len(copies[i]))
			}
		}
	}
	return f.run()
}
