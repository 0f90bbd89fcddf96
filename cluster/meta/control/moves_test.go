package control

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

// movers simulates the nodes around a controller: new members copy everything, and fenced ones stop. Each
// write is one bit, which all members in sync receive.
type movers struct {
	t      *rapid.T
	s      *meta.State
	ms     int64
	down   map[placement.NodeID]bool
	has    map[placement.LinkID]map[placement.Brick]uint64
	acked  map[placement.LinkID]uint64
	writes int
}

// newMovers returns nodes that are all up, and have had no write.
func newMovers(t *rapid.T, s *meta.State) *movers {
	return &movers{t: t, s: s, ms: 1, down: map[placement.NodeID]bool{}, has: map[placement.LinkID]map[placement.Brick]uint64{},
		acked: map[placement.LinkID]uint64{}}
}

func (w *movers) apply(c *metapb.Command) {
	c.UnixMs = w.ms
	n, err := w.s.Apply(c)
	if err != nil {
		w.t.Fatalf("%v: %v", c, err)
	}
	CheckLinks(w.t, w.s, n)
	CheckShards(w.t, w.s, n, c)
	for _, id := range n.Links() {
		was, is := w.s.LinkInfo(id), n.LinkInfo(id)
		for b := range w.has[id] {
			if m, ok := n.MemberOn(id, b); !ok || is.Blank.Has(m) {
				delete(w.has[id], b) // it discards its data
			}
		}
		if c.GetReconfigure() == nil && is.Copies(is.Whole()) < was.Copies(was.Whole()) {
			w.t.Fatalf("%v leaves %v with %d copies of %d", c, id, is.Whole().Len(), was.Whole().Len())
		}
	}
	w.s = n
	w.check()
}

// check checks that complete members have all writes, and that no write is lost.
func (w *movers) check() {
	for _, id := range w.s.Links() {
		l, all := w.s.LinkInfo(id), uint64(0)
		for m, node := range l.Members() {
			has := w.has[id][placement.Brick{Server: node, Number: l.Bricks[m]}]
			all |= has
			if l.Whole().Has(m) && has&w.acked[id] != w.acked[id] {
				w.t.Fatalf("%v: server %d lacks some of %b: %+v", id, node, w.acked[id], l)
			}
		}
		if all&w.acked[id] != w.acked[id] {
			w.t.Fatalf("%v: some of %b is nowhere: %+v", id, w.acked[id], l)
		}
	}
}

// write gives every link that can take one a write.
func (w *movers) write() {
	w.writes++
	for _, id := range w.s.Links() {
		l := w.s.LinkInfo(id)
		if l.InSync&l.Fenced != 0 || slices.ContainsFunc(l.Nodes, func(node placement.NodeID) bool { return w.down[node] && l.InSync&l.On(node) != 0 }) {
			continue
		}
		bit := uint64(1) << (w.writes % 64)
		w.acked[id] |= bit
		if w.has[id] == nil {
			w.has[id] = map[placement.Brick]uint64{}
		}
		for m, b := range w.s.LinkBricks(id) {
			if l.InSync.Has(placement.Member(m)) {
				w.has[id][b] |= bit
			}
		}
	}
}

// serve lets one node take its next step, and reports whether there was one.
func (w *movers) serve() bool {
	for _, id := range w.s.Links() {
		l := w.s.LinkInfo(id)
		for m, node := range l.Members() {
			at := w.s.LinkBricks(id)
			head, source := l.Nodes[l.Head], placement.Brick{}
			for o, other := range l.Members() {
				if l.Whole().Has(o) && !w.down[other] {
					source = at[o]
				}
			}
			pos := func() (uint32, uint32, uint64, uint32) { return id.GMap, id.Position, l.Ver, uint32(m) }
			switch g, p, ver, member := pos(); {
			case w.down[node], l.Blank.Has(m) && w.s.Keeps(id, at[m]):
			case l.Fenced.Has(m) && !l.Confirmed.Has(m):
				w.apply(meta.Command(&metapb.FenceConfirm{Gmap: g, Position: p, Ver: ver, Member: member}))
				return true
			case !l.InSync.Has(m) && !w.down[head]:
				w.apply(meta.Command(&metapb.Rejoined{Gmap: g, Position: p, Ver: ver, Member: member}))
				return true
			case l.Filling.Has(m) && source.Server != 0:
				if w.has[id] == nil {
					w.has[id] = map[placement.Brick]uint64{}
				}
				w.has[id][at[m]] |= w.has[id][source]
				w.apply(meta.Command(&metapb.Filled{Gmap: g, Position: p, Ver: ver, Member: member, Incarnation: w.s.Node(node).Incarnation}))
				return true
			}
		}
	}
	return w.serveShards()
}

