package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// memCluster runs real nodes on drives and a network in memory, so that they can be killed at any moment.
type memCluster struct {
	t     *testing.T
	net   *memNet
	began time.Time
	nodes []*memMachine

	badScan sync.Once // see checkScan
}

// memMachine is a machine of a memCluster. It outlives the processes of its node.
type memMachine struct {
	*Node      // nil while the node is down
	id         placement.NodeID
	opt        Options
	dir        *vfs.Memory
	disk       *vfs.Memory
	maps       *pebblefs.MemFS
	more       []memDisk // drives of the further bricks
	rng        *rand.Rand
	tell       atomic.Pointer[func(kind vfs.Kind, bytes int)] // see spy
	unreadable atomic.Bool
	encrypted  atomic.Bool  // the drives of the further bricks are encrypted
	ahead      atomic.Int64 // error of the wall clock, in nanoseconds
	dirStall   stall        // see stallLog
	mu         sync.Mutex
}

type memDisk struct {
	disk *vfs.Memory
	maps *pebblefs.MemFS
}

func newMemDisk() memDisk { return memDisk{vfs.NewMemory(1 << 30), pebblefs.NewCrashableMem()} }

// image takes a snapshot of the machine's first drive, and returns a function that reverts the drive to it. The node must be down by then.
func (s *memMachine) image() (revert func()) {
	disk, maps := s.disk.Crash(1), s.maps.CrashClone(pebblefs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
	return func() { s.disk, s.maps = disk, maps }
}

func newMemCluster(t *testing.T, n int, scale float64) *memCluster {
	t.Helper()
	return newMemClusterWith(t, n, scale, func(int, *Options) {})
}

// newMemClusterWith lets the caller change the options of node i+1.
func newMemClusterWith(t *testing.T, n int, scale float64, edit func(i int, o *Options)) *memCluster {
	t.Helper()
	c := &memCluster{t: t, net: newMemNet(), began: time.Now().Add(-time.Hour)}
	for range n {
		c.addMachine(scale, edit)
	}
	c.start(0)
	for i := 1; i < n; i++ {
		c.join(i)
	}
	t.Cleanup(func() {
		for i := range c.nodes {
			if c.nodes[i].Node != nil {
				c.nodes[i].Close(context.Background())
			}
		}
	})
	c.settled()
	return c
}

// addMachine adds a machine whose node has never run.
func (c *memCluster) addMachine(scale float64, edit func(i int, o *Options)) {
	i := len(c.nodes)
	m := &memMachine{id: placement.NodeID(i + 1), dir: vfs.NewMemory(1 << 30), disk: vfs.NewMemory(1 << 30),
		maps: pebblefs.NewCrashableMem(), rng: rand.New(rand.NewPCG(uint64(i), 41)), opt: Options{
			Name: fmt.Sprintf("n%d", i+1), CacheBytes: 1 << 20, MemoryBytes: 64 << 20, Times: times.Default().Scale(scale),
			Bricks: []BrickOptions{{Path: "/brick", Journal: 16 << 20, Capacity: 256 << 20}},
			brick:  func(o *brick.Options) { o.SegmentBytes, o.DestageAge = 1<<20, 20*time.Millisecond },
		}}
	m.dir.OnOp(m.dirStall.wait)
	edit(i, &m.opt)
	tune := m.opt.brick
	m.opt.brick = func(o *brick.Options) {
		if o.OnScan = c.checkScan; tune != nil {
			tune(o)
		}
	}
	for range m.opt.Bricks[1:] {
		m.more = append(m.more, newMemDisk())
	}
	c.nodes = append(c.nodes, m)
}

// join lets a new machine join the cluster of the first node, and starts it.
func (c *memCluster) join(i int) {
	c.t.Helper()
	o, joined := &c.nodes[i].opt, make(chan error, 1)
	r := JoinRequest{Name: o.Name, Site: o.Site, Witness: o.Witness, Addresses: []string{o.Name + ":1"}, Portals: o.Portals,
		Release: change.Release, Times: o.timesPermille()}
	var answer JoinAnswer
	c.nodes[0].AddMember(r, func(a JoinAnswer, err error) { answer = a; joined <- err })
	c.must(<-joined)
	c.must(SaveMembership(Env{FS: c.nodes[i].dir}, nil, answer))
	c.start(i)
}

func (c *memCluster) env(s *memMachine) Env {
	bricks := []BrickEnv{{FS: spyFS{s.disk, &s.tell, &s.unreadable}, MapFS: s.maps, Path: s.opt.Bricks[0].Path}}
	for i, d := range s.more {
		bricks = append(bricks, BrickEnv{FS: d.disk, MapFS: d.maps, Path: s.opt.Bricks[i+1].Path,
			Encrypted: func() (bool, error) { return s.encrypted.Load(), nil }})
	}
	return Env{FS: s.dir, Clock: virtualClock{c.began}, Bricks: bricks,
		Wall: func() time.Time { return time.Now().Add(time.Duration(s.ahead.Load())) },
		Rand: func(b []byte) {
			s.mu.Lock()
			defer s.mu.Unlock()
			for i := range b {
				b[i] = byte(s.rng.Uint32())
			}
		},
		Transport: func(self placement.NodeID, h Handler) (Transport, error) {
			return c.net.port(self, virtualClock{c.began}, h.(*Node).pool, h), nil
		}}
}

// open starts a process and does not wait for it to serve.
func (c *memCluster) open(i int) {
	c.t.Helper()
	s := c.nodes[i]
	n, err := OpenWith(s.opt, c.env(s))
	if err != nil {
		c.t.Fatalf("node %d: %v", i+1, err)
	}
	s.Node = n
}

// start starts a process and waits until it has a lease.
func (c *memCluster) start(i int) {
	c.t.Helper()
	c.open(i)
	c.leased(i)
}

func (c *memCluster) leased(i int) {
	c.t.Helper()
	awaitLease(c.t, c.nodes[i].Node)
}

// awaitLease waits until a node holds a lease.
func awaitLease(t testing.TB, n *Node) {
	t.Helper()
	told := make(chan struct{}, 1)
	n.OnLease(func(bool) {
		select {
		case told <- struct{}{}:
		default: // nobody waits after this function has returned
		}
	})
	limit := time.After(30 * time.Second)
	for !n.Leased() {
		select {
		case <-told:
		case <-limit:
			t.Fatalf("node %s gets no lease: started %t, failed %v, %+v", n.opt.Name, n.Started(), n.Failed(), n.RaftStatus())
		}
	}
}

// kill ends a process as a power failure would. Only durable data remains, and no further message is sent.
func (c *memCluster) kill(i int) {
	s := c.nodes[i]
	dead := errors.New("the process is dead")
	s.disk.Stop(dead)
	for _, d := range s.more {
		d.disk.Stop(dead)
	}
	s.dir.Stop(dead)
	s.net.Close()
	n := s.Node
	s.Node = nil
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	n.Close(ctx) // frees memory; the drives are already detached
	seed := s.rng.Uint64()
	s.disk, s.dir = s.disk.Crash(seed), s.dir.Crash(seed)
	s.maps = s.maps.CrashClone(pebblefs.CrashCloneCfg{UnsyncedDataPercent: s.rng.IntN(101), RNG: s.rng})
	for i, d := range s.more {
		s.more[i] = memDisk{d.disk.Crash(seed), d.maps.CrashClone(pebblefs.CrashCloneCfg{UnsyncedDataPercent: s.rng.IntN(101), RNG: s.rng})}
	}
}

// settled waits until all nodes know the final set of voters. Before that, losing the first voter may stop
// the cluster.
func (c *memCluster) settled() {
	c.t.Helper()
	want := []int{0, 1, 1, 3, 3, 5}[min(5, len(c.nodes))]
	for _, s := range c.nodes {
		eventually(c.t, s.Node, func(s *meta.State) bool {
			conf := s.Conf()
			return len(conf.Voters) == want && !conf.Joint()
		})
	}
}

func (c *memCluster) volume(i int, name string) *volume.Volume {
	c.t.Helper()
	n := c.nodes[i].Node
	eventually(c.t, n, func(s *meta.State) bool { return s.Disk(name) != nil })
	v, err := n.Volume(n.State().Disk(name).ID)
	if err != nil {
		c.t.Fatal(err)
	}
	return v
}

// whole waits until every copy is in sync and complete, as node i sees it.
func (c *memCluster) whole(i int) {
	c.t.Helper()
	told := make(chan struct{}, 1)
	c.nodes[i].Watch(func(*meta.State) {
		select {
		case told <- struct{}{}:
		default:
		}
	})
	limit := time.After(30 * time.Second)
	for !whole(c.nodes[i].State()) {
		select {
		case <-told:
		case <-limit:
			for _, s := range c.nodes {
				if s.Node != nil {
					for _, l := range s.Links() {
						c.t.Logf("server %d: %+v", s.id, l)
					}
				}
			}
			c.t.Error("the copies never become complete")
			return
		}
	}
}

func whole(s *meta.State) bool {
	for _, id := range s.Links() {
		l := s.LinkInfo(id)
		if l.InSync != l.Slots || l.Filling != 0 {
			return false
		}
	}
	return true
}

// writePause separates the writes of a steadyWriter. Without it, virtual time would not advance.
const writePause = 100 * time.Microsecond

// steadyWriter writes to a separate range of blocks and tracks the values that each may hold.
type steadyWriter struct {
	first, n int
	allowed  [][]uint64
	tag      uint64
	longest  time.Duration
	busy     int
	refused  []error
}

func newSteadyWriter(first, n int) *steadyWriter {
	w := &steadyWriter{first: first, n: n, allowed: make([][]uint64, n)}
	for i := range w.allowed {
		w.allowed[i] = []uint64{0}
	}
	return w
}

// run writes until stop is closed.
func (w *steadyWriter) run(v *volume.Volume, r *rand.Rand, stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(writePause):
		}
		at, n := r.IntN(w.n), 1
		if r.IntN(4) == 0 {
			n = min(1+r.IntN(20), w.n-at)
		}
		w.tag++
		value := w.tag<<8 | uint64(w.first/w.n)
		for i := at; i < at+n; i++ {
			w.allowed[i] = append(slices.Clip(w.allowed[i]), value)
		}
		began := time.Now()
		err := <-volumetest.Write(v, uint64(w.first+at)*placement.BlockSize, volumetest.Sector(value, n*placement.BlockSize), false)
		w.longest = max(w.longest, time.Since(began))
		switch {
		case err == nil:
			for i := at; i < at+n; i++ {
				w.allowed[i] = []uint64{value}
			}
		case errors.Is(err, volume.ErrBusy):
			w.busy++
		default:
			w.refused = append(w.refused, err)
		}
	}
}

