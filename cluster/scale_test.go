package cluster

import (
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/brick/hollow"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/volume/volumetest"
	"petal/placement"
	"petal/tools/testenv"
)

var (
	// urgent matches the functions that hosts of all disks, or the node's lease, wait for.
	urgent = regexp.MustCompile(`^petal/(cluster\.\(\*memPort\)\.run|cluster/loop\.|journal\.|cluster/consensus\.|cluster\.\(\*Node\)\.apply)`)
	// tolerated matches the one scan that still runs in the reader of a connection (docs/internals/protocol.md, Rejoining).
	tolerated = regexp.MustCompile(`\.ownBlocks$`)
)

// checkScan fails the test if a brick's map is being scanned on behalf of an urgent function. A scan takes no time in a test,
// but minutes on a full drive.
func (c *memCluster) checkScan() {
	var pcs [100]uintptr
	var callers []string
	for frames, more := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs[:])]), true; more; {
		var f runtime.Frame
		f, more = frames.Next()
		callers = append(callers, f.Function)
	}
	if slices.ContainsFunc(callers, urgent.MatchString) && !slices.ContainsFunc(callers, tolerated.MatchString) {
		c.badScan.Do(func() {
			c.t.Errorf("the map is scanned while hosts or the lease wait:\n%s", strings.Join(callers, "\n"))
		})
	}
}

// hollowCluster has a disk "big" with many chunks of zeros. The disk "data" of its load is real, and is verified.
type hollowCluster struct {
	*memCluster
	load *load
}

func newHollowCluster(t *testing.T, nodes, bricks int, links uint32) *hollowCluster {
	return newHollowClusterWith(t, "mirror", nodes, bricks, links)
}

// A hollowCluster seals at the interval hollowColdAfter, and keeps its trash for hollowTrash.
const hollowColdAfter, hollowTrash = 30 * time.Second, time.Hour

// hollowJournal is the size of the journals in tests that count work.
const hollowJournal = 4 << 20

// hollowBricks gives a node n bricks of 16 TB.
func hollowBricks(o *Options, n int, journal int64) {
	o.Bricks = nil
	for i := range n {
		o.Bricks = append(o.Bricks, BrickOptions{Path: fmt.Sprint("/brick", i), Journal: journal})
	}
	o.brick = func(o *brick.Options) {
		if o.FS, o.SegmentBytes = hollow.FS(o.FS, 16e12), journal/8; journal == hollowJournal {
			o.MapBaseBytes = 128 << 10 // otherwise every second flush would rewrite the whole map
		}
	}
}

func newHollowClusterWith(t *testing.T, scheme string, nodes, bricks int, links uint32) *hollowCluster {
	journal := int64(hollowJournal)
	if testenv.Soaking() { // figures need the smallest journal that users can configure
		journal = 256 << 20
	}
	c := &hollowCluster{memCluster: newMemClusterWith(t, nodes, 1, func(_ int, o *Options) {
		hollowBricks(o, bricks, journal)
		o.ColdAfter, o.InitialTrash = hollowColdAfter, new(hollowTrash)
	})}
	c.load = newLoadOn(c.memCluster, links)
	c.must(c.nodes[0].Submit(t.Context(), &metapb.CreateDisk{Id: []byte{15: 2}, Name: "big", Size: 1 << 50, BlockSize: 4096, Links: links, Scheme: scheme}))
	c.whole(0)
	return c
}

// inflate stops all nodes, gives the current epoch of the disk "big" n chunks at the given distance, and starts the nodes again.
func (c *hollowCluster) inflate(n, stride int) { c.inflateDisks(0, n, stride, "big") }

// inflateDisks is like hollowCluster.inflate for any disks, and begins at the chunk "first".
func (c *memCluster) inflateDisks(first, n, stride int, names ...string) {
	s, on := c.nodes[0].State(), map[placement.Brick][]placement.Key{}
	for _, name := range names {
		d := s.Disk(name)
		g := s.GMap(s.Family(d.Family).GMap)
		var bricks [][]placement.Brick
		for _, id := range s.LinksIn(g.ID) {
			bricks = append(bricks, s.LinkBricks(id))
		}
		for i := range n {
			k := placement.Key{Family: d.Family, Node: d.Epoch, Chunk: placement.Chunk(first + i*stride)}
			for _, b := range bricks[g.Position(placement.BucketOf(k.Family, k.Chunk))] {
				on[b] = append(on[b], k)
			}
		}
	}
	for i := range c.nodes {
		c.kill(i)
	}
	for i, m := range c.nodes {
		for number, b := range c.env(m).Bricks {
			c.must(hollow.Inflate(b.FS, b.MapFS, b.Path, slices.Values(on[placement.Brick{Server: m.id, Number: uint32(number)}])))
		}
		c.open(i)
	}
	for i := range c.nodes {
		c.leased(i)
	}
	c.whole(0)
}

