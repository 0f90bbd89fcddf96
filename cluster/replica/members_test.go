package replica

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// add adds a node to a link as a blank member, in the first empty slot.
func (w *world) add(id placement.LinkID, s placement.NodeID) { w.addOn(id, s, 0) }

// addOn is like add, for a given brick of the node.
func (w *world) addOn(id placement.LinkID, s placement.NodeID, brick uint32) {
	l := w.link(id)
	at := placement.Member(0)
	for l.config.Slots.Has(at) {
		at++
	}
	l.nodes = append(slices.Clone(l.nodes), 0)[:max(len(l.nodes), int(at)+1)]
	l.nodes[at] = s
	bricks := w.bricks[id]
	bricks[at] = brick
	w.bricks[id] = bricks
	l.config.Slots, l.config.Blank, l.config.Ver = l.config.Slots.With(at), l.config.Blank.With(at), l.config.Ver+1
	w.apply()
}

// take removes a node from a link.
func (w *world) take(id placement.LinkID, s placement.NodeID) {
	w.takeMember(id, w.link(id).on(s).First())
}

func (w *world) takeMember(id placement.LinkID, at placement.Member) {
	l := w.link(id)
	c := &l.config
	c.InSync, c.Slots, c.Blank, c.Ver = c.InSync.Without(at), c.Slots.Without(at), c.Blank.Without(at), c.Ver+1
	l.filling = l.filling.Without(at)
	if l.nodes = slices.Clone(l.nodes); c.Head == at {
		c.Head = (c.InSync &^ l.filling).First()
	}
	l.nodes[at] = 0
	w.apply()
}

// nothing waits until no trace of a link is left on a node, including in its superblock.
func (w *world) nothing(n *node, id placement.LinkID) {
	w.t.Helper()
	w.until("nothing is left of the link", 20*time.Second, func() bool {
		return n.hasNothing(id, 0)
	})
}

func (n *node) hasNothing(id placement.LinkID, number int) bool {
	b := n.open()[number]
	if n.s.stores[number].leaving[id] || b.MissingCount(id) != 0 || b.MarkCount(id, 0)+b.MarkCount(id, 1)+b.MarkCount(id, 2) != 0 {
		return false
	}
	_, marked := b.Super().Links[id]
	none := !marked && n.sumsOn(b, n.w.gmap, id) == ""
	b.BucketProgress(id, func(placement.Bucket, brick.Progress) { none = false })
	return none
}

// load writes continuously to chunks of a link, and checks that every write succeeds. stop ends the load and
// checks that all copies hold the last data written.
func (w *world) load(id placement.LinkID) (stop func()) {
	over, n := false, 0
	last := map[placement.Chunk]byte{}
	var next func(i int)
	next = func(i int) {
		if over {
			return
		}
		c := w.chunkOf(id.Position, i)
		n++
		tag := byte(n)
		x := &coordinator{w: w, n: w.nodes[len(w.nodes)-1], life: w.nodes[len(w.nodes)-1].life}
		x.op = w.op(x.n, Write, c, 0, bs)
		fillBuf(testPool, &x.op.Op, pattern(tag, bs))
		x.done = func(st wire.Status, _ []byte) {
			if st != wire.OK {
				w.t.Fatalf("write: %v", st)
			}
			last[c] = tag
			w.after(2*time.Millisecond, func() { next(i) })
		}
		x.send()
	}
	for i := range 4 {
		next(i)
	}
	return func() {
		w.t.Helper()
		over = true
		w.run(3 * time.Second)
		w.same()
		for c, tag := range last {
			w.want(w.head(c), c, 0, pattern(tag, bs))
		}
		if n < 50 {
			w.t.Errorf("only %d writes", n)
		}
	}
}

// TestMembersMove checks, under load, that an added node joins and copies all data, and that a dropped node
// keeps nothing. If the dropped node is added again in another slot, it starts empty.
func TestMembersMove(t *testing.T) {
	testenv.CI(t)
	w := newWorldOf(t, 3, 4, mirrored(t), func(uint32) []placement.NodeID { return []placement.NodeID{1, 2} })
	w.opened()
	cs, data := w.chunks(0, 8)
	for _, n := range w.nodes[:2] {
		n.destage()
	}
	stop := w.load(link10)
	for _, move := range [][2]placement.NodeID{{3, 1}, {1, 2}, {2, 3}} { // node to add, node to drop
		w.add(link10, move[0])
		w.healed()
		w.take(link10, move[1])
		w.nothing(w.node(move[1]), link10)
	}
	stop()
	for i, c := range cs[4:] {
		for _, n := range w.nodes[:2] {
			w.want(n, c, 0, data[4+i])
		}
	}
	w.nodes[0].stop(true) // its copy must survive a crash
	w.nodes[0].start()
	w.opened()
	w.same()
}

// mirrored is a placement with one link.
func mirrored(t *testing.T) *placement.GMap {
	g, err := placement.New(1, placement.Mirror, []placement.Place{{Server: 1}, {Server: 2}})
	if err != nil {
		t.Fatal(err)
	}
	g.NumLinks = 1
	clear(g.Table[:])
	return g
}