// lead lets the controller take its next step, and reports whether there was one.
func (w *movers) lead() bool {
	up := func(id placement.NodeID) bool { return !w.down[id] }
	v := &Situation{State: w.s, Now: time.Hour, Live: up, LeaseExpired: func(id placement.NodeID) bool { return w.down[id] },
		Missed:      func(id placement.NodeID) bool { return w.down[id] },
		StableSince: func(placement.LinkID) time.Duration { return 0 }, UnixMs: w.ms, CommandTimeout: time.Second, settled: true,
		Held: func(placement.NodeID) uint64 { return uint64(w.writes) << 24 }}
	v.wants = func() []want { return plan(w.s, rooms(w.s, w.ms)) }
	cmd := v.next()
	if cmd == nil {
		return false
	}
	w.apply(cmd)
	return true
}

// TestDataFollows checks that, after random joins, drains and losses, every link ends up with all its data on
// enough suitable nodes, and then stops moving.
func TestDataFollows(t *testing.T) {
	testenv.Long(t)
	rapid.Check(t, func(t *rapid.T) {
		w := newMovers(t, &meta.State{})
		d := Drawn{T: t}
		first := InitCmd()
		first.GetInit().Release = change.Release
		w.s = Must(t, w.s, first)
		w.apply(StartCmd(1))
		servers := d.N(3, 5, "servers")
		for i := 2; i <= servers; i++ {
			w.apply(JoinCmd(fmt.Sprintf("n%d", i), nil))
			w.apply(StartCmd(i))
		}
		schemes := []string{[]string{"mirror", "parity:2+1"}[d.N(0, 1, "parity")], "mirror3", "stripe"}
		if d.N(0, 3, "home") == 3 {
			w.apply(DiskAt("home", 4, []string{"mirror", "mirror3", "stripe"}[d.N(0, 2, "scheme")], placement.NodeID(d.N(1, servers, "server"))))
			w.s, schemes = Reread(t, w.s), nil // a home has as many links as the other disks together
		}
		for i, scheme := range schemes {
			c := DiskOf(fmt.Sprint("d", i), byte(i+1), scheme)
			c.GetCreateDisk().Links = uint32([]int{0, 8, 16}[d.N(0, 2, "links")])
			w.apply(c)
		}
		for range d.N(5, 60, "steps") {
			w.write()
			w.ms += int64(d.N(0, 3, "time")) * GoneAfter.Milliseconds() / 2
			switch node := placement.NodeID(d.N(1, int(NextNode(w.s))-1, "server")); d.N(0, 11, "what") {
			case 0:
				if len(w.down) == 0 || w.down[node] {
					if w.down[node] = !w.down[node]; !w.down[node] {
						delete(w.down, node)
						w.apply(StartCmd(int(node)))
						for _, b := range w.s.Node(node).AllBricks()[1:] {
							w.apply(ConfirmBrickOf(w.s, uint32(node), b.Number))
						}
					}
				}
			case 1:
				if len(w.s.Destinations(time.UnixMilli(w.ms))) > 3 || w.s.Node(node).Draining {
					w.apply(meta.Command(&metapb.Drain{Name: w.s.NameOf(node), Off: w.s.Node(node).Draining}))
				}
			case 2:
				if NextNode(w.s) < 8 {
					w.apply(JoinCmd(fmt.Sprintf("n%d", NextNode(w.s)), nil))
					w.apply(StartCmd(int(NextNode(w.s)) - 1))
				}
			case 3, 4, 5:
				w.serve()
			case 6:
				w.bricksOf(node)
			case 7:
				if b := w.s.Node(node); b != nil && len(b.AllBricks()) > 1 && len(b.AllBricks())-len(roomsOf(w.s, node, w.ms)) == 0 {
					w.apply(meta.Command(&metapb.DrainBrick{Node: b.Name, Brick: uint32(d.N(0, len(b.AllBricks())-1, "brick"))}))
				}
			default:
				w.lead()
			}
		}
		w.settle()
		w.ms += GoneAfter.Milliseconds() // nodes that are still down are given up
		w.settle()
		w.ended()
		w.shardsEnded()
		w.homesEnded()
	})
}

