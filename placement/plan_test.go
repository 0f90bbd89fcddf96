package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// equalRooms returns the rooms of n nodes with one brick each.
func equalRooms(n int) (rooms []Room) {
	for i := range n {
		rooms = append(rooms, Room{Brick: Brick{Server: NodeID(i + 1)}, Weight: 1 << 40})
	}
	return rooms
}

// newLinks returns the links of a new gmap.
func newLinks(t testing.TB, id uint32, scheme Scheme, n, links int) (out []Holding) {
	g, err := NewUniform(id, scheme, nodes(n), links)
	must(t, g, err)
	for p := range uint32(links) {
		h := Holding{Link: LinkID{id, p}, Copies: g.Copies, Head: Brick{Server: g.Members(p)[0]}}
		for _, s := range g.Members(p) {
			h.Have = append(h.Have, Copy{Brick{Server: s}, true})
		}
		out = append(out, h)
	}
	return out
}

// carryOut returns what the links hold after a plan is carried out, and how many copies and
// changes of heads that took.
func carryOut(links []Holding, plan [][]Brick) (then []Holding, copies, heads int) {
	then = slices.Clone(links)
	for i, bricks := range plan {
		l := &then[i]
		l.Have, l.Head = nil, first(bricks)
		for _, b := range bricks {
			l.Have = append(l.Have, Copy{b, true})
			if !has(links[i], b) {
				copies++
			}
		}
		if l.Head != links[i].Head {
			heads++
		}
	}
	return then, copies, heads
}

// first returns a link's head in a plan, or no brick if the link can have no copy.
func first(bricks []Brick) Brick { return append(bricks, Brick{})[0] }

func has(l Holding, b Brick) bool {
	return slices.ContainsFunc(l.Have, func(c Copy) bool { return c.Brick == b })
}

// spreadOf counts copies and heads by brick.
func spreadOf(links []Holding) (copies, heads map[Brick]int) {
	copies, heads = map[Brick]int{}, map[Brick]int{}
	for _, l := range links {
		heads[l.Head]++
		for _, c := range l.Have {
			copies[c.Brick]++
		}
	}
	return copies, heads
}

// TestNodesComeAndGo checks that a plan makes only the copies that evenness needs.
func TestNodesComeAndGo(t *testing.T) {
	for _, scheme := range []Scheme{Stripe, Mirror, Mirror3} {
		links, before := newLinks(t, 1, scheme, 3, 128), 3
		total := 128 * scheme.Copies()
		for _, n := range []int{3, 4, 5, 4, 3} {
			then, copies, heads := carryOut(links, Plan(equalRooms(n), links))
			// The share that a new node gets, or that a lost node had.
			if most := (total + max(n, before) - 1) / max(n, before); n == before && copies+heads > 0 || copies > most {
				t.Errorf("%v, %d -> %d servers: %d copies of %d are made, %d heads changed", scheme, before, n, copies, total, heads)
			}
			held, led := spreadOf(then)
			for _, r := range equalRooms(n) {
				if held[r.Brick] < total/n || held[r.Brick] > total/n+1 || led[r.Brick] < 128/n-2 || led[r.Brick] > 128/n+3 {
					t.Errorf("%v, %d -> %d servers: server %d has %d copies, %d heads", scheme, before, n, r.Server, held[r.Brick], led[r.Brick])
				}
			}
			t.Logf("%v, %d -> %d servers: %d copies of %d made, %d heads changed", scheme, before, n, copies, total, heads)
			links, before = then, n
		}
	}
}

// TestSmallDifferencesStay checks that copies move only if shares differ by more than 5 %, or if
// an administrator asks for it.
func TestSmallDifferencesStay(t *testing.T) {
	links := newLinks(t, 1, Mirror, 4, 128) // 64 copies on each
	for _, c := range []struct {
		percent uint64
		moves   bool
	}{{100, false}, {104, false}, {112, true}} {
		rooms := equalRooms(4)
		rooms[2].Weight = rooms[2].Weight / 100 * c.percent
		_, copies, heads := carryOut(links, Plan(rooms, links))
		if moves := copies > 0; moves != c.moves || !moves && heads > 0 {
			t.Errorf("a server of %d %%: %d copies are made, %d heads changed", c.percent, copies, heads)
		}
		even, copies, _ := carryOut(links, PlanEven(rooms, links))
		_, again, heads := carryOut(even, PlanEven(rooms, even))
		if moves := copies > 0; moves != (c.percent > 100) || again+heads > 0 {
			t.Errorf("even shares for a server of %d %%: %d copies are made, and %d more, %d heads changed", c.percent, copies, again, heads)
		}
	}
}

