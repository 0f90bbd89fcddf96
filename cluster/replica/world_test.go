package replica

import (
	"container/heap"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/cache"
	"petal/cluster/meta/change"
	"petal/cluster/slab"
	"petal/cluster/times"
	"petal/cluster/wire"
	"petal/placement"
)

// world simulates a few nodes in one thread, with a virtual clock, a network that encodes and decodes
// messages, drives in memory, and an oracle in place of raft. All randomness comes from one seed.
type world struct {
	t           testing.TB
	rng         *rand.Rand
	now         time.Duration
	queue       events
	seq         uint64
	nodes       []*node // by node id - 1
	gmap        *placement.GMap
	index       uint64
	release     uint32
	links       []linkView                                      // the cluster state; self and brick are unused
	bricks      map[placement.LinkID][placement.MaxSlots]uint32 // the brick of each member
	fences      map[placement.LinkID]fenced
	disks       map[diskKey]*diskView
	auto        bool // proposals are accepted automatically
	asked       []Proposal
	partitioned map[[2]placement.NodeID]bool
	drop        func(from, to placement.NodeID, m *wire.Message) bool // selects messages to drop
	sent        map[wire.Kind]int
	opNo        uint64
	lends       bool // an undecided record may still hold memory at the end
	idle        bool // the current event was an idle drive
	lanes       map[[3]uint32]time.Duration
	epoch       map[[2]placement.NodeID]int // generation of each pair's connection
	up          map[[2]placement.NodeID]bool
	pools       []*slab.Pool // pools of all incarnations
}

type event struct {
	at  time.Duration
	seq uint64
	f   func()
}

type events []event

func (q events) Len() int { return len(q) }
func (q events) Less(i, j int) bool {
	return q[i].at < q[j].at || q[i].at == q[j].at && q[i].seq < q[j].seq
}
func (q events) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *events) Push(x any)   { *q = append(*q, x.(event)) }
func (q *events) Pop() any {
	n := len(*q) - 1
	x := (*q)[n]
	*q = (*q)[:n]
	return x
}

// node is a simulated node, which may be down.
type node struct {
	w       *world
	id      placement.NodeID
	disk    *brick.Disk
	brick   *brick.Brick
	second  *drive // nil if it has one brick
	pool    *slab.Pool
	cache   *cache.Cache // of a node with two bricks
	s       *Server
	life    uint64 // incarnation; timers and messages of earlier incarnations are ignored
	alive   bool
	stepper bool
	slow    time.Duration // duration of each step of the drive
	noLease bool
	frozen  bool // applies no new cluster states
	holds   bool // reads complete only on release
	held    []func()
	waits   map[placement.OpID]func(*wire.Message) // replies that this node's coordinator is waiting for
}

func (w *world) after(d time.Duration, f func()) {
	w.seq++
	heap.Push(&w.queue, event{w.now + d, w.seq, f})
}

// step runs the next event. It returns false if there is none before end.
func (w *world) step(end time.Duration) bool {
	if len(w.queue) == 0 || w.queue[0].at > end {
		w.now = max(w.now, end)
		return false
	}
	e := heap.Pop(&w.queue).(event)
	w.now, w.idle = e.at, false
	e.f()
	if w.idle {
		return true
	}
	for _, n := range w.nodes {
		n.kick()
	}
	return true
}

// run advances the clock by d.
func (w *world) run(d time.Duration) {
	for end := w.now + d; w.step(end); {
	}
}

// until runs the world until ok returns true, and fails the test after d.
func (w *world) until(what string, d time.Duration, ok func() bool) {
	w.t.Helper()
	for end := w.now + d; !ok(); {
		if !w.step(end) {
			w.t.Fatalf("%s: not after %v; %s", what, d, w.describe())
		}
	}
}