// bricksOf gives a running node another brick, and confirms it.
func (w *movers) bricksOf(id placement.NodeID) {
	if node := w.s.Node(id); node != nil && !w.down[id] && len(node.AllBricks()) < 3 {
		w.apply(OpenBrickOf(w.s, byte(id), byte(0x50+8*int(id)+len(node.AllBricks())-1), fmt.Sprint("/", len(node.AllBricks())-1), 0, false))
		w.apply(ConfirmBrickOf(w.s, uint32(id), uint32(len(node.AllBricks()))))
	}
}

// roomsOf returns the planner's rooms on one node.
func roomsOf(s *meta.State, id placement.NodeID, ms int64) []placement.Room {
	return slices.DeleteFunc(rooms(s, ms), func(r placement.Room) bool { return r.Server != id })
}

// settle runs until nothing is left to do.
func (w *movers) settle() {
	for steps := 0; w.lead() || w.serve(); steps++ {
		if w.write(); steps > 5000 {
			w.t.Fatalf("it goes on moving: %+v", w.s.Nodes())
		}
	}
}

func (w *movers) ended() {
	homes := w.s.Destinations(time.UnixMilli(w.ms))
	for _, id := range w.s.Links() {
		l := w.s.LinkInfo(id)
		copies := w.s.CopiesRequired(id)
		alive := func(node placement.NodeID) bool {
			m, member := w.s.MemberOf(id, node)
			return member && l.Whole().Has(m) && !w.down[node]
		}
		if len(homes) < copies || !slices.ContainsFunc(l.Nodes, alive) {
			continue // it has to wait
		}
		for m, node := range l.Members() {
			home := slices.ContainsFunc(homes, func(v *layout.Node) bool { return v.ID == node }) &&
				!drained(w.s, placement.Brick{Server: node, Number: l.Bricks[m]}, w.s.GMap(id.GMap).Classes.Copies)
			if !home || l.Slots.Len() != copies || !l.Whole().Has(m) {
				w.t.Fatalf("%v with %d copies: %+v, of %d servers", id, copies, l, len(homes))
			}
		}
	}
}

// TestMoveOrder checks what moves next, and when nothing moves, for a mirrored disk of eight links on four
// nodes.
func TestMoveOrder(t *testing.T) {
	c := DiskOf("a", 1, "mirror")
	c.GetCreateDisk().Links = 8
	base := With(t, ClusterOf(t, 4), c)
	ms := 2 * GoneAfter.Milliseconds()
	fifth := []*metapb.Command{JoinCmd("n5", nil), StartCmd(5)}
	young := []*metapb.Command{JoinCmd("n5", nil), StartCmd(5)}
	young[0].UnixMs = ms - 1000
	all := []placement.NodeID{1, 2, 3, 4, 5}
	for _, x := range []struct {
		name string
		cmds []*metapb.Command
		live []placement.NodeID
		want string
	}{
		{"all is well", nil, all, "nothing"},
		{"a server is added", fifth, all, "add 5 to"},
		{"others may follow it", young, all, "nothing"},
		{"nothing moves for balance", append(fifth, meta.Command(&metapb.Rebalance{Off: true})), all, "nothing"},
		{"one may have died", fifth, []placement.NodeID{1, 2, 3, 5}, "nothing"},
		{"a server is drained", []*metapb.Command{DrainOf("n2")}, all, "add"},
		{"a server is briefly down", []*metapb.Command{DownSince(ms-1, 2)}, []placement.NodeID{1, 3, 4}, "nothing"},
		{"a server is gone", []*metapb.Command{DownSince(1, 2)}, []placement.NodeID{1, 3, 4}, "add"},
		{"there is no other", []*metapb.Command{DownSince(1, 2), DownSince(1, 3), DownSince(1, 4)}, []placement.NodeID{1}, "nothing"},
	} {
		s := With(t, base, x.cmds...)
		v := situationOf(t, s, x.live, nil)
		v.UnixMs, v.wants = ms, func() []want { return plan(s, rooms(s, ms)) }
		got := words(v.move())
		if !strings.HasPrefix(got, x.want) {
			t.Errorf("%s: %s, want %s", x.name, got, x.want)
		}
		if moves := moves(s, ms); (len(moves) > 0) != (x.want != "nothing" || len(x.cmds) > 1 && s.Rebalances()) {
			t.Errorf("%s: still to move: %v", x.name, moves)
		}
	}

	// After a long outage of all nodes, the last to return is not treated as lost.
	off := With(t, base, DownSince(1, 2))
	v := situationOf(t, off, []placement.NodeID{1, 3, 4}, nil)
	v.UnixMs, v.wants, v.settled = ms, func() []want { return plan(off, rooms(off, ms)) }, false
	if got := words(v.move()); got != "nothing" {
		t.Errorf("just after a start of all: %s", got)
	}

	// The copies of a node that was given up are rebuilt immediately, and none of them waits for that node.
	given := With(t, base, DownSince(ms-1, 2), meta.Command(&metapb.AcceptLoss{Bricks: []*metapb.LinkMember{{Node: 2}}, Over: []uint32{2}}))
	v = situationOf(t, given, []placement.NodeID{1, 3, 4}, nil)
	v.UnixMs, v.wants, v.settled = ms, func() []want { return plan(given, rooms(given, ms)) }, false
	if got, want := len(toAdd(v.move())), len(base.LinksOf(2)); got != want {
		t.Errorf("%d of the %d copies that were given up are being rebuilt", got, want)
	}

	// A drain waits for links that have lost a copy.
	s := With(t, base, DrainOf("n4"), DownSince(1, 2))
	v = situationOf(t, s, []placement.NodeID{1, 3, 4}, nil)
	v.UnixMs, v.wants = ms, func() []want { return plan(s, rooms(s, ms)) }
	v.Held = func(placement.NodeID) uint64 { return 1 << 40 }
	for _, a := range toAdd(v.move()) {
		if !slices.Contains(s.LinkNodes(layout.LinkID(a.Gmap, a.Position)), 2) {
			t.Errorf("first of all: %v", a)
		}
	}
}