// TestNewNodeSharesWithAll checks that a new node shares links first with its neighbours on the ring, and
// evenly with all other nodes, so that they share the work if it is lost.
func TestNewNodeSharesWithAll(t *testing.T) {
	links := newLinks(t, 1, Mirror, 6, 256)
	then, _, _ := carryOut(links, Plan(equalRooms(7), links))
	with := make([]int, 7)
	for _, l := range then {
		for i, c := range l.Have {
			if c.Server == 7 {
				with[l.Have[1-i].Server]++
			}
		}
	}
	others := with[2:6]
	if least, most := slices.Min(others), slices.Max(others); most-least > 1 || min(with[1], with[6]) <= most {
		t.Errorf("the new server shares so many links with the others: %v", with[1:])
	}
}

// world is the state that a plan is made for.
type world struct {
	rooms []Room
	links []Holding
}

// drawWorld draws a small cluster in any state: bricks may be gone, copies may be incomplete, and
// links may lack some.
func drawWorld(t *rapid.T) (w world) {
	var bricks []Brick
	for s := range rapid.IntRange(1, 4).Draw(t, "servers") {
		site := rapid.SampledFrom([]string{"a", "a", "b", "c"}).Draw(t, "site")
		for b := range rapid.SampledFrom([]int{1, 1, 1, 2}).Draw(t, "bricks") {
			brick := Brick{NodeID(s + 1), uint32(b)}
			bricks = append(bricks, brick)
			if rapid.IntRange(0, 5).Draw(t, "gone") > 0 {
				w.rooms = append(w.rooms, Room{brick, site, rapid.SampledFrom([]uint64{0, 1, 1, 1, 2, 5}).Draw(t, "weight"),
					rapid.IntRange(0, 7).Draw(t, "full") == 7, ""})
			}
		}
	}
	bricks = append(bricks, Brick{99, 0})
	for g := range rapid.IntRange(1, 3).Draw(t, "gmaps") {
		copies := rapid.IntRange(1, 3).Draw(t, "copies")
		for p := range rapid.IntRange(1, 3).Draw(t, "links") {
			have := rapid.SliceOfNDistinct(rapid.SampledFrom(bricks), 0, min(len(bricks), copies+1), rapid.ID[Brick]).Draw(t, "have")
			l := Holding{Link: LinkID{uint32(g + 1), uint32(p)}, Copies: copies}
			for _, b := range have {
				l.Have, l.Head = append(l.Have, Copy{b, rapid.Bool().Draw(t, "whole")}), b
			}
			w.links = append(w.links, l)
		}
	}
	return w
}

// TestSpreadIsCheapest compares the flow with an exhaustive search.
func TestSpreadIsCheapest(t *testing.T) {
	for name, bounds := range map[string]bounds{"near": near, "exact": exact} {
		t.Run(name, func(t *testing.T) {
			rapid.Check(t, func(t *rapid.T) {
				w := drawWorld(t)
				p := newPlanner(w.rooms, w.links)
				chosen, _ := p.spread(bounds)
				loads := make([]int, len(p.rooms))
				got, even := cost{}, true
				for g, s := range p.gmaps {
					own := make([]int, len(p.rooms))
					for i := s.from; i < s.to; i++ {
						got = got.plus(p.costOf(i, chosen[i]))
						for _, r := range chosen[i] {
							own[r]++
							loads[r]++
						}
					}
					even = even && within(own, p.dueOf(g), bounds)
				}
				even = even && within(loads, p.dueOf(-1), bounds)
				want, ok := p.search(bounds)
				if ok && (!even || got != want) {
					t.Fatalf("%+v\neven: %v, costs %+v; there is one for %+v", chosen, even, got, want)
				}
				if !ok && !slices.ContainsFunc(p.rooms, func(r Room) bool { return r.Full }) {
					t.Fatal("shares that can't be had")
				}
			})
		})
	}
}

// cost is the cost of a choice. The most important part is first.
type cost struct{ sites, moves, partial int }

func (c cost) plus(d cost) cost {
	return cost{c.sites + d.sites, c.moves + d.moves, c.partial + d.partial}
}

func (c cost) less(d cost) bool {
	if c.sites != d.sites {
		return c.sites < d.sites
	}
	if c.moves != d.moves {
		return c.moves < d.moves
	}
	return c.partial < d.partial
}