// check reads all blocks and compares them with the allowed values.
func (w *steadyWriter) check(v *volume.Volume) error {
	for i := range w.n {
		got := <-volumetest.Read(v, uint64(w.first+i)*placement.BlockSize, placement.BlockSize)
		if got.Err != nil {
			return fmt.Errorf("block %d: %w", w.first+i, got.Err)
		}
		value, ok := volumetest.SectorValue(got.Data)
		if !ok || !slices.Contains(w.allowed[i], value) {
			return fmt.Errorf("block %d holds %#x (torn: %t), want one of %#x", w.first+i, value, !ok, w.allowed[i])
		}
		w.allowed[i] = []uint64{value} // a value that has been read must stay
	}
	return nil
}

// load is a set of writers on one disk, at the first two nodes of a memCluster.
type load struct {
	c       *memCluster
	writers []*steadyWriter
}

func newLoad(c *memCluster) *load { return newLoadOn(c, c.nodes[0].State().NewLinks()) }

// newLoadOn is newLoad on a disk with the given number of links.
func newLoadOn(c *memCluster, links uint32) *load {
	c.t.Helper()
	const blocks = 512
	if err := c.nodes[0].Submit(c.t.Context(), &metapb.CreateDisk{Id: []byte{15: 1}, Name: "data", Size: 16 << 20, BlockSize: 4096, Links: links}); err != nil {
		c.t.Fatal(err)
	}
	l := &load{c: c}
	for i := range 4 {
		l.writers = append(l.writers, newSteadyWriter(i*blocks, blocks))
	}
	return l
}