func toAdd(c *metapb.Command) []*metapb.AddMember {
	if first := c.GetAddMember(); first != nil {
		return append([]*metapb.AddMember{first}, first.More...)
	}
	return nil
}

// TestMovesAtATime checks that a node receives many small links concurrently, but few large ones.
func TestMovesAtATime(t *testing.T) {
	c := DiskOf("a", 1, "mirror")
	c.GetCreateDisk().Links = 256
	s := With(t, ClusterOf(t, 4), c, JoinCmd("n5", nil), StartCmd(5))
	for _, x := range []struct {
		link uint64 // bytes
		want int
	}{{0, intoLinks}, {1 << 20, intoLinks}, {intoBytes / 10, 10}, {intoBytes, intoLarge}, {100 * intoBytes, intoLarge}} {
		s := s
		for range 3 { // it waits for those that are coming
			v := situationOf(t, s, []placement.NodeID{1, 2, 3, 4, 5}, nil)
			v.Held = func(id placement.NodeID) uint64 { return x.link * uint64(len(s.LinksOf(id))) }
			v.UnixMs, v.wants = 2*GoneAfter.Milliseconds(), func() []want { return plan(s, rooms(s, 0)) }
			if cmd := v.move(); cmd != nil {
				s = With(t, s, cmd)
			}
		}
		if got := len(s.LinksOf(5)); got != x.want {
			t.Errorf("%d links of %d bytes come at a time, want %d", got, x.link, x.want)
		}
	}
}

// TestStarvedMembersAreReplaced checks that new copies which have filled their brick are made again on another brick. There
// are as many of them as a node may receive concurrently.
func TestStarvedMembersAreReplaced(t *testing.T) {
	c := DiskOf("a", 1, "mirror3")
	c.GetCreateDisk().Links = intoLinks
	s := With(t, ClusterOf(t, 3), c, JoinCmd("n4", nil), StartCmd(4), DownSince(1, 3))
	s = With(t, s, meta.Command(&metapb.AcceptLoss{Bricks: []*metapb.LinkMember{{Node: 3}}, Over: []uint32{3}}))
	next := func() *metapb.Command {
		v := situationOf(t, s, []placement.NodeID{1, 2, 4}, nil)
		v.UnixMs, v.wants = 2*GoneAfter.Milliseconds(), func() []want { return plan(s, rooms(s, v.UnixMs)) }
		return v.move()
	}
	s = With(t, s, next())
	for _, id := range s.Links() {
		m, _ := s.MemberOf(id, 4)
		s = With(t, s, meta.Command(&metapb.Rejoined{Gmap: id.GMap, Position: id.Position, Ver: s.Link(id).Ver, Member: uint32(m)}))
	}
	s = With(t, s, meta.Command(&metapb.BrickSpace{Node: 4, Incarnation: 1, Bytes: 100, FullPercent: layout.FullPercent}))
	s = With(t, s, OpenBrickOf(s, 4, 0x70, "/second", 0, false))
	s = With(t, s, ConfirmBrickOf(s, 4, 1))
	if adds := toAdd(next()); len(adds) == 0 || adds[0].GetBrick() != 1 {
		t.Errorf("no copy is being made on the second brick: %s", words(next()))
	}
}