// steps returns the number of steps that scans of all maps take while f runs. Each node may restart once in that time.
func (c *memCluster) steps(f func()) (n float64) {
	counted := map[*brick.Brick]bool{}
	open := func() (all []*brick.Brick) {
		for _, m := range c.nodes {
			if m.Node != nil {
				all = append(all, m.openBricks()...)
			}
		}
		return all
	}
	first := open()
	for _, b := range first {
		n -= float64(b.Stats().MapSteps)
	}
	f()
	for _, b := range append(first, open()...) {
		if !counted[b] {
			n, counted[b] = n+float64(b.Stats().MapSteps), true
		}
	}
	return n
}

// openBricks returns the bricks of a running node that could be opened.
func (m *memMachine) openBricks() (all []*brick.Brick) {
	for _, b := range m.storage.Load().bricks {
		if b.Brick != nil {
			all = append(all, b.Brick)
		}
	}
	return all
}

func (c *hollowCluster) snapshot(name string) {
	_, err := c.nodes[0].Snapshots().Take(c.t.Context(), []CutDisk{{Disk: "big", Snapshot: name}}, nil)
	c.must(err)
}

// TestListingOnManyBricks checks the cost of listing a disk that lies on 12 bricks of each node.
func TestListingOnManyBricks(t *testing.T) {
	testenv.Long(t)
	virtual(t, func(t *testing.T) {
		const chunks = 50_000
		c := newHollowCluster(t, 3, 12, 128)
		c.inflate(chunks, 1)
		v, listed := c.volume(0, "big"), 0
		steps := c.steps(func() {
			for at := placement.Chunk(0); uint64(at)*placement.ChunkSize < v.Size(); {
				found, next, err := v.Changed(0, at)
				c.must(err)
				for _, x := range found {
					if listed++; int(x.Chunk) != listed-1 || x.Mask != placement.Full {
						t.Fatalf("entry %d of the list is %+v", listed, x)
					}
				}
				at = next
			}
		})
		if t.Logf("%.2f steps for each chunk", steps/chunks); listed != chunks || steps > 2*chunks {
			t.Errorf("%d chunks were listed in %v steps", listed, steps)
		}
	})
}

// TestDeletedSnapshotIsSweptOnce deletes the only snapshot of a disk that has been written since. After the first sweep, the
// merge must examine only the chunks that hosts write, and still free what they cover.
func TestDeletedSnapshotIsSweptOnce(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		const chunks, old = 20_000, 8
		c := newHollowCluster(t, 3, 1, 8)
		write := func(tag uint64) {
			for i := range uint64(old) {
				c.must(<-volumetest.Write(c.volume(0, "big"), (chunks+i)*placement.ChunkSize, volumetest.Pattern(tag, placement.ChunkSize), false))
			}
		}
		write(1)
		c.snapshot("one")
		c.inflate(chunks, 1)
		inSnapshot := func() (bytes int64) {
			for _, m := range c.nodes {
				bytes += m.storage.Load().bricks[0].Usage(m.State().Disk("big").Family, 1)
			}
			return bytes
		}
		first := c.steps(func() {
			c.must(c.nodes[0].Snapshots().Delete(t.Context(), "big", "one"))
			<-time.After(time.Minute)
		})
		before := inSnapshot()
		later := c.steps(func() {
			write(2)
			c.load.during(c.load.some)
			<-time.After(2 * time.Minute)
		})
		if t.Logf("%v steps in the first minute, %v in the next two", first, later); first < chunks || later > chunks/20 {
			t.Errorf("the first sweep took %v steps, and the later ones %v", first, later)
		}
		if before != 2*old*placement.ChunkSize || inSnapshot() != 0 {
			t.Errorf("the snapshot took %d bytes, and takes %d now that all of it is overwritten", before, inSnapshot())
		}
		c.load.check("after the merge")
	})
}

// TestPassesFollowChanges checks that small changes of a large parity disk cause no walk of its map, but are sealed in the
// end. The hollow chunks have no neighbours, so they stay mirrored.
func TestPassesFollowChanges(t *testing.T) {
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		const chunks, links, stripe = 4200, 4, 2 * placement.ChunkSize // chunks in each link
		c := newHollowClusterWith(t, "parity:2+1", 3, 1, links)
		c.inflate(links*chunks, 16)
		c.snapshot("first")
		<-time.After(2 * hollowColdAfter)
		write := func(number uint64, length int) {
			c.must(<-volumetest.Write(c.volume(0, "big"), chunks*16*links*placement.ChunkSize+number*stripe, volumetest.Pattern(number, length), false))
		}
		wantSealed := func(when string, stripes int64) {
			t.Helper()
			f, bytes := c.nodes[0].State().Disk("big").Family, int64(0)
			for _, m := range c.nodes {
				bytes += m.storage.Load().bricks[0].Usage(f.DataShards(), 0)
			}
			if bytes != stripes*stripe {
				t.Fatalf("%s, %d bytes are sealed, want %d stripes", when, bytes, stripes)
			}
		}
		steps := c.steps(func() {
			for _, name := range []string{"second", "third"} {
				write(0, stripe)
				c.snapshot(name)
				<-time.After(hollowColdAfter / 3)
			}
			c.must(c.nodes[0].Snapshots().Delete(t.Context(), "big", "second"))
			<-time.After(hollowColdAfter)
		})
		if t.Logf("two snapshots and a merge took %v steps", steps); steps > chunks/10 {
			t.Error("the map was walked")
		}
		<-time.After(6 * hollowColdAfter)
		wantSealed("after the longest wait", 1)

		write(1, stripe)
		for range chunks / 32 {
			write(2, placement.BlockSize)
		}
		<-time.After(2 * hollowColdAfter)
		wantSealed("after many writes", 2)

		write(3, stripe)
		c.must(c.nodes[0].Submit(t.Context(), &metapb.Freeze{Family: uint32(c.nodes[0].State().Disk("big").Family)}))
		<-time.After(hollowColdAfter)
		wantSealed("on request", 3)
	})
}