// TestDroppedWhileDown checks that a node that was dropped from a link while down discards the link's data
// and records in doubt when it starts. It must keep everything unless the cluster state proves that it was
// dropped.
func TestDroppedWhileDown(t *testing.T) {
	testenv.SlowRace(t)
	for _, old := range []bool{false, true} {
		w := newWorldOf(t, 4, 3, mirrored(t), func(uint32) []placement.NodeID { return []placement.NodeID{1, 2} })
		w.opened()
		w.chunks(0, 4)
		w.run(2 * noticeDelay)
		n, l := w.nodes[1], w.link(link10)
		w.write(w.nodes[0], w.chunkOf(0, 0), 0, pattern(9, 4096)) // in doubt there
		w.run(300 * time.Microsecond)
		n.stop(true)
		had := l.config.Ver
		w.exclude(n.id)
		w.take(link10, n.id)
		ver := l.config.Ver
		if old {
			l.config.Ver = had
		}
		n.start()
		if old {
			w.run(5 * time.Second)
			if n.sums(w.gmap, link10) == "" {
				t.Error("a state that is older than what it has served makes a node discard it")
			}
			l.config.Ver = ver
			continue
		}
		w.nothing(n, link10)
		if len(n.s.stores[0].inDoubt) != 0 {
			t.Errorf("left are records in doubt: %v", n.s.stores[0].inDoubt)
		}
	}
}

// TestCrashWhileDiscarding checks that the next start completes a discard that a crash interrupted.
func TestCrashWhileDiscarding(t *testing.T) {
	testenv.SlowRace(t)
	w := newWorldOf(t, 5, 3, mirrored(t), func(uint32) []placement.NodeID { return []placement.NodeID{1, 2} })
	w.opened()
	w.chunks(0, 4)
	n := w.nodes[1]
	w.run(20 * time.Millisecond)
	w.take(link10, n.id)
	w.until("it leaves", time.Second, func() bool { return n.s.stores[0].leaving[link10] })
	n.stop(true)
	n.start()
	w.nothing(n, link10)
	w.add(link10, n.id)
	w.healed()
	w.same()
}

// TestSlotIsReassigned checks that a node that takes over a slot is not confused with its predecessor: it has
// a separate connection, and late messages from the predecessor are ignored.
func TestSlotIsReassigned(t *testing.T) {
	w := newWorldOf(t, 6, 3, mirrored(t), func(uint32) []placement.NodeID { return []placement.NodeID{1, 2} })
	w.opened()
	w.chunks(0, 4)
	w.partition(1, 3)
	w.take(link10, 2)
	w.add(link10, 3)
	w.run(50 * time.Millisecond)
	l := w.nodes[0].s.member(link10)
	if m, ok := l.slotOf(3); !ok || m != 1 || l.peers != 0 {
		t.Errorf("node 3 is member %d: %t; peers %v", m, ok, l.peers)
	}
	if _, ok := l.slotOf(2); ok {
		t.Error("node 2 is heard still")
	}
	w.heal(1, 3)
	w.healed()
	w.same()
	if l.peers != placement.Members(0).With(1) {
		t.Errorf("peers %v", l.peers)
	}
}

// unreachable is a brick whose drive is temporarily unreadable.
type unreachable struct {
	spy
	until time.Duration
}

func (d *unreachable) Read(op *brick.ReadOp) {
	done := op.Done
	op.Done = func(op *brick.ReadOp) {
		if op.Done = done; op.Raw && d.n.w.now < d.until {
			op.Bufs.Release()
			op.Err = &brick.MediumError{Blocks: placement.Span(op.First, op.Count), Cause: syscall.EIO}
		}
		done(op)
	}
	d.spy.Read(op)
}

func (d *unreachable) ReadTogether(ops []*brick.ReadOp) { readEach(d, ops) }

// TestCopiedFromADiskThatIsBack checks that a member that is taking over the only copy is not declared
// complete just because the source drive was briefly unreadable.
func TestCopiedFromADiskThatIsBack(t *testing.T) {
	testenv.PastLoss(t)
	w := newWorldOf(t, 7, 2, mirrored(t), func(uint32) []placement.NodeID { return []placement.NodeID{1} })
	w.opened()
	cs, data := w.chunks(0, 4)
	w.run(time.Second)
	d := &unreachable{spy: w.nodes[0].s.stores[0].Store.(spy), until: w.now + 3*time.Second}
	w.nodes[0].s.stores[0].Store = d
	w.add(link10, 2)
	w.until("it has everything", time.Minute, func() bool { c := w.link(link10); return c.config.InSync.Len() == 2 && c.filling == 0 })
	if d.until > w.now {
		t.Errorf("it counts as whole %v before the disk can be read", d.until-w.now)
	}
	w.take(link10, 1)
	w.run(time.Second)
	for i, c := range cs {
		w.want(w.nodes[1], c, 0, data[i])
	}
}