func (w *world) describe() string {
	out := ""
	for _, n := range w.nodes {
		if !n.alive {
			out += fmt.Sprintf("\n  node %d is down", n.id)
			continue
		}
		for _, st := range n.s.Status() {
			out += fmt.Sprintf("\n  node %d link %v: %+v", n.id, st.Link, st)
		}
	}
	return out
}

// clock is the clock of one incarnation of a node.
type clock struct {
	n    *node
	life uint64
}

func (c clock) Now() time.Duration { return c.n.w.now }

type timer struct{ stopped, fired bool }

func (t *timer) Stop() bool {
	ok := !t.fired && !t.stopped
	t.stopped = true
	return ok
}

func (c clock) AfterFunc(d time.Duration, f func()) times.Timer {
	t := &timer{}
	c.n.w.after(d, func() {
		if !t.stopped && c.n.alive && c.n.life == c.life {
			t.fired = true
			f()
		}
	})
	return t
}

// kick schedules the pending work of the node's drive, one step at a time.
func (n *node) kick() {
	if !n.alive || n.stepper {
		return
	}
	n.stepper = true
	life := n.life
	n.w.after(n.slow+time.Duration(20+n.w.rng.IntN(100))*time.Microsecond, func() {
		n.stepper = false
		w := n.w
		if w.idle = true; n.alive && n.life == life {
			for _, b := range n.open() {
				w.idle = !b.Step() && w.idle
			}
		}
	})
}

// transport is the transport of one incarnation of a node.
type transport struct {
	n    *node
	life uint64
}

func (t transport) Send(to placement.NodeID, m *wire.Message) bool {
	w := t.n.w
	dst := w.node(to)
	if !t.n.alive || t.n.life != t.life || !w.connected(t.n, dst) {
		return false
	}
	m.Sent = w.now
	frame, err := m.AppendFrame(nil)
	if err != nil {
		w.t.Fatalf("node %d sends %v: %v", t.n.id, m, err)
	}
	w.sent[m.Kind]++
	if w.drop != nil && w.drop(t.n.id, to, m) {
		return true
	}
	a, b := t.n.life, dst.life
	class := m.Kind.Class()
	lane := [3]uint32{uint32(t.n.id), uint32(to), uint32(class)}
	at := max(w.now+time.Duration(50+w.rng.IntN(200))*time.Microsecond, w.lanes[lane])
	w.lanes[lane] = at
	epoch := w.epoch[pair(t.n.id, to)]
	w.after(at-w.now, func() {
		if t.n.life != a || !dst.alive || dst.life != b || w.epoch[pair(t.n.id, to)] != epoch {
			return // lost with the connection
		}
		var got wire.Message
		if _, err := got.DecodeFrame(frame, dst.pool); err != nil {
			w.t.Fatalf("node %d gets %v: %v", to, m, err)
		}
		got.Age = w.now - got.Sent
		dst.receive(t.n.id, a, &got)
		got.Data.Release()
	})
	return true
}

func (n *node) receive(from placement.NodeID, incarnation uint64, m *wire.Message) {
	switch m.Kind {
	case wire.Reply, wire.CancelReply, wire.MappedReply, wire.FlushReply:
		if f := n.waits[m.Op]; f != nil {
			delete(n.waits, m.Op)
			f(m)
		}
	default:
		n.s.Receive(from, incarnation, m)
	}
}

func pair(a, b placement.NodeID) [2]placement.NodeID {
	return [2]placement.NodeID{min(a, b), max(a, b)}
}

func (w *world) node(id placement.NodeID) *node { return w.nodes[id-1] }

func (w *world) connected(a, b *node) bool {
	return a.alive && b.alive && !w.partitioned[pair(a.id, b.id)] && w.up[pair(a.id, b.id)]
}

