package consensus

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// TestSameSeedSameStory checks that the seed determines all messages, their order and their bytes.
func TestSameSeedSameStory(t *testing.T) {
	testenv.NoRace(t)
	story := func(seed uint64) (sum [32]byte, messages int) {
		w := newWorld(t, seed)
		h := sha256.New()
		w.seen = func(from, to placement.NodeID, body []byte) {
			messages++
			fmt.Fprintf(h, "%v %d %d %x\n", w.now, from, to, body)
		}
		w.bootstrap()
		for id := placement.NodeID(2); id <= 4; id++ {
			w.join(id, 0)
		}
		w.voters(3)
		w.must(1, diskOf("a", 1, "mirror"))
		w.rejoin()
		w.trouble(4, 15*time.Second)
		w.leased()
		return [32]byte(h.Sum(nil)), messages
	}
	a, n := story(77)
	b, m := story(77)
	if a != b || n != m {
		t.Errorf("two runs with one seed: %x of %d messages, %x of %d", a[:4], n, b[:4], m)
	}
	if c, _ := story(78); c == a {
		t.Error("another seed gives the same messages: the test shows nothing")
	}
	if n < 1000 {
		t.Errorf("only %d messages", n)
	}
}

// wires connects groups that run on real goroutines. One goroutine for each receiver delivers its messages in
// order.
type wires struct {
	mu    sync.Mutex
	boxes map[placement.NodeID]chan func()
}

type port struct {
	w    *wires
	self placement.NodeID
	of   func(placement.NodeID) *Group
}

func (p port) Send(to placement.NodeID, body []byte) bool {
	p.w.mu.Lock()
	box := p.w.boxes[to]
	p.w.mu.Unlock()
	if box == nil {
		return false
	}
	select {
	case box <- func() {
		if g := p.of(to); g != nil {
			g.Receive(p.self, body)
		}
	}:
		return true
	default:
		return false
	}
}

// realGroups runs three groups with goroutines and committers.
type realGroups struct {
	t      *testing.T
	ctx    context.Context
	wires  *wires
	ports  sync.WaitGroup
	mu     sync.Mutex
	groups map[placement.NodeID]*Group
	leased chan placement.NodeID
	clock  bubbleClock
	lapses atomic.Int32 // how often a lease has ended before OnLease has reported the next
}

func (r *realGroups) of(id placement.NodeID) *Group {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.groups[id]
}

func (r *realGroups) open(id placement.NodeID) *Group {
	box := make(chan func(), 1000)
	r.wires.mu.Lock()
	r.wires.boxes[id] = box
	r.wires.mu.Unlock()
	r.ports.Go(func() {
		for f := range box {
			f()
		}
	})
	var end time.Duration // of the lease, as OnLease knows it
	g, err := Open(Config{FS: vfs.NewMemory(64 << 20), Dir: "meta", Self: id, Clock: r.clock, Times: times.Default(), Transport: port{r.wires, id, r.of},
		Rand: rand.New(rand.NewPCG(uint64(id), 1)), Wall: time.Now, Background: func(f func()) { go f() },
		OnLease: func(until time.Duration, index uint64) {
			if g := r.of(id); g != nil && g.State().Index() < index {
				r.t.Errorf("node %d has a lease for entry %d, but its watchers are at %d (M15)", id, index, g.State().Index())
			}
			if until == 0 || end > 0 && end <= r.clock.Now() {
				r.lapses.Add(1)
			}
			end = until
			select {
			case r.leased <- id:
			default:
			}
		}})
	if err != nil {
		r.t.Fatal(err)
	}
	r.mu.Lock()
	r.groups[id] = g
	r.mu.Unlock()
	return g
}

// ready waits until a group knows the test's disk, and then makes it request leases.
func (r *realGroups) ready(id placement.NodeID) *Group {
	g := r.of(id)
	ready := make(chan struct{})
	var once sync.Once
	look := func(s *meta.State) {
		if s.Disk("a") != nil {
			once.Do(func() { close(ready) })
		}
	}
	g.Watch(look)
	look(g.State())
	select {
	case <-ready:
	case <-r.ctx.Done():
		r.t.Fatalf("node %d has no state", id)
	}
	s, err := g.Propose(r.ctx, start(int(id)))
	if err != nil {
		r.t.Fatal(err)
	}
	g.Serve(s.Node(id).Incarnation)
	return g
}

