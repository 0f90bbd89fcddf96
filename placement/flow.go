package placement

import (
	"cmp"
	"iter"
	"math"
	"slices"
)

// These are the costs of choosing a room, which is a brick that can hold copies (see Room). Each cost is
// thousands of times the previous one, so that the lower costs only break ties between the higher ones.
const (
	costStep    = 1                 // one step of a path; prevents cycles of zero cost
	costPartial = costStep << 12    // a member whose copy is incomplete
	costMove    = costPartial << 16 // a new copy, or a new head
	costSite    = costMove << 16    // each pair of copies in one site
)

// task is a link that must choose rooms (bricks, see Room) for its copies, each on a different node.
type task struct {
	want    int
	open    bool     // the task may also choose any room that is not full, at costMove
	barred  []Brick  // the exceptions to open
	options []option // rooms with an explicit cost; they may be full
	chosen  []int32
}

type option struct {
	room int32
	cost int64
}

// cost returns the cost of choosing a room, and whether the room is one of the task's options.
func (t *task) cost(room int32) (int64, bool) {
	for _, o := range t.options {
		if o.room == room {
			return o.cost, true
		}
	}
	return costMove, false
}

// keeps reports whether the task chose only rooms that already hold its copies.
func (t *task) keeps() bool {
	return !slices.ContainsFunc(t.chosen, func(r int32) bool { c, _ := t.cost(r); return c >= costMove })
}

// flow finds the cheapest choices for all tasks that give every room its share. It solves this as a min-cost
// flow of copies. The graph has a vertex for each cell (a pair of a gmap and a room), a vertex for each room,
// and one hub at which all copies end:
//
//	tasks      cells: a gmap in a room      rooms      hub
//	  o---------->o------------------------->o--------->o
//	               within the cell's share    the room's share
//
// Each task starts with its own cheapest choice. The flow on an arc is bounded, so some vertices receive more
// copies than they pass on (an excess) and others fewer (a deficit). Copies then move from excesses to
// deficits along shortest paths. A step between two cells means that a task switches rooms. The invariant
// after each round is that no other set of choices with the same excesses is cheaper. At the end no excess
// remains, so the choices are the cheapest that respect the shares.
type flow struct {
	*planner
	bounds bounds
	tasks  []task
	due    []float64 // by cell: the number of copies that the cell should get
	at     [][]int32 // by cell: the tasks that chose it
	shared []int32   // by pair of rooms: the number of tasks that chose both

	// Vertices are numbered in this order: the cells, the rooms, the hub.
	arcs   []arc   // by source vertex
	excess []int   // inflow minus outflow, in copies
	dist   []int64 // distance from the nearest vertex with an excess
	reach  []int64 // by gmap and site: an upper bound on dist for the gmap's cells in that site
}

type arc struct{ flow, least, most int }

// step is one step along a path. If the field "task" names a task, that task switches to the room of the cell
// "to". If the field is noTask, the step follows an arc, which then carries one more copy, or one less if the
// step goes against the arc's direction.
type step struct {
	to, task int32
	cost     int64
}

const (
	noTask  = -1
	far     = math.MaxInt64 / 2 // dist of an unreachable vertex
	deadEnd = -far              // dist of a vertex from which no path continues
)

func newFlow(p *planner, bounds bounds) *flow {
	n, cells := len(p.rooms), len(p.rooms)*len(p.gmaps)
	return &flow{
		planner: p, bounds: bounds, tasks: make([]task, len(p.links)), due: make([]float64, cells), at: make([][]int32, cells), shared: make([]int32, n*n),
		arcs: make([]arc, cells+n), excess: make([]int, cells+n+1), dist: make([]int64, cells+n+1), reach: make([]int64, len(p.gmaps)*len(p.bySite)),
	}
}

// shares returns the shares of the rooms in a gmap, for the caller to fill in.
func (f *flow) shares(gmap int) []float64 {
	return f.due[gmap*len(f.rooms) : (gmap+1)*len(f.rooms)]
}

// run returns the rooms that each task chose.
func (f *flow) run() [][]int32 {
	for g, links := range f.gmaps {
		for t := links.from; t < links.to; t++ {
			f.begin(int32(t), int32(g*len(f.rooms)))
		}
	}
	f.fill()
	for moved := true; moved && f.search(); {
		moved = false
		for n := range f.excess {
			for f.excess[n] > 0 && f.push(int32(n)) {
				f.excess[n]--
				moved = true
			}
		}
	}
	out := make([][]int32, len(f.tasks))
	for i := range out {
		out[i] = f.tasks[i].chosen
	}
	return out
}

