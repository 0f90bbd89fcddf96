package replica

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/placement"
	"petal/tools/testenv"
)

// drive is a node's second brick.
type drive struct {
	disk  *brick.Disk
	brick *brick.Brick // nil if it is not open
}

func (d *drive) crash(seed uint64) {
	d.disk = d.disk.Crash(seed)
	if d.brick != nil {
		d.brick.Kill()
	}
	d.brick = nil
}

// fenced is a member that must stop serving under a version.
type fenced struct {
	member placement.Member
	ver    uint64
	leaves bool // it leaves permanently; otherwise it may rejoin
}

// open returns the node's open bricks.
func (n *node) open() []*brick.Brick {
	if n.second == nil || n.second.brick == nil {
		return []*brick.Brick{n.brick}
	}
	return []*brick.Brick{n.brick, n.second.brick}
}

// giveSecond restarts every node with a second brick, and a cache that the two bricks share.
func (w *world) giveSecond() {
	for _, n := range w.nodes {
		d := &drive{disk: brick.NewDisk(1 << 30)}
		if err := brick.Create(n.optionsOf(d.disk), brick.Identity{Cluster: [16]byte{1}, Brick: [16]byte{byte(n.id), 1}, Server: uint32(n.id)}); err != nil {
			w.t.Fatal(err)
		}
		n.stop(true)
		n.second = d
		n.start()
	}
	w.run(20 * time.Millisecond)
}

// openSecond opens the second brick some time after the process has started. Its links get new versions
// first.
func (n *node) openSecond() {
	w, life := n.w, n.life
	w.after(time.Duration(w.rng.IntN(5000))*time.Microsecond, func() {
		if !n.alive || n.life != life {
			return
		}
		o := n.optionsOf(n.second.disk)
		o.Cache = n.cache.Part(1)
		b, rec, err := brick.Open(o)
		if err != nil {
			w.t.Fatal(err)
		}
		n.second.brick = b
		for i := range w.links {
			l := &w.links[i]
			for m := l.config.InSync & l.on(n.id); m != 0; m = m.Without(m.First()) {
				if w.bricks[l.id][m.First()] == 1 {
					l.config.Ver++
				}
			}
		}
		index := w.index + 1
		w.apply()
		var add func()
		add = func() {
			switch {
			case !n.alive || n.life != life:
			case n.s.view.Load().index < index:
				w.after(time.Millisecond, add)
			default:
				n.s.Add(1, spy{b, n}, rec)
			}
		}
		add()
	})
}

// fence stops a member and then excludes it, permanently if leaves is set.
func (w *world) fence(id placement.LinkID, m placement.Member, leaves bool) {
	w.fences[id] = fenced{m, w.link(id).config.Ver, leaves}
	w.apply()
}

// move occasionally advances a link that is moving back and forth between the bricks of its nodes.
func (r *random) move() {
	if r.stop {
		return
	}
	w := r.world
	defer w.after(time.Duration(5+w.rng.IntN(100))*time.Millisecond, r.move)
	l := &w.links[w.rng.IntN(len(w.links))]
	c, srv := &l.config, w.nodes[w.rng.IntN(len(w.nodes))].id
	on, whole := l.on(srv), c.InSync&^l.filling
	out := on &^ c.InSync
	switch {
	case on.Len() == 1 && c.Slots.Len() == l.copies() && whole == c.Slots:
		w.addOn(l.id, srv, 1-w.bricks[l.id][on.First()])
		r.moves++
	case on.Len() == 2 && out != 0 && on&whole != 0 && w.rng.IntN(10) == 0: // abort the move
		w.takeMember(l.id, out.First())
	case on.Len() == 2 && on&whole == on: // either member may leave, permanently or not
		m := on.First()
		if w.rng.IntN(2) == 0 {
			m = on.Without(m).First()
		}
		w.fence(l.id, m, w.rng.IntN(2) == 0)
	}
}

// copies counts the nodes of a link.
func (l *linkView) copies() (n int) {
	for m, srv := range l.nodes {
		if on := l.on(srv); srv != 0 && int(on.First()) == m {
			n++
		}
	}
	return n
}

// TestMovesAtRandom is TestRandom with links that continuously move between the bricks of their nodes.
func TestMovesAtRandom(t *testing.T) {
	testenv.Long(t)
	testenv.NoRace(t)
	for i := range testenv.Scale[uint64](6, 12) {
		seed := i + 1
		if *seedFlag != 0 {
			seed = *seedFlag
		}
		n := 1 + int(seed%3)
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := randomRun(t, seed, n, []placement.Scheme{placement.Stripe, placement.Mirror, placement.Mirror3}[n-1], true)
			if r.moves < 3 {
				t.Errorf("only %d moves", r.moves)
			}
		})
		if *seedFlag != 0 {
			return
		}
	}
}

