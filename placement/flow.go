package placement

import (
	"cmp"
	"iter"
	"math"
	"slices"
)

// The costs of a choice. Each outweighs thousands of the one above it.
const (
	costStep    = 1                 // a step of a path, so that no path runs in a circle
	costPartial = costStep << 12    // a member whose copy is not whole
	costMove    = costPartial << 16 // a new copy, or a new head
	costSite    = costMove << 16    // each pair of copies in one site
)

// task is a link that must choose rooms for its copies, each on another server.
type task struct {
	want    int
	open    bool     // may choose any room that is not full, for costMove
	options []option // rooms with a cost of their own, including full ones
	chosen  []int32
}

type option struct {
	room int32
	cost int64
}

// cost returns the cost of choosing a room, or false if the task may not choose it.
func (t *task) cost(room int32) (int64, bool) {
	for _, o := range t.options {
		if o.room == room {
			return o.cost, true
		}
	}
	return costMove, false
}

// keeps reports whether the task chose only rooms that it already has.
func (t *task) keeps() bool {
	return !slices.ContainsFunc(t.chosen, func(r int32) bool { c, _ := t.cost(r); return c >= costMove })
}

// flow finds the cheapest choice of all tasks under which every room gets its
// share: a min-cost flow of copies.
//
//	tasks      cells: a gmap in a room      rooms      hub
//	  o---------->o------------------------->o--------->o
//	               within the cell's share    the room's share
//
// Each task begins with the choice that is cheapest for itself. Arcs carry only what their bounds
// allow, so some nodes receive more copies than they pass on, and others fewer. Then copies move
// from the former to the latter along shortest paths; a step between two cells is a task that
// chooses another room. After each round the choice is the cheapest of all that leave the same
// excesses. In the end no excess is left.
type flow struct {
	*planner
	bounds bounds
	tasks  []task
	due    []float64 // by cell: its share
	at     [][]int32 // by cell: the tasks that chose it
	shared []int32   // by two rooms: the tasks that chose both

	// Nodes are numbered: first the cells, then the rooms, then the hub.
	arcs   []arc   // by the node where they begin
	excess []int   // copies that come in and do not go out
	dist   []int64 // from the nearest node with an excess
	reach  []int64 // by gmap and site: the greatest dist of its cells, or more
}

type arc struct{ flow, least, most int }

// step is one step along a path. Either a task changes to the room of another cell, or, if there
// is no task, an arc carries one copy more (or one less, against its direction).
type step struct {
	to, task int32
	cost     int64
}

const (
	noTask = -1
	far    = math.MaxInt64 / 2 // the dist of nodes that no path leads to
	ended  = -far              // the dist of nodes from which no path leads on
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

// begin lets a task choose the rooms that are cheapest for itself. first is the first cell of its
// gmap.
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

// price returns what a room costs a task that has chosen others already, or false if the task
// can't have it.
func (f *flow) price(t *task, others []int32, room int32) (int64, bool) {
	cost, ok := t.cost(room)
	if !ok && (!t.open || f.rooms[room].Full) {
		return 0, false
	}
	for _, o := range others {
		if f.rooms[o].Server == f.rooms[room].Server {
			return 0, false
		}
	}
	return cost + f.crowding(others, f.sites[room]), true
}

// crowding returns what a site costs a task that has chosen others already.
func (f *flow) crowding(others []int32, site int32) (cost int64) {
	for _, o := range others {
		if f.sites[o] == site {
			cost += costSite
		}
	}
	return cost
}

// fit says how well a room goes with a task's other rooms. It decides between rooms of equal
// cost.
type fit struct {
	apart  int     // other rooms that would not be with it on a chain of the task's length
	full   float64 // links that it has above its share
	shared int32   // tasks that it shares with the others
}

func (a fit) before(b fit) bool {
	return cmp.Or(cmp.Compare(a.apart, b.apart), cmp.Compare(a.full, b.full), cmp.Compare(a.shared, b.shared)) < 0
}

func (f *flow) fit(others []int32, cell int32) (out fit) {
	n := int32(len(f.rooms))
	room := cell % n
	for _, o := range others {
		d := int(f.ring[o] - f.ring[room])
		if d = max(d, -d); min(d, len(f.servers)-d) > len(others) {
			out.apart++
		}
		out.shared += f.shared[o*n+room]
	}
	out.full = math.Floor(float64(len(f.at[cell])) - f.due[cell])
	return out
}

// choose adds the room of a cell to a task's rooms, and drop takes it away.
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

// fill lets the arcs carry what comes in, within their bounds.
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

// head is the node where the arc of a node ends.
func (f *flow) head(node int32) int32 {
	if cells := int32(len(f.at)); node < cells {
		return cells + node%int32(len(f.rooms))
	}
	return int32(len(f.arcs))
}

// steps yields the steps that a copy can take from a node. It leaves out some that would make no
// node nearer. more is 1 if steps that lead to a node on an equally short path count too.
func (f *flow) steps(node int32, more int64) iter.Seq[step] {
	return func(yield func(step) bool) {
		n, cells, hub := int32(len(f.rooms)), int32(len(f.at)), int32(len(f.arcs))
		first, last, by := cells, hub, int32(1) // arcs that end here
		switch {
		case node < cells:
			for _, t := range f.at[node] {
				if !f.swaps(t, node, more, yield) {
					return
				}
			}
			last = first
		case node < hub:
			first, last, by = node-cells, cells, n
		}
		if node < hub && f.arcs[node].flow < f.arcs[node].most && !yield(step{f.head(node), noTask, costStep}) {
			return
		}
		for a := first; a < last; a += by {
			if f.arcs[a].flow > f.arcs[a].least && !yield(step{a, noTask, costStep}) {
				return
			}
		}
	}
}

// swaps yields the steps in which a task leaves a cell for another, and returns false if yield
// asked to stop. It looks at rooms of equal cost site by site, and leaves out a site if the steps
// to its rooms would make none of them nearer. So the time does not grow with the number of tasks
// times the number of rooms.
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
		*reach = ended
		for _, r := range rooms {
			if f.dist[cell-room+r]+more > f.dist[cell]+cost && !try(r) {
				return false
			}
			*reach = max(*reach, f.dist[cell-room+r])
		}
	}
	return true
}

// without appends to dst all rooms except one.
func without(dst, rooms []int32, room int32) []int32 {
	for _, r := range rooms {
		if r != room {
			dst = append(dst, r)
		}
	}
	return dst
}

// search computes the distances. It reports whether a path leads from an excess to a node that
// lacks copies.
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

// push moves a copy from a node along a shortest path to a node that lacks one.
func (f *flow) push(node int32) bool {
	if f.excess[node] < 0 {
		f.excess[node]++
		return true
	}
	for {
		best, ok := f.best(node)
		if !ok {
			f.dist[node] = ended
			return false
		}
		f.take(node, best)
		if f.push(best.to) {
			return true
		}
		f.take(best.to, step{to: node, task: best.task})
	}
}

// take moves a copy along a step.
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

// best returns the step to take on a shortest path. Of several it returns the one that fits best.
func (f *flow) best(node int32) (best step, ok bool) {
	var rest [MaxShards]int32
	var how fit
	for s := range f.steps(node, 1) {
		if f.dist[s.to] != f.dist[node]+s.cost {
			continue
		}
		var now fit
		if s.task != noTask {
			now = f.fit(without(rest[:0], f.tasks[s.task].chosen, node%int32(len(f.rooms))), s.to)
		}
		if !ok || now.before(how) {
			best, ok, how = s, true, now
		}
	}
	return best, ok
}