// begin assigns a task its cheapest rooms. The argument "first" is the first cell of the task's gmap.
func (f *flow) begin(task, first int32) {
	t := &f.tasks[task]
	for len(t.chosen) < t.want {
		best, least, how := int32(-1), int64(far), fit{}
		try := func(r int32) {
			cost, ok := f.price(t, t.chosen, r)
			if !ok || cost > least {
				return
			}
			if now := f.fit(t.chosen, first+r); cost < least || now.before(how) {
				best, least, how = r, cost, now
			}
		}
		for _, o := range t.options {
			try(o.room)
		}
		if t.open && least >= costMove {
			for r := range int32(len(f.rooms)) {
				try(r)
			}
		}
		if best < 0 {
			return
		}
		f.choose(task, first+best)
	}
}

// price returns the cost of a room for a task that has already chosen the rooms in the list "others", or
// false if the task cannot use the room.
func (f *flow) price(t *task, others []int32, room int32) (int64, bool) {
	cost, ok := t.cost(room)
	if !ok && (!t.open || !f.rooms[room].takes(t.barred)) {
		return 0, false
	}
	for _, o := range others {
		if f.rooms[o].Server == f.rooms[room].Server {
			return 0, false
		}
	}
	return cost + f.crowding(others, f.sites[room]), true
}

// crowding returns the cost of sharing a site with the rooms that a task has already chosen.
func (f *flow) crowding(others []int32, site int32) (cost int64) {
	for _, o := range others {
		if f.sites[o] == site {
			cost += costSite
		}
	}
	return cost
}

// fit measures how well a room suits the rooms that a task has already chosen. It breaks ties between rooms
// of equal cost.
type fit struct {
	apart  int     // number of chosen rooms that are not neighbours of this room on the ring
	full   float64 // number of links by which the room exceeds its share
	shared int32   // number of tasks that use both this room and a chosen room
}

func (a fit) before(b fit) bool {
	return cmp.Or(cmp.Compare(a.apart, b.apart), cmp.Compare(a.full, b.full), cmp.Compare(a.shared, b.shared)) < 0
}

func (f *flow) fit(others []int32, cell int32) (out fit) {
	n := int32(len(f.rooms))
	room := cell % n
	for _, o := range others {
		d := int(f.ring[o] - f.ring[room])
		if d = max(d, -d); min(d, len(f.nodes)-d) > len(others) {
			out.apart++
		}
		out.shared += f.shared[o*n+room]
	}
	out.full = math.Floor(float64(len(f.at[cell])) - f.due[cell])
	return out
}

// choose adds the room of a cell to a task's rooms, and drop removes it.
func (f *flow) choose(task, cell int32) {
	t := &f.tasks[task]
	f.share(t.chosen, cell, 1)
	t.chosen = append(t.chosen, cell%int32(len(f.rooms)))
	f.at[cell] = append(f.at[cell], task)
}

func (f *flow) drop(task, cell int32) {
	t := &f.tasks[task]
	i, j := slices.Index(t.chosen, cell%int32(len(f.rooms))), slices.Index(f.at[cell], task)
	t.chosen = slices.Delete(t.chosen, i, i+1)
	f.at[cell] = slices.Delete(f.at[cell], j, j+1)
	f.share(t.chosen, cell, -1)
}

func (f *flow) share(others []int32, cell, by int32) {
	n := int32(len(f.rooms))
	for _, o := range others {
		f.shared[o*n+cell%n] += by
		f.shared[cell%n*n+o] += by
	}
}

// fill sets the flow on each arc to its inflow, clamped to the arc's bounds.
func (f *flow) fill() {
	n, cells, hub := len(f.rooms), len(f.at), len(f.arcs)
	due := slices.Concat(f.due, make([]float64, n))
	for c := range cells {
		due[cells+c%n] += due[c]
		f.excess[c] = len(f.at[c])
		f.excess[hub] -= len(f.at[c])
	}
	for i := range f.arcs {
		a := &f.arcs[i]
		a.least, a.most = f.bounds(due[i])
		a.flow = min(max(f.excess[i], a.least), a.most)
		f.excess[i] -= a.flow
		f.excess[f.head(int32(i))] += a.flow
	}
}

// head returns the destination of the arc that leaves a vertex.
func (f *flow) head(vertex int32) int32 {
	if cells := int32(len(f.at)); vertex < cells {
		return cells + vertex%int32(len(f.rooms))
	}
	return int32(len(f.arcs))
}