// TestMoveBetweenBricks checks, under load, that a link moves between two drives of a node and back, as the
// only member, the head or another member. The source drive must keep nothing. The process may crash or lose
// power in each phase.
func TestMoveBetweenBricks(t *testing.T) {
	testenv.Long(t)
	testenv.NoRace(t)
	for _, nodes := range [][]placement.NodeID{{1}, {1, 2}, {2, 1}} {
		for _, crash := range []string{"", "blank", "in sync", "whole", "leaving"} {
			t.Run(fmt.Sprint(nodes, crash), func(t *testing.T) {
				w := newWorldOf(t, 8, len(nodes), mirrored(t), func(uint32) []placement.NodeID { return nodes })
				w.giveSecond()
				w.opened()
				cs, data := w.chunks(0, 8)
				n, l := w.nodes[0], w.link(link10)
				at := func(phase string) {
					if phase == crash {
						n.stop(true)
						w.run(20 * time.Millisecond)
						n.start()
						w.run(20 * time.Millisecond)
					}
				}
				stop := func() {}
				if crash == "" {
					stop = w.load(link10)
				}
				for _, to := range []uint32{1, 0} {
					old := l.on(1).First()
					w.addOn(link10, 1, to)
					at("blank")
					w.until("it is in sync", 20*time.Second, func() bool { return l.config.InSync == l.config.Slots })
					at("in sync")
					w.healed()
					at("whole")
					w.opened()
					if crash != "" { // otherwise the load writes to them
						w.ok(w.write(w.head(cs[0]), cs[0], 0, data[0])) // through whichever of the two is the head
						w.same()
					}
					w.fence(link10, old, true)
					w.until("it has moved", 10*time.Second, func() bool { return !l.config.Slots.Has(old) })
					at("leaving")
					w.until("nothing is left on the disk from which it came", 20*time.Second,
						func() bool { return len(n.open()) == 2 && len(n.s.stores) == 2 && n.hasNothing(link10, int(1-to)) })
				}
				stop()
				for i, c := range cs[4:] {
					w.want(n, c, 0, data[4+i])
				}
				n.stop(true)
				n.start()
				w.opened()
				w.same()
				for i, c := range cs[4:] {
					w.want(n, c, 0, data[4+i])
				}
			})
		}
	}
}

// TestBothAnswerABarrier checks that a node with a link on two bricks answers a barrier under the version
// that is valid for both, and does not answer for the link if one brick is not open.
func TestBothAnswerABarrier(t *testing.T) {
	w := newWorldOf(t, 9, 1, mirrored(t), func(uint32) []placement.NodeID { return []placement.NodeID{1} })
	w.giveSecond()
	w.opened()
	w.addOn(link10, 1, 1)
	w.healed()
	v := w.nodes[0].s.view.Load()
	if got := v.answered([]answer{{LinkVer{link10, 7}, 0}, {LinkVer{link10, 8}, 0}}); len(got) > 0 {
		t.Errorf("one of two members has answered: %v", got)
	}
	if got := v.answered([]answer{{LinkVer{link10, 8}, 0}, {LinkVer{link10, 7}, 1}}); len(got) != 1 || got[0].Ver != 7 {
		t.Errorf("both have answered: %v", got)
	}
	var got []LinkVer
	w.nodes[0].s.Barrier(BarrierID{Asker: 1, Number: 1}, []DiskVer{{testFamily, testEpoch, 1}}, func(links []LinkVer) { got = links })
	w.run(time.Second)
	if len(got) != 1 || got[0] != (LinkVer{link10, w.link(link10).config.Ver}) {
		t.Errorf("the answer is %v", got)
	}
}

// TestBarrierWhileADiskIsAwaited checks a link that is to move to a brick that is not open. That brick has no
// valid data of the link, so the node answers for the other brick alone.
func TestBarrierWhileADiskIsAwaited(t *testing.T) {
	w := newWorldOf(t, 8, 1, mirrored(t), func(uint32) []placement.NodeID { return []placement.NodeID{1} })
	w.opened()
	w.addOn(link10, 1, 1)
	w.run(100 * time.Millisecond)
	var got []LinkVer
	w.nodes[0].s.Barrier(BarrierID{Asker: 1, Number: 1}, []DiskVer{{testFamily, testEpoch, 1}}, func(links []LinkVer) { got = links })
	w.run(time.Second)
	if len(got) != 1 || got[0] != (LinkVer{link10, w.link(link10).config.Ver}) {
		t.Errorf("the answer is %v", got)
	}
}

// TestFlushAfterADiskHasFailed checks that a failed drive does not fail a flush if its link has moved to
// another drive, with or without lazy writes in flight.
func TestFlushAfterADiskHasFailed(t *testing.T) {
	for _, moved := range []bool{false, true} {
		w := newWorldOf(t, 8, 1, mirrored(t), func(uint32) []placement.NodeID { return []placement.NodeID{1} })
		w.giveSecond()
		w.opened()
		n := w.nodes[0]
		n.stop(true)
		var d *dying
		n.startOn(func(s spy) Store { d = &dying{spy: s}; return d })
		n.openSecond()
		w.opened()
		if moved {
			w.addOn(link10, 1, 1)
			w.healed()
			w.fence(link10, 0, true)
			w.until("it has moved", 10*time.Second, func() bool { return !w.link(link10).config.Slots.Has(0) })
			w.run(time.Second)
		}
		d.fail()
		for lazy := range int64(2) {
			n.s.lazy.n.Add(lazy)
			err := error(syscall.EAGAIN)
			n.s.Flush(func(e error) { err = e })
			w.run(10 * time.Millisecond)
			n.s.lazy.n.Add(-lazy)
			if moved && err != nil || !moved && err != syscall.EIO {
				t.Errorf("moved %v, %d lazy bytes: %v", moved, lazy, err)
			}
		}
	}
}
