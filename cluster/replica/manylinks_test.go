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

// manyLinks returns n nodes that hold a disk of many links, each on as many
// nodes in a row as there are copies.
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

// counting counts how often the superblock is written, and the space looked at.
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

// TestLinksShareTheirCosts: what all links of a node need at the same time is done
// once: the superblock is written once for a state that changes all of them, and not
// at all for one that changes none; and the space is looked at for all.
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

// hasty counts the calls that are to come within soonest.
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

// TestNoticesShareATimer: of commits in many links at a time the others hear within a
// millisecond (R4), by one timer and not by one for each link.
func TestNoticesShareATimer(t *testing.T) {
	w := manyLinks(t, 2, 2, 64)
	w.opened()
	n := w.nodes[0]
	c := &hasty{Clock: n.s.c.Clock}
	n.s.c.Clock = c
	for range 2 {
		var all []*try
		for p := uint32(0); p < 64; p += 2 { // those that it leads
			all = append(all, w.write(n, w.chunkOf(p, 0), 0, pattern(1, 4096)))
		}
		w.ok(all...)
		w.run(2 * noticeDelay)
	}
	if c.calls < 2 || c.calls > 6 {
		t.Errorf("%d timers for two times 32 commits", c.calls)
	}
	for p := uint32(0); p < 64; p += 2 { // it would send readers to the head
		w.want(w.nodes[1], w.chunkOf(p, 0), 0, pattern(1, 4096))
	}
}

// BenchmarkLinks measures what a node of many links does when all of them get a
// new version, when nothing changes, for a lease, for a barrier, and in an idle
// second; and the memory that it takes.
func BenchmarkLinks(b *testing.B) {
	for _, links := range []int{85, 170, 400} {
		b.Run(fmt.Sprint(links), func(b *testing.B) {
			var before, after runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&before)
			w := manyLinks(b, 2, 2, links)
			w.opened()
			n := w.nodes[0]
			for i := range links { // each link has had something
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
				timed(&versions, func() { n.s.apply(v) })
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
