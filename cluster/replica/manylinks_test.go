package replica

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/times"
	"petal/placement"
)

// manyLinks returns n nodes that hold a disk with many links. The copies of each link are on consecutive
// nodes.
func manyLinks(t testing.TB, n, copies, links int) *world {
	g := &placement.GMap{ID: 1, Scheme: placement.Mirror, Copies: copies, NumLinks: links}
	for b := range g.Table {
		g.Table[b] = uint16(b % links)
	}
	return newWorldOf(t, 1, n, g, func(position uint32) (nodes []placement.NodeID) {
		for i := range copies {
			nodes = append(nodes, placement.NodeID((int(position)+i)%n+1))
		}
		return nodes
	})
}

// counting is a brick that counts superblock writes and free space measurements.
type counting struct {
	Store
	supers, spaces int
}

func (c *counting) UpdateSuper(f func(*brick.Super) error) error {
	c.supers++
	return c.Store.UpdateSuper(f)
}

func (c *counting) Space() (used, avail, total uint64) {
	c.spaces++
	return c.Store.Space()
}

// TestLinksShareTheirCosts checks that work is batched across a node's links. The superblock is written once
// for a state that changes all links and not at all for one that changes none, and free space is measured
// once for all.
func TestLinksShareTheirCosts(t *testing.T) {
	w := manyLinks(t, 2, 2, 128)
	w.opened()
	n := w.nodes[0]
	c := &counting{Store: n.s.stores[0].Store}
	n.s.stores[0].Store = c
	for i := range w.links {
		w.links[i].config.Ver++
	}
	w.apply()
	w.run(100 * time.Millisecond)
	w.opened()
	if marks := n.brick.Super().Links; c.supers != 1 || len(marks) != 128 || marks[link10].Ver != 2 {
		t.Errorf("the superblock was written %d times, want 1; it says %+v of %d links", c.supers, marks[link10], len(marks))
	}
	w.apply()
	c.spaces = 0
	w.run(time.Second)
	if most := int(time.Second / spaceCheckEvery); c.supers != 1 || c.spaces == 0 || c.spaces > most {
		t.Errorf("when nothing is new: %d writes of the superblock; the space was looked at %d times in a second, want 1 to %d", c.supers-1, c.spaces, most)
	}
}

// hasty is a clock that counts the timers that are due within soonest.
type hasty struct {
	times.Clock
	calls int
}

func (c *hasty) AfterFunc(d time.Duration, f func()) times.Timer {
	if d > 0 && d <= noticeDelay {
		c.calls++
	}
	return c.Clock.AfterFunc(d, f)
}

// TestNoticesShareATimer checks that concurrent commits in many links are announced within noticeDelay
// (R4), using one timer for all links.
func TestNoticesShareATimer(t *testing.T) {
	w := manyLinks(t, 2, 2, 64)
	w.opened()
	n := w.nodes[0]
	c := &hasty{Clock: n.s.c.Clock}
	n.s.c.Clock = c
	for range 2 {
		var all []*try
		for p := uint32(0); p < 64; p += 2 { // the links of which it is the head
			all = append(all, w.write(n, w.chunkOf(p, 0), 0, pattern(1, 4096)))
		}
		w.ok(all...)
		w.run(2 * noticeDelay)
	}
	if c.calls < 2 || c.calls > 6 {
		t.Errorf("%d timers for two times 32 commits", c.calls)
	}
	for p := uint32(0); p < 64; p += 2 { // without the notice it would redirect reads to the head
		w.want(w.nodes[1], w.chunkOf(p, 0), 0, pattern(1, 4096))
	}
}

// TestUrgentNotices checks that the other member learns of a commit within urgentNoticeDelay if it frees space, or if a
// barrier waits for it. Ordinary writes are announced later, so that they can share messages.
func TestUrgentNotices(t *testing.T) {
	for _, reason := range []string{"none", "zero", "barrier before the commit", "barrier after the commit"} {
		w := newWorld(t, 1, 2, placement.Mirror)
		w.opened()
		c := w.chunkOf(0, 0)
		head, other := w.nodes[0], w.nodes[1]
		barrier := func() {
			w.disks[diskKey1].vver++
			head.s.apply(w.state(1))
			head.s.Barrier(BarrierID{1, 1}, []DiskVer{{testFamily, testEpoch, 2}}, func([]LinkVer) {})
		}
		var x *try
		if reason == "zero" {
			x = w.op(head, Zero, c, 0, 4096)
			head.s.Do(&x.Op)
		} else {
			x = w.write(head, c, 0, pattern(1, 4096))
		}
		if reason == "barrier before the commit" {
			barrier()
		}
		if w.ok(x); reason == "barrier after the commit" {
			barrier()
		}
		inDoubt := func() bool { return other.s.stores[0].Conflict(testFamily, []placement.Epoch{testEpoch}, c, 1) }
		if w.run(2 * urgentNoticeDelay); inDoubt() != (reason == "none") {
			t.Errorf("%s: in doubt after %v: %v", reason, 2*urgentNoticeDelay, inDoubt())
		}
		if w.run(noticeDelay); inDoubt() {
			t.Errorf("%s: the commit is still not announced", reason)
		}
	}
}

// BenchmarkLinks measures the memory of a node with many links, and its cost for a new version of all links,
// an unchanged state, a lease, a barrier and an idle second.
func BenchmarkLinks(b *testing.B) {
	for _, links := range []int{85, 170, 400} {
		b.Run(fmt.Sprint(links), func(b *testing.B) {
			var before, after runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&before)
			w := manyLinks(b, 2, 2, links)
			w.opened()
			n := w.nodes[0]
			for i := range links { // write to every link
				w.ok(w.write(w.head(w.chunkOf(uint32(i), 0)), w.chunkOf(uint32(i), 0), 0, pattern(1, 4096)))
			}
			runtime.GC()
			runtime.ReadMemStats(&after)
			var versions, same, lease, barrier, second time.Duration
			timed := func(d *time.Duration, f func()) {
				began := time.Now()
				f()
				*d += time.Since(began)
			}
			c := &counting{Store: n.s.stores[0].Store}
			n.s.stores[0].Store = c
			for b.Loop() {
				for i := range w.links {
					w.links[i].config.Ver++
				}
				w.apply() // the others, later
				v := w.state(n.id)
				timed(&versions, func() { install(n.s, v) })
				w.opened()
				timed(&same, func() { n.s.apply(v) })
				timed(&lease, func() { n.s.SetLease(w.now+2*time.Second, w.index) })
				done := false
				timed(&barrier, func() {
					w.opNo++
					n.s.Barrier(BarrierID{2, w.opNo}, []DiskVer{{testFamily, testEpoch, 1}}, func(l []LinkVer) { done = len(l) == links })
				})
				if !done {
					b.Fatal("no answer")
				}
				timed(&second, func() { w.run(time.Second) })
			}
			for _, x := range []struct {
				name string
				d    time.Duration
			}{{"versions", versions}, {"same", same}, {"lease", lease}, {"barrier", barrier}, {"idle-second", second}} {
				b.ReportMetric(float64(x.d.Microseconds())/float64(b.N), "us/"+x.name)
			}
			b.ReportMetric(float64(c.supers)/float64(b.N), "supers/versions")
			b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/1e6/2, "MB/server")
		})
	}
}