// wires brings connections up and down to match the running nodes and the partitions.
func (w *world) wires() {
	for _, a := range w.nodes {
		for _, b := range w.nodes[a.id:] {
			p := pair(a.id, b.id)
			want := a.alive && b.alive && !w.partitioned[p]
			if want == w.up[p] {
				continue
			}
			w.up[p] = want
			w.epoch[p]++
			for _, x := range [][2]*node{{a, b}, {b, a}} {
				if !x[0].alive {
					continue
				}
				if want {
					x[0].s.Up(x[1].id, x[1].life)
				} else {
					x[0].s.Down(x[1].id)
				}
			}
		}
	}
}

// partition and heal disconnect two nodes and reconnect them.
func (w *world) partition(a, b placement.NodeID) { w.partitioned[pair(a, b)] = true; w.wires() }
func (w *world) heal(a, b placement.NodeID) {
	delete(w.partitioned, pair(a, b))
	w.wires()
}

const testFamily, testEpoch = placement.Family(7), placement.Epoch(1)

var diskKey1 = diskKey{testFamily, testEpoch}

// newWorld returns n running nodes with one disk of the given scheme, all in sync.
func newWorld(t testing.TB, seed uint64, n int, scheme placement.Scheme) *world {
	t.Helper()
	var places []placement.Place
	for i := range n {
		places = append(places, placement.Place{Server: placement.NodeID(i + 1)})
	}
	g, err := placement.New(1, scheme, places)
	if err != nil {
		t.Fatal(err)
	}
	return newWorldOf(t, seed, n, g, g.Members)
}

// newWorldOf is newWorld with a given placement.
func newWorldOf(t testing.TB, seed uint64, n int, g *placement.GMap, members func(position uint32) []placement.NodeID) *world {
	w := &world{
		release: uint32(change.EarlyMarks),
		t:       t, rng: rand.New(rand.NewPCG(seed, 1)), index: 1, auto: true, partitioned: map[[2]placement.NodeID]bool{}, sent: map[wire.Kind]int{},
		lanes: map[[3]uint32]time.Duration{}, epoch: map[[2]placement.NodeID]int{}, up: map[[2]placement.NodeID]bool{}, now: time.Hour,
		bricks: map[placement.LinkID][placement.MaxSlots]uint32{}, fences: map[placement.LinkID]fenced{},
	}
	for i := range n {
		w.nodes = append(w.nodes, &node{w: w, id: placement.NodeID(i + 1), disk: brick.NewDisk(1 << 30)})
	}
	w.gmap = g
	for p := range w.gmap.NumLinks {
		nodes := members(uint32(p))
		w.links = append(w.links, linkView{
			id: placement.LinkID{GMap: 1, Position: uint32(p)}, nodes: nodes,
			config: placement.Config{Ver: 1, InSync: placement.MembersOf(len(nodes)), Slots: placement.MembersOf(len(nodes))},
		})
	}
	w.disks = map[diskKey]*diskView{diskKey1: {vver: 1, lineage: []placement.Epoch{testEpoch}, own: 1, gmap: w.gmap}}
	for _, n := range w.nodes {
		o := n.options()
		if err := brick.Create(o, brick.Identity{Cluster: [16]byte{1}, Brick: [16]byte{byte(n.id)}, Server: uint32(n.id)}); err != nil {
			t.Fatal(err)
		}
		n.start()
	}
	t.Cleanup(func() {
		if !t.Failed() {
			w.drop = nil
			w.run(20 * time.Millisecond) // commit notices
		}
		for _, n := range w.nodes {
			if n.alive {
				n.s.Close()
				n.audit()
			}
		}
		for _, p := range w.pools {
			if err := p.Discard(); err != nil {
				t.Error(err)
			}
		}
	})
	w.grant()
	return w
}

func (n *node) options() brick.Options {
	n.pool = slab.New(64 << 20)
	n.w.pools = append(n.w.pools, n.pool)
	if n.second != nil {
		n.cache = cache.New(n.pool, 1<<20)
		o := n.optionsOf(n.disk)
		o.Cache = n.cache
		return o
	}
	return n.optionsOf(n.disk)
}

