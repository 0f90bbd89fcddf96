package cluster

import (
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/placement"
)

// timedDrive makes the users of a drive wait, in virtual time, for as long as a vfs.Device says. Unlike on a real drive,
// vfs.WriteMany and vfs.ReadMany have only one request in flight, so they get a smaller share of a busy drive.
type timedDrive struct {
	*vfs.Device
	latency time.Duration // added to each request; the latencies of concurrent requests overlap
	off     *atomic.Bool

	mu          sync.Mutex
	first, last time.Time // the span of the requests to data files since the last reset
	bytes       int64     // of those requests
	seeks       int64     // Device.Seeks at the last reset
}

// wrap returns a file system on the drive. The prefix distinguishes its files from those of other file systems.
func (d *timedDrive) wrap(fsys vfs.FS, prefix string) vfs.FS {
	f := vfs.NewFault(fsys, nil, 0)
	f.OnOp = func(op vfs.Op) error {
		data := strings.HasPrefix(op.Name, "data/")
		waits := (data || strings.Contains(path.Base(op.Name), ".seg")) && (op.Kind == vfs.OpRead || op.Kind == vfs.OpWrite)
		waits = waits || op.Kind == vfs.OpRead && strings.HasPrefix(op.Name, "super") // probes wait for this read
		op.Name = prefix + op.Name
		// Other operations occupy the drive, but their callers do not wait. They may hold a mutex, and virtual time
		// stands still while a goroutine waits for a mutex.
		if done := d.submit(op, data && waits); waits && done.After(time.Now()) {
			<-time.After(time.Until(done))
		}
		return nil
	}
	return f
}