// during runs the writers while it calls what.
func (l *load) during(what func()) {
	l.c.t.Helper()
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for i, w := range l.writers {
		v := l.c.volume(i%min(2, len(l.c.nodes)), "data")
		wg.Go(func() { w.run(v, rand.New(rand.NewPCG(uint64(i), w.tag)), stop) })
	}
	what()
	close(stop)
	wg.Wait()
}

// check verifies the data at every node that is up.
func (l *load) check(when string) {
	t := l.c.t
	t.Helper()
	for i := range l.c.nodes {
		if l.c.nodes[i].Node == nil {
			continue
		}
		for _, w := range l.writers {
			if err := w.check(l.c.volume(i, "data")); err != nil {
				t.Errorf("%s, at node %d: %v", when, i+1, err)
			}
		}
	}
	for i, w := range l.writers {
		t.Logf("%s: writer %d: %d writes, longest %v, %d busy, %d with unknown outcome", when, i+1, w.tag, w.longest, w.busy, len(w.refused))
		if len(w.refused)+w.busy > 0 {
			t.Errorf("%s: writer %d noticed: %v", when, i+1, w.refused)
			w.refused, w.busy = nil, 0
		}
		w.longest = 0
	}
}

// without waits until node i is in sync in no link.
func (c *memCluster) without(i int) {
	c.t.Helper()
	id := c.nodes[i].id
	eventually(c.t, c.nodes[0].Node, func(s *meta.State) bool {
		for _, l := range s.LinksOf(id) {
			if m, _ := s.MemberOf(l, id); s.Link(l).InSync.Has(m) {
				return false
			}
		}
		return true
	})
}

