package placement

import (
	"cmp"
	"slices"
)

// Sharding describes where the shards of a link with parity are stored. No node occupies two places.
type Sharding struct {
	Link   LinkID
	Data   int // number of places that hold data shards and serve reads; they come first in Places
	Places []ShardHolder
	Barred []Brick // the bricks that must not receive a place of this link
	Class  Class   // the same for all links of a gmap
}

// ShardHolder is one place of a Sharding.
type ShardHolder struct {
	At   Brick // the brick that holds the shards
	To   Brick // the brick that is receiving the shards; zero if no move is in progress
	Lost bool  // the shards on At are unreadable, so this place has priority for a new brick
}

// PlanShards returns the brick that should hold each place of each link. It chooses bricks as Plan does for
// copies, or as PlanEven does if even is set. Shards are balanced separately from copies. In addition:
//
//   - A node that stays in a link keeps its place, because a different place holds different shards.
//   - A move in progress continues as long as the plan still uses its destination for the link. If the plan also
//     uses the source node, that node gets a different place of the link. No node may occupy two places, so the
//     source node can take its new place only after the move has finished.
//   - Where there is a choice, a data place goes to the brick with the smallest proportion of data places.
//   - A place stays on its current brick if no node has space for it.
func PlanShards(rooms []Room, links []Sharding, even bool) [][]Brick {
	return planEachClass(rooms, links, func(l Sharding) Class { return l.Class },
		func(rooms []Room, links []Sharding) [][]Brick { return planClassShards(rooms, links, even) })
}

// planClassShards is PlanShards for rooms and links of one class.
func planClassShards(rooms []Room, links []Sharding, even bool) [][]Brick {
	holdings := make([]Holding, len(links))
	for i, l := range links {
		holdings[i] = Holding{Link: l.Link, Copies: len(l.Places), Barred: l.Barred}
		for _, p := range l.Places { // only the destination of a move is passed as Whole, so that the planner prefers it to the source
			holdings[i].Have = append(holdings[i].Have, Copy{p.At, p.To.Server == 0}, Copy{p.To, true})
		}
	}
	p := newPlanner(rooms, holdings)
	chosen := p.choose(even)
	plan, newcomers := make([][]Brick, len(links)), make([][]Brick, len(links))
	for _, g := range p.gmaps {
		bias := dataBias{}
		for i := g.from; i < g.to; i++ {
			at := p.links[i].index
			for _, r := range slices.Sorted(slices.Values(chosen[i])) {
				newcomers[at] = append(newcomers[at], p.rooms[r].Brick)
			}
			plan[at], newcomers[at] = links[at].keep(newcomers[at], bias)
		}
		for _, l := range p.links[g.from:g.to] {
			links[l.index].fill(plan[l.index], newcomers[l.index], bias)
		}
	}
	return plan
}

// dataBias measures each brick's surplus of data places. It is 0 if the brick holds data and parity in the
// scheme's proportion.
type dataBias map[Brick]int

func (bias dataBias) add(b Brick, l *Sharding, place int) {
	if bias[b] -= l.Data; place < l.Data {
		bias[b] += len(l.Places)
	}
}

// keep assigns chosen bricks to the places that their nodes already occupy. It returns the brick of each
// place (zero if unassigned), and the chosen bricks that are left over.
func (l *Sharding) keep(chosen []Brick, bias dataBias) (places, left []Brick) {
	places = make([]Brick, len(l.Places))
	for i, p := range l.Places {
		for _, s := range []NodeID{p.To.Server, p.At.Server} {
			if at := slices.IndexFunc(chosen, func(b Brick) bool { return b.Server == s }); at >= 0 {
				places[i] = chosen[at]
				chosen = slices.Delete(chosen, at, at+1)
				bias.add(places[i], l, i)
				break
			}
		}
	}
	return places, chosen
}

// fill assigns newcomers to the places for which the method keep found no brick. The newcomers are the chosen
// bricks whose nodes have no place in the link yet.
func (l *Sharding) fill(places, newcomers []Brick, bias dataBias) {
	var free []int
	for i, p := range l.Places {
		switch {
		case places[i].Server != 0:
		case p.Lost:
			places[i], free = p.At, slices.Insert(free, 0, i)
		default:
			places[i], free = p.At, append(free, i)
		}
	}
	slices.Sort(free[:len(newcomers)])
	slices.SortStableFunc(newcomers, func(a, b Brick) int { return cmp.Compare(bias[a], bias[b]) })
	for i, b := range newcomers {
		places[free[i]] = b
		bias.add(b, l, free[i])
	}
}