func (d *timedDrive) submit(op vfs.Op, data bool) time.Time {
	now := time.Now()
	if d.off.Load() {
		return now
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	done := d.Submit(now, op).Add(d.latency)
	if data {
		d.bytes += op.Len
		if d.last = done; d.first.IsZero() {
			d.first = now
		}
	}
	return done
}

// timedMapFS charges the files that a map writes to its drive. Reads are assumed to hit the page cache.
type timedMapFS struct {
	pebblefs.FS
	drive *timedDrive
}

func (m timedMapFS) Create(name string, c pebblefs.DiskWriteCategory) (pebblefs.File, error) {
	f, err := m.FS.Create(name, c)
	if err != nil {
		return nil, err
	}
	m.drive.submit(vfs.Op{Kind: vfs.OpCreate}, false)
	return &timedMapFile{File: f, drive: m.drive, dirty: vfs.Op{Kind: vfs.OpWrite, Name: name}}, nil
}

// timedMapFile is written through the page cache, so its data reaches the drive at a sync.
type timedMapFile struct {
	pebblefs.File
	drive *timedDrive
	dirty vfs.Op
}

func (f *timedMapFile) Write(p []byte) (int, error) {
	f.dirty.Len += int64(len(p))
	return f.File.Write(p)
}

func (f *timedMapFile) SyncData() error { return f.Sync() }

func (f *timedMapFile) Sync() error {
	if f.dirty.Len > 0 {
		f.drive.submit(f.dirty, false)
		f.drive.submit(vfs.Op{Kind: vfs.OpSync}, false)
		f.dirty.Off, f.dirty.Len = f.dirty.Off+f.dirty.Len, 0
	}
	return f.File.Sync()
}

// mixedCluster is a memCluster in which each node has a brick of class ssd and one of class hdd. Unlike in the
// simulator, the bricks have their goroutines, so they batch and destage as they do in production.
type mixedCluster struct {
	*memCluster
	journal journalDrive
	hdds    []*timedDrive
	off     atomic.Bool // the drives take no time
}

const (
	mixedNodes   = 4
	mixedSegment = 8 << 20
	mixedJournal = 16 * mixedSegment
	hddNumber    = 2 // of the brick on a node's hard disk
)

func newLargeDisk() memDisk { return memDisk{vfs.NewMemory(64 << 30), pebblefs.NewCrashableMem()} }

// journalDrive says where the journal of a hard disk is.
type journalDrive string

const (
	onHardDisk  journalDrive = "hard disk"
	onSharedSSD journalDrive = "shared SSD" // which also holds the node's brick of class ssd
	onOwnSSD    journalDrive = "own SSD"
)

// newSSD returns a drive that takes 100 µs for a request, and transfers 2 GB/s.
func newSSD(off *atomic.Bool) *timedDrive {
	return &timedDrive{Device: &vfs.Device{Rate: 2e9}, latency: 100 * time.Microsecond, off: off}
}

func newMixedCluster(t *testing.T, journal journalDrive) *mixedCluster {
	return newMixedClusterOf(t, mixedNodes, journal)
}

func newMixedClusterOf(t *testing.T, nodes int, journal journalDrive) *mixedCluster {
	journalOnSSD := journal != onHardDisk
	c := &mixedCluster{journal: journal, memCluster: newMemClusterWith(t, nodes, 1, func(_ int, o *Options) {
		o.CacheBytes, o.MemoryBytes = 64<<20, defaultMemoryBytes
	})}
	c.off.Store(true)
	for i, s := range c.nodes {
		ssd, hdd := newSSD(&c.off), &timedDrive{Device: vfs.NewHardDisk(), off: &c.off}
		c.hdds = append(c.hdds, hdd)
		c.kill(i)
		s.more = []memDisk{newLargeDisk(), newLargeDisk()}
		s.opt.Bricks = append(s.opt.Bricks, BrickOptions{Path: "/ssd", Class: "ssd", Journal: mixedJournal, Segment: mixedSegment},
			BrickOptions{Path: "/hdd", Class: "hdd", Journal: mixedJournal, Segment: mixedSegment})
		if journalOnSSD {
			s.opt.Bricks[hddNumber].JournalPath = "/journals"
		}
		holder := ssd
		if journal == onOwnSSD {
			holder = newSSD(&c.off)
		}
		journals, first := holder.wrap(vfs.NewMemory(1<<30), "journals/"), s.opt.brick
		s.opt.brick = func(o *brick.Options) {
			if d := map[string]*timedDrive{"/ssd": ssd, "/hdd": hdd}[o.Path]; d != nil {
				o.FS, o.MapFS = d.wrap(o.FS, ""), timedMapFS{o.MapFS, d}
				o.OpenPath = func(string) (vfs.FS, error) { return journals, nil }
			} else {
				first(o) // the brick that every memMachine has; no disk uses its class
			}
		}
		c.start(i)
	}
	eventually(t, c.nodes[0].Node, func(s *meta.State) bool { return len(layout.NodesWith(s.Nodes(), "hdd")) == nodes })
	for _, s := range c.nodes {
		if got := s.brickAt(hddNumber).JournalDir() != ""; got != journalOnSSD {
			t.Fatalf("node %d: the journal is on the SSD: %t", s.id, got)
		}
	}
	c.off.Store(false)
	t.Cleanup(func() { c.off.Store(true); <-time.After(10 * time.Second) }) // lets the requests end before the nodes close
	return c
}

// create creates a disk, and returns its volume at the first node.
func (c *mixedCluster) create(name, scheme string, size int, classes placement.Classes) *volume.Volume {
	c.t.Helper()
	spec := DiskSpec{Name: name, Size: uint64(size), BlockSize: placement.BlockSize, Scheme: scheme, Classes: &classes}
	if _, err := c.nodes[0].CreateDisk(c.t.Context(), spec); err != nil {
		c.t.Fatal(err)
	}
	c.rest()
	return c.volume(0, name)
}

// rest waits until the bricks have destaged and flushed everything, and then empties the caches.
func (c *mixedCluster) rest() {
	c.until("the end of the destaging", func() bool {
		return !slices.ContainsFunc(c.nodes, func(s *memMachine) bool {
			return s.Node != nil && slices.ContainsFunc(s.storage.Load().bricks, func(b openBrick) bool { return b.Stats().PendingChunks > 0 })
		})
	})
	<-time.After(5 * time.Second)
	for _, s := range c.nodes {
		if s.Node != nil {
			s.cache.Clear()
		}
	}
}

func (c *mixedCluster) until(what string, holds func() bool) {
	c.t.Helper()
	for began := time.Now(); !holds(); <-time.After(100 * time.Millisecond) {
		if time.Since(began) > 10*time.Minute {
			c.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// bandwidth calls work, which makes some hard disks transfer a number of useful bytes, and returns that as a percentage
// of their bandwidth. The time runs from the first request to a data file of these drives to the end of the last one.
func (c *mixedCluster) bandwidth(drives []*timedDrive, work func() (bytes int)) (percent float64, detail string) {
	for _, d := range drives {
		d.mu.Lock()
		d.first, d.last, d.bytes, d.seeks = time.Time{}, time.Time{}, 0, d.Seeks()
		d.mu.Unlock()
	}
	bytes := float64(work())
	var first, last time.Time
	var seeks int64
	var moved []int64
	for _, d := range drives {
		d.mu.Lock()
		if first.IsZero() || !d.first.IsZero() && d.first.Before(first) {
			first = d.first
		}
		if d.last.After(last) {
			last = d.last
		}
		seeks, moved = seeks+d.Seeks()-d.seeks, append(moved, d.bytes>>20)
		d.mu.Unlock()
	}
	all := last.Sub(first).Seconds() * float64(len(drives))
	transfer := bytes / float64(drives[0].Rate)
	return 100 * transfer / all, fmt.Sprintf("%.0f KiB per seek, seeking %.0f %% of the time, MiB of each drive %v",
		bytes/1024/float64(seeks), 100*float64(seeks)*drives[0].Seek.Seconds()/all, moved)
}

// hostLoad describes the commands of a host.
type hostLoad struct {
	write, random bool
	bytes, depth  int // of a command; number of commands in flight
	span          int // bytes at the start of the disk that the commands address
}

// run sends commands for as long as more, which is given their number so far, returns true. It returns their latencies, sorted.
func (l hostLoad) run(t *testing.T, v *volume.Volume, more func(n int) bool) (took []time.Duration) {
	data, rng := volumetest.Pattern(1, l.bytes), rand.New(rand.NewPCG(uint64(time.Now().UnixNano()), uint64(l.depth)))
	ended := make(chan time.Duration, l.depth)
	for n := 0; ; n++ {
		if n >= l.depth {
			took = append(took, <-ended)
		}
		if !more(n) {
			for len(took) < n {
				took = append(took, <-ended)
			}
			slices.Sort(took)
			return took
		}
		off, began := uint64(n*l.bytes%l.span), time.Now()
		if l.random {
			off = uint64(rng.IntN(l.span/l.bytes) * l.bytes)
		}
		end := func(err error) {
			if err != nil {
				t.Errorf("%+v: %v", l, err)
			}
			ended <- time.Since(began)
		}
		if l.write {
			done := volumetest.Write(v, off, data, false)
			go func() { end(<-done) }()
		} else {
			done := volumetest.Read(v, off, l.bytes)
			go func() { end((<-done).Err) }()
		}
	}
}

// once sends the commands that cover the span once.
func (l hostLoad) once(t *testing.T, v *volume.Volume) {
	l.run(t, v, func(n int) bool { return n*l.bytes < l.span })
}