// TestNoRebalance checks that, with rebalancing off, data moves only for drains and for one requested
// rebalancing.
func TestNoRebalance(t *testing.T) {
	rebalance := func(r *metapb.Rebalance) *metapb.Command {
		return meta.Command(r)
	}
	c := DiskOf("a", 1, "mirror")
	c.GetCreateDisk().Links = 128
	ms := 2 * GoneAfter.Milliseconds()
	fifth := JoinCmd("n5", nil)
	fifth.UnixMs = ms
	s := With(t, ClusterOf(t, 4), c, fifth, StartCmd(5), rebalance(&metapb.Rebalance{Off: true}))
	at := func(s *meta.State) *Situation {
		v := situationOf(t, s, []placement.NodeID{1, 2, 3, 4, 5}, nil)
		v.UnixMs, v.wants = ms, func() []want { return plan(s, rooms(s, ms)) }
		return v
	}
	if got, left := words(at(s).move()), moves(s, ms); got != "nothing" || len(left) > 0 {
		t.Errorf("nobody has asked for it: %s; still to move: %v", got, left)
	}
	drained := With(t, s, meta.Command(&metapb.Drain{Name: "n2"}))
	if got, left := words(at(drained).move()), moves(drained, ms); !strings.HasPrefix(got, "add") || len(left) < 2 || left[0].From.Server != 2 {
		t.Errorf("a server is drained: %s; still to move: %v", got, left)
	}

	s = With(t, s, rebalance(&metapb.Rebalance{Now: true}))
	if len(moves(s, ms)) != 256/5 {
		t.Errorf("a fifth of 256 copies is to move: %v", moves(s, ms))
	}
	if off := With(t, s, rebalance(&metapb.Rebalance{Off: true})); off.Rebalancing() || len(moves(off, ms)) > 0 {
		t.Error("it can't be ended")
	}
	for s.Rebalancing() {
		cmd := at(s).next()
		if cmd == nil {
			t.Fatalf("it stops before the end: %v", moves(s, ms))
		}
		s = served(t, With(t, s, cmd))
	}
	for id := placement.NodeID(1); id <= 5; id++ {
		if n := len(s.LinksOf(id)); n < 51 || n > 52 {
			t.Errorf("server %d has %d links of 256", id, n)
		}
	}
	if got := words(at(s).move()); s.Rebalances() || got != "nothing" {
		t.Errorf("it goes on: %s", got)
	}
}

// served returns the state after all nodes have taken their pending steps.
func served(t *testing.T, s *meta.State) *meta.State {
	for _, id := range s.Links() {
		l := s.LinkInfo(id)
		for m := range l.Members() {
			member := uint32(m)
			if l.Fenced.Has(m) && !l.Confirmed.Has(m) {
				s = With(t, s, meta.Command(&metapb.FenceConfirm{Gmap: id.GMap, Position: id.Position, Ver: l.Ver, Member: member}))
			}
			if l.Coming.Has(m) {
				s = With(t, s, meta.Command(&metapb.Rejoined{Gmap: id.GMap, Position: id.Position, Ver: l.Ver, Member: member}))
				s = With(t, s, meta.Command(&metapb.Filled{Gmap: id.GMap, Position: id.Position, Ver: l.Ver + 1, Member: member, Incarnation: 1}))
			}
		}
	}
	return s
}

// TestCapacities checks that a larger node holds more, and a slightly larger one does not.
func TestCapacities(t *testing.T) {
	c := DiskOf("a", 1, "mirror")
	c.GetCreateDisk().Links = 16
	for capacity, moves := range map[uint64]bool{100: false, 130: false, 300: true} {
		s := With(t, ClusterOf(t, 4), c)
		for id := range uint32(4) {
			size := &metapb.BrickSpace{Node: id + 1, Incarnation: 1, Bytes: 100}
			if id == 3 {
				size.Bytes = capacity
			}
			s = With(t, s, meta.Command(size))
		}
		if got := Moves(s, time.UnixMilli(0)); (len(got) > 0) != moves {
			t.Errorf("one of four has %d %% of the others' capacity: %v", capacity, got)
		}
	}
}