// TestKillAndRestart kills a node under load and restarts it. It then kills its neighbour, so that the data
// it has copied is needed. No acknowledged write may be lost, and the writers may notice only a pause.
func TestKillAndRestart(t *testing.T) {
	testenv.Long(t)
	virtual(t, killAndRestart)
}

func killAndRestart(t *testing.T) {
	c := newMemCluster(t, 4, 1)
	l := newLoad(c)
	l.during(func() { l.some(); c.kill(3); c.without(3) })
	l.check("one node is dead")
	l.during(func() { l.some(); c.start(3); c.whole(0) })
	l.check("the node is back")
	l.during(func() { l.some(); c.kill(2); c.without(2) })
	l.check("its neighbour is dead")
	c.start(2)
	c.whole(0)
	l.check("all copies are complete again")
}

// TestBackAtOnce checks that a node that restarts immediately is not excluded: the union of the journals
// applies (R10), and nothing is copied.
func TestBackAtOnce(t *testing.T) {
	testenv.CI(t)
	virtual(t, backAtOnce)
}

func backAtOnce(t *testing.T) {
	c := newMemCluster(t, 4, 1)
	l := newLoad(c)
	for range 3 {
		l.during(func() { l.some(); c.kill(3); c.start(3); l.some() })
		for _, w := range l.writers {
			if w.longest > c.nodes[0].opt.Times.Lease {
				t.Errorf("a write took %v, as if the node had stayed away", w.longest)
			}
		}
		l.check("the node is back")
	}
	for _, s := range c.nodes[3].Links() {
		if s.Missing+s.Copied > 0 {
			t.Errorf("%d blocks copied, %d missing: %+v", s.Copied, s.Missing, s)
		}
	}
}

// TestCleanStopIsShort checks that an orderly stop delays the other nodes only for as long as a command takes
// to commit.
func TestCleanStopIsShort(t *testing.T) { virtual(t, cleanStopIsShort) }

func cleanStopIsShort(t *testing.T) {
	c := newMemCluster(t, 4, 1)
	if _, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 64 << 20, BlockSize: 512}); err != nil {
		t.Fatal(err)
	}
	v := c.volume(0, "data")
	stop, longest := make(chan struct{}), make(chan time.Duration, 1)
	go func() {
		var most time.Duration
		for k := uint64(0); ; k++ {
			select {
			case <-stop:
				longest <- most
				return
			case <-time.After(writePause):
			}
			began := time.Now()
			if err := <-volumetest.Write(v, k%512*placement.ChunkSize, volumetest.Pattern(k, 4096), false); err != nil {
				t.Error(err)
			}
			most = max(most, time.Since(began))
		}
	}()
	began := time.Now()
	if err := c.nodes[3].Close(t.Context()); err != nil {
		t.Error(err)
	}
	took := time.Since(began)
	for i := range uint64(64) { // every link is used
		if err := <-volumetest.Write(v, i*placement.ChunkSize+4096, volumetest.Pattern(i, 4096), false); err != nil {
			t.Error(err)
		}
	}
	close(stop)
	if most := <-longest; most > c.nodes[0].opt.Times.Lease/4 {
		t.Errorf("a write took %v, as if the node had not announced its stop", most)
	} else {
		t.Logf("the longest write took %v, the stop %v", most, took)
	}
}

// TestPowerLossEverywhere checks that acknowledged writes survive a power failure of all nodes.
func TestPowerLossEverywhere(t *testing.T) {
	testenv.CI(t)
	virtual(t, powerLossEverywhere)
}

func powerLossEverywhere(t *testing.T) {
	c := newMemCluster(t, 4, 1)
	l := newLoad(c)
	for range 2 {
		l.during(l.some)
		for i := range c.nodes {
			c.kill(i)
		}
		for i := range c.nodes {
			c.open(i)
		}
		for i := range c.nodes {
			c.leased(i)
		}
		l.check("the power is back")
	}
}

// some waits until some writes were acknowledged.
func (l *load) some() {
	v := l.c.volume(0, "data")
	for i := range uint64(100) {
		if err := <-volumetest.Write(v, (4*512+i)*placement.BlockSize, volumetest.Pattern(i, placement.BlockSize), false); err != nil {
			l.c.t.Error(err)
		}
	}
}

func (c *memCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}