// hammer proposes and reads, n times each.
func (r *realGroups) hammer(g *Group, n int) {
	d := g.State().Disk("a").ID
	for range n {
		if _, err := g.Propose(r.ctx, meta.Command(&metapb.BumpVVer{Disk: d[:]})); err != nil {
			r.t.Error(err)
			return
		}
		if _, err := g.ReadIndex(r.ctx); err != nil {
			r.t.Error(err)
			return
		}
	}
}

func (r *realGroups) close() {
	for id := placement.NodeID(1); id <= 3; id++ {
		if err := r.of(id).Close(); err != nil {
			r.t.Error(err)
		}
	}
	r.wires.mu.Lock()
	for id, box := range r.wires.boxes {
		close(box)
		delete(r.wires.boxes, id)
	}
	r.wires.mu.Unlock()
	r.ports.Wait()
}

// bubbleClock is the time of the test's bubble (see testing/synctest).
type bubbleClock struct{ began time.Time }

func (c bubbleClock) Now() time.Duration { return time.Since(c.began) }

func (bubbleClock) AfterFunc(d time.Duration, f func()) times.Timer {
	return time.AfterFunc(max(d, 1), f)
}

// TestGroupsForReal checks three groups with real goroutines and many concurrent callers, so that the race
// detector sees what a single thread cannot. Only time is virtual, because a stalled machine would cost the
// groups their majority.
func TestGroupsForReal(t *testing.T) { synctest.Test(t, groupsForReal) }

// TestLargeStateIsEncodedAside checks that the leader does not encode a large state while raft waits, and that
// followers still receive it.
func TestLargeStateIsEncodedAside(t *testing.T) {
	defer func(was int) { largeState = was }(largeState)
	largeState = 0
	synctest.Test(t, groupsForReal)
	synctest.Test(t, func(t *testing.T) {
		g, err := single(vfs.NewMemory(64<<20), still{})
		if err != nil {
			t.Fatal(err)
		}
		defer g.Close()
		if err := g.Bootstrap(&metapb.Init{ClusterId: []byte{15: 1}, NodeName: "n1", Release: change.Release}); err != nil {
			t.Fatal(err)
		}
		for _, wantReady := range []bool{false, true, false} {
			g.mu.Lock()
			snapshot, err := g.storage.Snapshot()
			g.mu.Unlock()
			if _, bad := meta.Unmarshal(snapshot.GetData()); (err == nil) != wantReady || wantReady && bad != nil {
				t.Fatalf("the snapshot should be ready: %v; got %v, %v", wantReady, err, bad)
			}
			synctest.Wait()
		}
	})
}

// newRealGroups opens a cluster of three groups with the disk "a". The groups request no leases yet.
func newRealGroups(t *testing.T) *realGroups {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	t.Cleanup(cancel)
	r := &realGroups{t: t, ctx: ctx, wires: &wires{boxes: map[placement.NodeID]chan func(){}}, groups: map[placement.NodeID]*Group{},
		leased: make(chan placement.NodeID, 100), clock: bubbleClock{time.Now().Add(-time.Hour)}}
	g := r.open(1)
	id := meta.ID{1}
	if err := g.Bootstrap(&metapb.Init{ClusterId: id[:], NodeName: "n1", Release: change.Release}); err != nil {
		t.Fatal(err)
	}
	for n := placement.NodeID(2); n <= 3; n++ {
		if _, err := g.Propose(ctx, join(fmt.Sprintf("n%d", n), nil)); err != nil {
			t.Fatal(err)
		}
		r.open(n)
	}
	if _, err := g.Propose(ctx, disk("a", 1)); err != nil {
		t.Fatal(err)
	}
	return r
}

func groupsForReal(t *testing.T) {
	r := newRealGroups(t)
	ctx, g := r.ctx, r.of(1)
	var callers sync.WaitGroup
	for n := placement.NodeID(1); n <= 3; n++ {
		member := r.ready(n)
		for range 4 {
			callers.Go(func() { r.hammer(member, 25) })
		}
	}
	callers.Wait()
	for seen := map[placement.NodeID]bool{}; len(seen) < 3; {
		select {
		case n := <-r.leased:
			seen[n] = true
		case <-ctx.Done():
			t.Fatalf("leases of %v only", seen)
		}
	}
	s, err := r.of(2).ReadIndex(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if got := s.Disk("a").Resets; got != 3*4*25 {
		t.Errorf("%d commands took effect", got)
	}
	r.of(g.Status().Leader).GiveUp()
	if _, err := r.of(2).ReadIndex(ctx); err != nil {
		t.Errorf("after the leadership was handed over: %v", err)
	}
	r.close()
}