// drain drains a node that has a copy of the bucket with the first chunk of "big", and returns that node.
func (c *hollowCluster) drain() placement.NodeID {
	s := c.nodes[0].State()
	f := s.Family(s.Disk("big").Family)
	node := s.LinkNodes(s.GMap(f.GMap).LinkOf(placement.BucketOf(f.ID, 0)))[1]
	c.must(c.nodes[0].Submit(c.t.Context(), &metapb.Drain{Name: s.NameOf(node)}))
	return node
}

// TestDrainOfLargeLink drains a node beside hosts' writes, while one bucket has more than a page of chunks.
func TestDrainOfLargeLink(t *testing.T) {
	testenv.Long(t)
	virtual(t, func(t *testing.T) {
		chunks := testenv.Scale(9000, 30_000)
		c := newHollowCluster(t, 3, 1, 4)
		c.inflate(chunks, placement.Buckets)
		family, leaves := c.nodes[0].State().Disk("big").Family, c.drain()
		c.load.during(func() { <-time.After(time.Second) })
		eventually(t, c.nodes[0].Node, func(s *meta.State) bool { return len(s.PartsOf(leaves)) == 0 })
		<-time.After(time.Minute)
		for _, m := range c.nodes {
			want := int64(chunks * placement.ChunkSize)
			if m.id == leaves {
				want = 0
			}
			if got := m.storage.Load().bricks[0].Usage(family, 0); got != want {
				t.Errorf("node %d holds %d bytes, want %d", m.id, got, want)
			}
		}
		c.load.check("after the drain")
	})
}

// TestLargeBucketFigures measures in real time how a bucket of the size that a 4 TB link has gets a new member beside hosts' writes.
func TestLargeBucketFigures(t *testing.T) {
	if testenv.Timed(t); !testenv.Soaking() {
		t.Skip(testenv.Elsewhere + "make soak")
	}
	c := newHollowCluster(t, 3, 1, 4)
	c.inflate(1_900_000, placement.Buckets)
	copied := func() (bytes uint64) {
		for _, m := range c.nodes {
			for _, l := range m.Links() {
				bytes = max(bytes, l.Copied*placement.BlockSize)
			}
		}
		return bytes
	}
	var over atomic.Bool // members leave when the nodes are closed
	defer over.Store(true)
	c.nodes[0].Watch(func(s *meta.State) {
		for _, id := range s.Links() {
			if l := s.LinkInfo(id); l.Slots&^l.InSync&^l.Blank != 0 && !over.Load() {
				t.Errorf("a member of link %v is out of sync", id)
			}
		}
	})
	phase := func(name string, ended func(time.Duration) bool) {
		began, writes, longest := time.Now(), uint64(0), time.Duration(0)
		for _, w := range c.load.writers {
			writes, w.longest = writes-w.tag, 0
		}
		c.load.during(func() {
			for tick := time.Tick(100 * time.Millisecond); !ended(time.Since(began)) && !t.Failed(); <-tick {
			}
		})
		for _, w := range c.load.writers {
			writes, longest = writes+w.tag, max(longest, w.longest)
		}
		t.Logf("%s: %.1f s, %.0f writes a second, the longest took %v", name, time.Since(began).Seconds(), float64(writes)/time.Since(began).Seconds(), longest)
	}
	for _, name := range []string{"after the start", "before the move"} {
		phase(name, func(took time.Duration) bool { return took > 10*time.Second })
	}
	leaves := c.drain()
	phase("until copying begins", func(time.Duration) bool { return copied() > 16<<20 }) // the disk "data" has less
	phase("until the member has joined", func(time.Duration) bool {
		s := c.nodes[0].State()
		return !slices.ContainsFunc(s.Links(), func(id placement.LinkID) bool { return s.Link(id).Blank != 0 })
	})
	phase("while it copies", func(took time.Duration) bool { return took > 20*time.Second })
	t.Logf("%d MiB are copied", copied()>>20)
	c.reach(func(s *meta.State) bool { return len(s.PartsOf(leaves)) == 0 }) // beside the hosts, that would take half an hour
	c.load.check("during the move")
}
