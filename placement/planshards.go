package placement

import (
	"cmp"
	"slices"
)

// Sharding says where the shards of a link with parity lie. No server is in two of its places.
type Sharding struct {
	Link   LinkID
	Data   int // the first so many places hold data, and get the reads
	Places []ShardHolder
}

// ShardHolder is one place of a Sharding.
type ShardHolder struct {
	At   Brick // holds the shards
	To   Brick // is getting them; zero: none is
	Lost bool  // At can't be read, so this place gets another brick before others do
}

// PlanShards returns the brick on which each place of each link should be. Bricks are chosen as
// Plan chooses them for copies, or PlanEven if even is set; the shares of shards are counted
// apart from those of copies. In addition:
//
//   - a server that stays in a link keeps its place, since another one holds other shards;
//   - a move that has begun goes on as long as the link is to have its To. If the server that
//     it leaves is wanted too, that gets another place, which has to wait for the move;
//   - where there is a choice, a data place goes to the brick with the smallest part of them;
//   - a place for which no server has room stays at At.
func PlanShards(rooms []Room, links []Sharding, even bool) [][]Brick {
	holdings := make([]Holding, len(links))
	for i, l := range links {
		holdings[i] = Holding{Link: l.Link, Copies: len(l.Places)}
		for _, p := range l.Places { // a Whole one stays rather than another
			holdings[i].Have = append(holdings[i].Have, Copy{p.At, p.To.Server == 0}, Copy{p.To, true})
		}
	}
	p := newPlanner(rooms, holdings)
	chosen := p.choose(even)
	plan, newcomers := make([][]Brick, len(links)), make([][]Brick, len(links))
	for _, g := range p.gmaps {
		lean := leaning{}
		for i := g.from; i < g.to; i++ {
			at := p.links[i].index
			for _, r := range slices.Sorted(slices.Values(chosen[i])) {
				newcomers[at] = append(newcomers[at], p.rooms[r].Brick)
			}
			plan[at], newcomers[at] = links[at].keep(newcomers[at], lean)
		}
		for _, l := range p.links[g.from:g.to] {
			links[l.index].fill(plan[l.index], newcomers[l.index], lean)
		}
	}
	return plan
}

// leaning says how far a brick's places lean to data: it is 0 if they are data and parity in the
// scheme's proportion.
type leaning map[Brick]int

func (lean leaning) add(b Brick, l *Sharding, place int) {
	if lean[b] -= l.Data; place < l.Data {
		lean[b] += len(l.Places)
	}
}

// keep gives chosen bricks the places that their servers are in. It returns the places, of which
// the others are zero, and the bricks that are left.
func (l *Sharding) keep(chosen []Brick, lean leaning) (places, left []Brick) {
	places = make([]Brick, len(l.Places))
	for i, p := range l.Places {
		for _, s := range []NodeID{p.To.Server, p.At.Server} {
			if at := slices.IndexFunc(chosen, func(b Brick) bool { return b.Server == s }); at >= 0 {
				places[i] = chosen[at]
				chosen = slices.Delete(chosen, at, at+1)
				lean.add(places[i], l, i)
				break
			}
		}
	}
	return places, chosen
}

// fill gives newcomers the places that keep has left.
func (l *Sharding) fill(places, newcomers []Brick, lean leaning) {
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
	slices.SortStableFunc(newcomers, func(a, b Brick) int { return cmp.Compare(lean[a], lean[b]) })
	for i, b := range newcomers {
		places[free[i]] = b
		lean.add(b, l, free[i])
	}
}
