package cluster

import (
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// badRange is a range of bytes that cannot be read, in all files whose names have a prefix.
type badRange struct {
	prefix   string
	from, to int64
	more     *badRange
}

// fails reports whether an operation touches one of the ranges. x may be nil.
func (x *badRange) fails(op vfs.Op) bool {
	return x != nil && (strings.HasPrefix(op.Name, x.prefix) && op.Off < x.to && op.Off+op.Len > x.from || x.more.fails(op))
}

// flaky is a cluster with a filled disk, whose bricks fail reads on demand.
type flaky struct {
	*modelled
	bad []atomic.Pointer[badRange] // by node
}

const flakyBytes = 4 * placement.ChunkSize

func newFlaky(t *testing.T, nodes int, scheme string) *flaky {
	d := &flaky{bad: make([]atomic.Pointer[badRange], nodes)}
	d.modelled = modelledIn(newMemClusterWith(t, nodes, 1, func(i int, o *Options) {
		usual := o.brick
		o.brick = func(o *brick.Options) {
			usual(o)
			fault := vfs.NewFault(o.FS, nil, 1)
			fault.OnOp = func(op vfs.Op) error {
				if op.Kind == vfs.OpRead && d.bad[i].Load().fails(op) {
					return syscall.EIO
				}
				return nil
			}
			o.FS, o.PendingBytes, o.Cache = fault, 1, nil // the destager reads all data back from the journal
		}
	}), scheme, flakyBytes)
	d.propose(&metapb.Rebalance{Off: true})
	<-time.After(time.Second) // the data is destaged
	return d
}

// members returns the nodes that have the copies of the disk's data, beginning with the head.
func (d *flaky) members() (all []*memMachine) {
	l := d.nodes[0].State().LinkInfo(d.link())
	for m, id := range l.Members() {
		if all = append(all, d.nodes[id-1]); placement.Member(m) == l.Head {
			slices.Reverse(all)
		}
	}
	return all
}

// outage makes all reads of the data files fail on some nodes, calls begin, and lets the drives recover after a time.
func (d *flaky) outage(lasts time.Duration, nodes []*memMachine, begin func()) {
	for _, s := range nodes {
		d.bad[s.id-1].Store(&badRange{"data/", 0, math.MaxInt64, nil})
		defer d.bad[s.id-1].Store(nil)
	}
	begin()
	<-time.After(lasts)
}

// sector returns the sector of a node that holds a block's present contents, followed by more ranges.
func (d *flaky) sector(s *memMachine, chunk, block int, more *badRange) *badRange {
	at := d.find(s, d.block(chunk, block))
	return &badRange{"data/", at, at + 512, more}
}

// spoil makes the sector with block 3 of chunk 1 unreadable for good.
func (d *flaky) spoil(s *memMachine) { d.bad[s.id-1].Store(d.sector(s, 1, 3, nil)) }

func (d *flaky) drain(s *memMachine) { d.propose(&metapb.Drain{Name: s.opt.Name}) }

func (d *flaky) drained(s *memMachine) {
	d.t.Helper()
	d.until("the node is drained", func(st *meta.State) bool { return len(st.PartsOf(s.id)) == 0 })
}

func (d *flaky) startCopy(name string) {
	id := append(make([]byte, 15), name[0])
	d.propose(&metapb.CreateDisk{Id: id, Name: name, FromDisk: "data", FromSnapshot: "one", Copy: true, Scheme: "stripe"})
}

func (d *flaky) copied() {
	d.t.Helper()
	d.until("the copy is complete", func(s *meta.State) bool { return len(s.Copies()) == 0 })
}

func lossEvents(s *meta.State) (codes []change.EventCode) {
	for _, e := range s.Events() {
		if e.Kind == "loss" {
			codes = append(codes, e.Code)
		}
	}
	return codes
}

// intact checks that a disk has all data, and that no loss was ever reported.
func (d *flaky) intact(disk string) {
	d.t.Helper()
	d.holds(disk, d.want)
	if codes := lossEvents(d.nodes[0].State()); codes != nil {
		d.t.Errorf("the events report losses: %v", codes)
	}
}

func (d *flaky) reports(code change.EventCode) {
	d.t.Helper()
	d.until("an event reports "+string(code), func(s *meta.State) bool { return slices.Contains(lossEvents(s), code) })
}

// TestPassingReadErrors checks that no background work gives up data whose drive fails its reads for a minute.
func TestPassingReadErrors(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for name, test := range map[string]func(*testing.T){
		"drain of the only copy": func(t *testing.T) {
			d := newFlaky(t, 2, "stripe")
			source := d.members()[0]
			d.outage(time.Minute, d.members(), func() { d.drain(source) })
			d.drained(source)
			d.intact("data")
		},
		"drain of two shards": func(t *testing.T) {
			d := newFlaky(t, 5, "parity:2+1")
			d.seal()
			d.takes(0, flakyBytes*3/2)
			both := []*memMachine{d.holder(0), d.holder(1)}
			d.outage(time.Minute, both, func() { d.drain(both[0]); d.drain(both[1]) })
			d.drained(both[0])
			d.drained(both[1])
			d.intact("data")
		},
		"scrub": func(t *testing.T) {
			d := newFlaky(t, 1, "stripe")
			d.outage(time.Minute, d.nodes, func() { d.propose(&metapb.SetScrub{Now: true}) })
			<-time.After(time.Minute)
			d.scrub(0)
			d.intact("data")
		},
		"copy of shards": func(t *testing.T) {
			d := newFlaky(t, 3, "parity:2+1")
			d.snapshot("one")
			d.takes(0, flakyBytes*3/2)
			d.outage(time.Minute, d.nodes, func() { d.startCopy("copy") })
			d.copied()
			d.intact("copy")
		},
		"copy of a mirror whose head is corrupt": func(t *testing.T) {
			d := newFlaky(t, 2, "mirror")
			d.snapshot("one")
			d.flip(d.members()[0], d.block(1, 3))
			d.outage(time.Minute, d.members()[1:], func() { d.startCopy("copy") })
			d.copied()
			d.intact("copy")
		},
		"two copies, ten minutes apart": func(t *testing.T) {
			d := newFlaky(t, 1, "stripe")
			d.snapshot("one")
			for _, name := range []string{"first", "second"} {
				d.outage(20*time.Second, d.nodes, func() { d.startCopy(name) })
				d.copied()
				d.intact(name)
				<-time.After(5 * time.Minute)
			}
		},
	} {
		t.Run(name, func(t *testing.T) { virtual(t, test) })
	}
}

// TestLongReadErrors checks that a copy loses nothing if a drive reads nothing for longer than a bad sector is waited for.
func TestLongReadErrors(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	virtual(t, longReadErrors)
}

func longReadErrors(t *testing.T) {
	d := newFlaky(t, 1, "stripe")
	d.snapshot("one")
	d.outage(6*time.Minute, d.nodes, func() { d.startCopy("copy") })
	d.kill(0)
	d.start(0)
	d.copied()
	d.intact("copy")
}

// TestBadSectors checks that work continues past a sector that stays unreadable, and that an event reports the loss.
func TestBadSectors(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	const chunk1Block3 = placement.BlocksPerChunk + 3
	lacksOneBlock := func(d *flaky, disk string) {
		d.t.Helper()
		if runs, _ := d.unreadable(disk, d.want); !slices.Equal(runs, []disks.Run{{First: chunk1Block3, Count: 1}}) {
			d.t.Errorf("%v cannot be read", runs)
		}
	}
	// spoilJournal makes a write of the block unreadable in the journal of a node. The segments' headers stay readable.
	spoilJournal := func(d *flaky, s *memMachine) {
		d.bad[s.id-1].Store(&badRange{"journal/", placement.BlockSize, math.MaxInt64, nil})
		d.write(chunk1Block3*placement.BlockSize, placement.BlockSize)
	}
	for name, test := range map[string]func(*testing.T){
		"drain": func(t *testing.T) {
			d := newFlaky(t, 2, "stripe")
			source := d.members()[0]
			d.spoil(source)
			d.drain(source)
			<-time.After(5 * time.Minute)
			d.drained(source)
			lacksOneBlock(d, "data")
			d.reports(change.ScrubFoundLoss)
		},
		"copy": func(t *testing.T) {
			d := newFlaky(t, 1, "stripe")
			d.snapshot("one")
			d.spoil(d.nodes[0])
			d.startCopy("copy")
			d.until("the copy blames the drive", func(s *meta.State) bool {
				return strings.Contains(s.Disk("copy").Copy.Waits, "a drive reports read errors")
			})
			<-time.After(5 * time.Minute)
			d.copied()
			lacksOneBlock(d, "copy")
			d.reports(change.CopyLoss)
		},
		"copy with two in a chunk": func(t *testing.T) {
			d := newFlaky(t, 1, "stripe")
			d.snapshot("one")
			d.bad[0].Store(d.sector(d.nodes[0], 1, 3, d.sector(d.nodes[0], 1, 9, nil)))
			d.startCopy("copy")
			<-time.After(10 * time.Minute)
			d.copied()
			if runs, _ := d.unreadable("copy", d.want); !slices.Equal(runs, []disks.Run{{First: chunk1Block3, Count: 1}, {First: chunk1Block3 + 6, Count: 1}}) {
				t.Errorf("%v cannot be read", runs)
			}
		},
		"copy with neighbours that recover and fail again": func(t *testing.T) { // for more than 5 minutes in all
			d := newFlaky(t, 1, "stripe")
			d.snapshot("one")
			s := d.nodes[0]
			first := d.sector(s, 1, 3, nil)
			last := d.sector(s, 1, 5, first)
			d.bad[0].Store(d.sector(s, 1, 4, last))
			d.startCopy("copy")
			<-time.After(4 * time.Minute)
			d.bad[0].Store(first)
			<-time.After(45 * time.Second)
			d.bad[0].Store(last)
			<-time.After(3 * time.Minute)
			d.bad[0].Store(first)
			d.copied()
			lacksOneBlock(d, "copy")
		},
		"copy with a neighbour behind a reference": func(t *testing.T) { // a read that fails at the first block does not try the second
			d := newFlaky(t, 1, "stripe")
			d.byMap("data")
			second := d.sector(d.nodes[0], 2, 4, nil)
			d.copyByMap(2*placement.ChunkSize, placement.ChunkSize, placement.ChunkSize)
			d.write(chunk1Block3*placement.BlockSize, placement.BlockSize)
			d.snapshot("one")
			<-time.After(time.Second) // the data is destaged
			d.bad[0].Store(d.sector(d.nodes[0], 1, 3, second))
			d.startCopy("copy")
			<-time.After(20 * time.Minute)
			d.copied()
			want := []disks.Run{{First: chunk1Block3, Count: 2}, {First: 2*placement.BlocksPerChunk + 4, Count: 1}}
			if runs, _ := d.unreadable("copy", d.want); !slices.Equal(runs, want) {
				t.Errorf("%v cannot be read", runs)
			}
		},
		"switch that leaves the snapshots behind": func(t *testing.T) { // only the last pass meets the sector
			d := newFlaky(t, 1, "stripe")
			d.propose(&metapb.SetTimeScale{Permille: 2000}) // the snapshot of a failed switch is deleted before the next attempt
			d.outage(time.Second, d.nodes, func() {
				d.propose(&metapb.CreateDisk{Id: append(make([]byte, 15), 't'), Name: "to", FromDisk: "data", Copy: true, Replaces: true, Scheme: "stripe"})
				d.until("the first pass waits", func(s *meta.State) bool { return s.Disk("to").Copy.Waits != "" })
				d.write(chunk1Block3*placement.BlockSize, placement.BlockSize)
			})
			d.spoil(d.nodes[0])
			<-time.After(15 * time.Minute)
			d.copied()
			lacksOneBlock(d, "data")
		},
		"conversion of a rewritten block": func(t *testing.T) { // its new version fails until a minute after the old one is given up
			d := newFlaky(t, 1, "stripe")
			d.snapshot("one")
			old := d.sector(d.nodes[0], 1, 3, nil)
			d.write(chunk1Block3*placement.BlockSize, placement.BlockSize)
			<-time.After(time.Second) // the data is destaged
			d.bad[0].Store(d.sector(d.nodes[0], 1, 3, old))
			_, err := d.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "to", FromDisk: "data", Copy: true, Replaces: true, Scheme: "stripe"})
			d.must(err)
			<-time.After(6 * time.Minute)
			d.bad[0].Store(old)
			d.copied()
			d.holds("data", d.want)
			d.reports(change.CopyLoss)
		},
		"journal": func(t *testing.T) {
			d := newFlaky(t, 1, "stripe")
			spoilJournal(d, d.nodes[0])
			<-time.After(5 * time.Minute)
			d.reports("loss.blocks")
			lacksOneBlock(d, "data")
		},
	} {
		t.Run(name, func(t *testing.T) { virtual(t, test) })
	}
}

// TestDestagerUsesAnotherCopy checks that a block which the destager cannot read is repaired at once.
func TestDestagerUsesAnotherCopy(t *testing.T) { virtual(t, destagerUsesAnotherCopy) }

func destagerUsesAnotherCopy(t *testing.T) {
	d := newFlaky(t, 2, "mirror")
	s := d.nodes[1]
	d.bad[1].Store(&badRange{"journal/", 0, math.MaxInt64, nil})
	d.write(0, placement.BlockSize)
	d.reaches("repairs", 1, func(x *memMachine) int { return int(min(1, x.storage.Load().replica.Repaired())) })
	d.bad[1].Store(nil)
	d.reaches("chunks in the journal", 0, func(*memMachine) int { return s.brickAt(0).Stats().PendingChunks })
	d.intact("data")
}