func (p *planner) costOf(link int, rooms []int32) (c cost) {
	sites := map[string]int{}
	for _, r := range rooms {
		c.sites += sites[p.rooms[r].Site]
		sites[p.rooms[r].Site]++
		i := slices.IndexFunc(p.links[link].Have, func(c Copy) bool { return c.Brick == p.rooms[r].Brick })
		if i < 0 {
			c.moves++
		} else if !p.links[link].Have[i].Whole {
			c.partial++
		}
	}
	return c
}

// dueOf returns the rooms' shares of a gmap, or of all gmaps if it is -1.
func (p *planner) dueOf(gmap int) []float64 {
	due := make([]float64, len(p.rooms))
	for g, s := range p.gmaps {
		if gmap >= 0 && g != gmap {
			continue
		}
		own, held := make([]float64, len(p.rooms)), make([]int, len(p.rooms))
		for r := range p.rooms {
			for _, l := range p.links[s.from:s.to] {
				if has(*l.Holding, p.rooms[r].Brick) {
					held[r]++
				}
			}
		}
		p.divide(own, held, s.to-s.from, min(p.links[s.from].Copies, len(p.nodes)))
		for r, d := range own {
			due[r] += d
		}
	}
	return due
}

func within(loads []int, due []float64, bounds bounds) bool {
	for r, n := range loads {
		if least, most := bounds(due[r]); n < least || n > most {
			return false
		}
	}
	return true
}

// search finds the least cost by trying all choices of all links. For each way to load the rooms,
// in this gmap and in all, it keeps the least cost.
func (p *planner) search(bounds bounds) (least cost, ok bool) {
	type loads struct{ own, all [10]int }
	costs, all := map[loads]cost{{}: {}}, p.dueOf(-1)
	for g, s := range p.gmaps {
		own := p.dueOf(g)
		for i := s.from; i < s.to; i++ {
			next := map[loads]cost{}
			p.subsets(min(p.links[i].Copies, len(p.nodes)), nil, 0, func(rooms []int32) {
				if slices.ContainsFunc(rooms, func(r int32) bool { return p.rooms[r].Full && !has(*p.links[i].Holding, p.rooms[r].Brick) }) {
					return
				}
				add := p.costOf(i, rooms)
				for l, c := range costs {
					over := false
					for _, r := range rooms {
						l.own[r]++
						l.all[r]++
						_, most := bounds(own[r])
						over = over || l.own[r] > most
					}
					c = c.plus(add)
					if old, ok := next[l]; !over && (!ok || c.less(old)) {
						next[l] = c
					}
				}
			})
			costs = next
		}
		next := map[loads]cost{}
		for l, c := range costs {
			if within(l.own[:len(p.rooms)], own, bounds) {
				l.own = [10]int{}
				if old, ok := next[l]; !ok || c.less(old) {
					next[l] = c
				}
			}
		}
		costs = next
	}
	for l, c := range costs {
		if within(l.all[:len(p.rooms)], all, bounds) && (!ok || c.less(least)) {
			least, ok = c, true
		}
	}
	return least, ok
}

// subsets calls f for every way to choose n rooms on different nodes.
func (p *planner) subsets(n int, chosen []int32, from int, f func([]int32)) {
	if n == 0 {
		f(chosen)
		return
	}
	for r := from; r < len(p.rooms); r++ {
		if !slices.ContainsFunc(chosen, func(o int32) bool { return p.rooms[o].Server == p.rooms[r].Server }) {
			p.subsets(n-1, append(chosen, int32(r)), r+1, f)
		}
	}
}