// TestStaleCopiesStay checks that a stale copy is not dropped while no complete one is live, or for a node
// that already has a slot. It may be all that remains.
func TestStaleCopiesStay(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, ClusterOf(t, 4), DiskOf("a", 1, "mirror"))
	id := s.Links()[0]
	for _, x := range []struct {
		name   string
		live   []placement.NodeID
		wanted []placement.Brick
		want   placement.NodeID
	}{
		{"another takes the place", []placement.NodeID{1, 2, 3, 4}, []placement.Brick{{Server: 1}, {Server: 4}}, 2},
		{"both wanted have theirs", []placement.NodeID{1, 2, 3, 4}, []placement.Brick{{Server: 1}, {Server: 3}}, 0},
		{"who has everything is down", []placement.NodeID{2, 3, 4}, []placement.Brick{{Server: 3}, {Server: 4}}, 0},
	} {
		v := situationOf(t, s, x.live, nil)
		l := layout.Link{ID: id, Nodes: []placement.NodeID{1, 2, 3}, Config: placement.Config{Ver: 9, InSync: 1, Slots: 7}}
		if got := v.removable(&l, x.wanted); got.Server != x.want {
			t.Errorf("%s: %v goes, want %d", x.name, got, x.want)
		}
	}
}

// slowClock advances by a second each time that it is read.
type slowClock struct {
	now time.Duration
}

func (c *slowClock) Now() time.Duration {
	c.now += time.Second
	return c.now
}

// TestPlanningTakesItsTime checks that a slow plan is reused for a while when only links change, but not when
// nodes change.
func TestPlanningTakesItsTime(t *testing.T) {
	c := DiskOf("a", 1, "mirror")
	c.GetCreateDisk().Links = 8
	g, s := &Controller{Clock: (&slowClock{}).Now}, With(t, ClusterOf(t, 3), c, JoinCmd("n4", nil), StartCmd(4))
	first := g.wants(s, 0)
	s = With(t, s, StartCmd(1)) // all its links change
	for looked := 1; &g.wants(s, 0)[0] == &first[0]; looked++ {
		if looked > 10 {
			t.Fatal("it is never planned again")
		}
	}
	if looked := g.Clock() / time.Second; looked < 10 {
		t.Errorf("planned again after %d s, of which it took one", looked)
	}
	last := g.wants(s, 0)
	s = With(t, s, meta.Command(&metapb.Drain{Name: "n4"}))
	if &g.wants(s, 0)[0] == &last[0] {
		t.Error("a server is drained, and the plan does not know it")
	}
}

// TestAnotherServerFirst checks that a link gets its second node before it moves between the bricks of its
// first.
func TestAnotherServerFirst(t *testing.T) {
	s := With(t, ClusterOf(t, 3), DiskOf("a", 1, "mirror"))
	l := layout.Link{ID: s.Links()[0], Nodes: []placement.NodeID{1}, Config: placement.Config{Ver: 9, InSync: 1, Slots: 1}}
	v := situationOf(t, s, []placement.NodeID{1, 2, 3}, nil)
	if a, ok := v.nextMember(&l, []placement.Brick{{Server: 1, Number: 1}, {Server: 3}}); !ok || a.to.Server != 3 {
		t.Errorf("it comes to %v", a.to)
	}
}

// homesEnded checks that each placement with a home has come to rest on as few nodes as it has copies, and that
// its home heads all its links if the home accepts data.
func (w *movers) homesEnded() {
	for _, g := range w.s.GMaps() {
		holders := w.s.Holders(g.ID)
		if g.Home == 0 || len(w.s.Destinations(time.UnixMilli(w.ms))) < g.Copies ||
			slices.ContainsFunc(holders, func(id placement.NodeID) bool { return w.down[id] }) {
			continue
		}
		head := w.s.ActingHome(g)
		if slices.Contains(w.s.Destinations(time.UnixMilli(w.ms)), w.s.Node(g.Home)) {
			head = g.Home
		}
		for _, id := range w.s.LinksIn(g.ID) {
			if l := w.s.LinkInfo(id); l.Nodes[l.Head] != head || len(holders) != g.Copies {
				w.t.Fatalf("the disk with the home %d is on %v, and its head should be %d: %+v", g.Home, holders, head, l)
			}
		}
	}
}