func (n *node) optionsOf(d *brick.Disk) brick.Options {
	o := brick.Options{
		Pool: n.pool, JournalBytes: 16 << 20, SegmentBytes: 2 << 20, CapacityBytes: 1 << 30, HoldPrepared: true,
		Now: func() time.Time { return time.Unix(0, int64(n.w.now)) },
	}
	d.Use(&o)
	return o
}

// start starts a new incarnation of a node. The oracle raises the ver of each link in which the node is in
// sync.
func (n *node) start() {
	w := n.w
	b, rec, err := brick.Open(n.options())
	if err != nil {
		w.t.Fatal(err)
	}
	n.brick, n.alive = b, true
	n.life++
	n.waits = map[placement.OpID]func(*wire.Message){}
	log := slog.New(slog.DiscardHandler)
	if os.Getenv("WORLD_LOG") != "" {
		log = slog.New(slog.NewTextHandler(os.Stderr, nil)).With("server", n.id)
	}
	n.s = New(Config{
		Self: n.id, Incarnation: n.life, Store: spy{b, n}, Recovery: rec, Pool: n.pool, Clock: clock{n, n.life}, Times: times.Default(),
		Transport: transport{n, n.life}, Log: log, FillRate: -1,
		Propose: func(p Proposal) { w.propose(n, p) },
	})
	for i := range w.links {
		l := &w.links[i]
		if l.config.InSync&l.on(n.id) != 0 && n.life > 1 {
			l.config.Ver++
		}
	}
	n.destagePeriodically(n.life)
	w.apply()
	w.wires()
	if n.second != nil {
		n.openSecond()
	}
}

// on returns the members of a node.
func (l *linkView) on(id placement.NodeID) (on placement.Members) {
	for m, srv := range l.nodes {
		if srv == id {
			on = on.With(placement.Member(m))
		}
	}
	return on
}

// destagePeriodically destages the journal from time to time.
func (n *node) destagePeriodically(life uint64) {
	n.w.after(time.Duration(100+n.w.rng.IntN(400))*time.Millisecond, func() {
		if !n.alive || n.life != life {
			return
		}
		for _, b := range n.open() {
			for b.StepDestage(0) {
			}
			if err := b.StepFlushMap(); err != nil {
				n.w.t.Fatal(err)
			}
		}
		n.destagePeriodically(life)
	})
}

// stop stops a node's process. If power is set, the drive also loses all data that is not durable.
func (n *node) stop(power bool) {
	n.alive = false
	n.s.Close()
	n.disk = n.disk.Crash(n.w.rng.Uint64())
	n.brick.Kill()
	if n.second != nil {
		n.second.crash(n.w.rng.Uint64())
	}
	n.w.wires()
}

// head returns the head of a chunk's link, according to the cluster state.
func (w *world) head(c placement.Chunk) *node {
	l := w.link(w.gmap.LinkOf(placement.BucketOf(testFamily, c)))
	return w.node(l.nodes[l.config.Head])
}

// chunkOf returns the i-th chunk whose link is at a position.
func (w *world) chunkOf(position uint32, i int) placement.Chunk {
	for c := placement.Chunk(0); ; c++ {
		if w.gmap.Position(placement.BucketOf(testFamily, c)) == position {
			if i == 0 {
				return c
			}
			i--
		}
	}
}

// audit checks that a closed node has released all its memory.
func (n *node) audit() {
	if n.w.t.Failed() {
		return
	}
	for _, b := range n.open() {
		for b.Step() {
		}
		if err := b.Close(); err != nil {
			n.w.t.Error(err)
		}
	}
	if n.cache != nil {
		n.cache.Clear()
	}
	if used := n.pool.Stats().InUse; used != 0 && !n.w.lends {
		n.w.t.Errorf("node %d: %d bytes of memory are lent", n.id, used)
	}
}