// steps yields the steps that a copy can take from a vertex. It skips some steps that cannot shorten any
// path. The argument "more" is 1 to include steps that tie with the shortest known path, and otherwise 0.
func (f *flow) steps(vertex int32, more int64) iter.Seq[step] {
	return func(yield func(step) bool) {
		n, cells, hub := int32(len(f.rooms)), int32(len(f.at)), int32(len(f.arcs))
		first, last, by := cells, hub, int32(1) // incoming arcs
		switch {
		case vertex < cells:
			for _, t := range f.at[vertex] {
				if !f.swaps(t, vertex, more, yield) {
					return
				}
			}
			last = first
		case vertex < hub:
			first, last, by = vertex-cells, cells, n
		}
		if vertex < hub && f.arcs[vertex].flow < f.arcs[vertex].most && !yield(step{f.head(vertex), noTask, costStep}) {
			return
		}
		for a := first; a < last; a += by {
			if f.arcs[a].flow > f.arcs[a].least && !yield(step{a, noTask, costStep}) {
				return
			}
		}
	}
}

// swaps yields the steps that move a task from a cell to another cell, and returns false if yield asked to
// stop. Apart from the task's options, all rooms of one site cost the same. swaps therefore examines the
// rooms site by site, and skips a site if no step into it can shorten a path. Without this shortcut, the
// running time would be proportional to the number of tasks times the number of rooms.
func (f *flow) swaps(task, cell int32, more int64, yield func(step) bool) bool {
	t, room := &f.tasks[task], cell%int32(len(f.rooms))
	var rest [MaxShards]int32
	others := without(rest[:0], t.chosen, room)
	now, _ := f.price(t, others, room)
	try := func(r int32) bool {
		cost, ok := f.price(t, others, r)
		return !ok || r == room || yield(step{cell - room + r, task, cost - now + costStep})
	}
	for _, o := range t.options {
		if !try(o.room) {
			return false
		}
	}
	for s, rooms := range f.bySite {
		cost := costMove - now + costStep + f.crowding(others, int32(s))
		reach := &f.reach[int(cell-room)/len(f.rooms)*len(f.bySite)+s]
		if !t.open || f.dist[cell]+cost >= *reach+more {
			continue
		}
		*reach = deadEnd
		for _, r := range rooms {
			if f.dist[cell-room+r]+more > f.dist[cell]+cost && !try(r) {
				return false
			}
			*reach = max(*reach, f.dist[cell-room+r])
		}
	}
	return true
}

func without(dst, rooms []int32, room int32) []int32 {
	for _, r := range rooms {
		if r != room {
			dst = append(dst, r)
		}
	}
	return dst
}

// search computes dist for every vertex. It reports whether a path leads from an excess to a deficit.
func (f *flow) search() (found bool) {
	var queue []int32
	queued := make([]bool, len(f.dist))
	for n := range f.dist {
		f.dist[n] = far
		if f.excess[n] > 0 {
			f.dist[n], queued[n] = 0, true
			queue = append(queue, int32(n))
		}
	}
	for i := range f.reach {
		f.reach[i] = far
	}
	for len(queue) > 0 {
		n := queue[0]
		queue, queued[n] = queue[1:], false
		found = found || f.excess[n] < 0
		for s := range f.steps(n, 0) {
			if d := f.dist[n] + s.cost; d < f.dist[s.to] {
				f.dist[s.to] = d
				if !queued[s.to] {
					queue, queued[s.to] = append(queue, s.to), true
				}
			}
		}
	}
	return found
}

// push moves a copy from a vertex along a shortest path to a vertex with a deficit.
func (f *flow) push(vertex int32) bool {
	if f.excess[vertex] < 0 {
		f.excess[vertex]++
		return true
	}
	for {
		best, ok := f.best(vertex)
		if !ok {
			f.dist[vertex] = deadEnd
			return false
		}
		f.take(vertex, best)
		if f.push(best.to) {
			return true
		}
		f.take(best.to, step{to: vertex, task: best.task})
	}
}

func (f *flow) take(from int32, s step) {
	switch {
	case s.task != noTask:
		f.drop(s.task, from)
		f.choose(s.task, s.to)
	case from < s.to:
		f.arcs[from].flow++
	default:
		f.arcs[s.to].flow--
	}
}

// best returns the next step on a shortest path. Ties go to the best fit.
func (f *flow) best(vertex int32) (best step, ok bool) {
	var rest [MaxShards]int32
	var how fit
	for s := range f.steps(vertex, 1) {
		if f.dist[s.to] != f.dist[vertex]+s.cost {
			continue
		}
		var now fit
		if s.task != noTask {
			now = f.fit(without(rest[:0], f.tasks[s.task].chosen, vertex%int32(len(f.rooms))), s.to)
		}
		if !ok || now.before(how) {
			best, ok, how = s, true, now
		}
	}
	return best, ok
}