// TestSharesFollowWeights checks that each node gets a share proportional to its weight, but never two copies
// of one link.
func TestSharesFollowWeights(t *testing.T) {
	for _, c := range []struct {
		copies  int
		weights []uint64
		full    int // a room that holds 10
		want    []float64
	}{
		{2, []uint64{1, 1, 1, 1}, -1, []float64{50, 50, 50, 50}},
		{2, []uint64{1, 2, 3, 4}, -1, []float64{20, 40, 60, 80}},
		{2, []uint64{1, 1, 8}, -1, []float64{50, 50, 100}},
		{3, []uint64{1, 8, 3, 8}, -1, []float64{25, 100, 75, 100}},
		{2, []uint64{1, 99}, -1, []float64{100, 100}},
		{1, []uint64{1, 99}, -1, []float64{1, 99}},
		{1, []uint64{1, 0, 3}, -1, []float64{100. / 6, 200. / 6, 50}},
		{1, []uint64{0, 0}, -1, []float64{50, 50}},
		{1, []uint64{5, 5, 5, 5}, 1, []float64{30, 10, 30, 30}},
		{1, []uint64{1, 99}, 0, []float64{1, 99}},
		{2, []uint64{1, 1, 1}, 2, []float64{95, 95, 10}},
	} {
		rooms, held := equalRooms(len(c.weights)), make([]int, len(c.weights))
		for i, w := range c.weights {
			rooms[i].Weight, rooms[i].Full, held[i] = w, i == c.full, 10
		}
		got := make([]float64, len(rooms))
		newPlanner(rooms, nil).divide(got, held, 100, c.copies)
		for i := range got {
			if got[i] < c.want[i]-1e-6 || got[i] > c.want[i]+1e-6 {
				t.Errorf("%d copies by weights %v, full: %d: %v, want %v", c.copies, c.weights, c.full, got, c.want)
				break
			}
		}
	}
	rooms := append(equalRooms(4), Room{Brick: Brick{4, 1}, Weight: 1 << 40})
	got := make([]float64, 5)
	newPlanner(rooms, nil).divide(got, nil, 100, 2)
	if !slices.Equal(got, []float64{40, 40, 40, 40, 40}) {
		t.Errorf("a server with two bricks beside three with one: %v", got)
	}
}

// TestPlanIsKept checks that a new plan asks for no more copies than remain from the first, whichever of its
// steps were carried out, and that planning terminates. The exception is a full room: the copies that leave
// it increase the other rooms' shares.
func TestPlanIsKept(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawWorld(t)
		rng := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "order"), 0))
		_, budget, _ := carryOut(w.links, Plan(w.rooms, w.links))
		for range 1000 {
			plan := Plan(w.rooms, w.links)
			rng.Shuffle(len(w.rooms), func(i, j int) { w.rooms[i], w.rooms[j] = w.rooms[j], w.rooms[i] })
			if again := Plan(w.rooms, w.links); !slices.EqualFunc(plan, again, slices.Equal) {
				t.Fatalf("the order of the rooms matters: %v, %v", plan, again)
			}
			steps := w.steps(plan)
			if len(steps) == 0 {
				if budget < 0 && !slices.ContainsFunc(w.rooms, func(r Room) bool { return r.Full }) {
					t.Fatalf("%d copies more than planned", -budget)
				}
				return
			}
			budget -= steps[rng.IntN(len(steps))]()
		}
		t.Fatal("there is no end to it")
	})
}

// steps returns what can be done next for a plan. Each step returns how many copies it began.
func (w *world) steps(plan [][]Brick) (steps []func() int) {
	for i, bricks := range plan {
		l := &w.links[i]
		lacks := false
		for _, b := range bricks {
			at := slices.IndexFunc(l.Have, func(c Copy) bool { return c.Brick == b })
			switch {
			case at < 0:
				steps = append(steps, func() int { l.Have = append(slices.Clone(l.Have), Copy{Brick: b}); return 1 })
			case !l.Have[at].Whole:
				steps = append(steps, func() int { l.Have = slices.Clone(l.Have); l.Have[at].Whole = true; return 0 })
			default:
				continue
			}
			lacks = true
		}
		if lacks {
			continue
		}
		for at, c := range l.Have {
			if !slices.Contains(bricks, c.Brick) {
				steps = append(steps, func() int { l.Have = slices.Delete(slices.Clone(l.Have), at, at+1); return 0 })
			}
		}
		if l.Head != first(bricks) {
			steps = append(steps, func() int { l.Head = first(bricks); return 0 })
		}
	}
	return steps
}

// BenchmarkPlan plans for clusters that gain a node. The time is roughly proportional to the number of links.
func BenchmarkPlan(b *testing.B) {
	for _, n := range []int{25, 50, 100, 200} {
		var links []Holding
		for g := range n * 2 / 5 {
			links = append(links, newLinks(b, uint32(g+1), Mirror, n, 256)...)
		}
		for _, more := range []int{0, 1} {
			b.Run(fmt.Sprintf("%d-links/%d-to-%d-servers", len(links), n, n+more), func(b *testing.B) {
				for b.Loop() {
					Plan(equalRooms(n+more), links)
				}
			})
		}
	}
}
