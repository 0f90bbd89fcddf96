package brick

import (
	"errors"
	"syscall"
	"testing"

	"petal/cluster/brick/extent"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// TestReserveHolds repeatedly fills a brick and unmaps everything, on a file system that leaves a refused
// allocation partly allocated. It checks that the reserve for the map and the journal always stays free.
func TestReserveHolds(t *testing.T) {
	testenv.Long(t)
	testenv.NoRace(t)
	const size = 100 << 20
	plain := func(o *Options) { o.CapacityBytes = 0 }
	g := newRig(31, plain)
	g.mem = vfs.NewMemory(size)
	g.options(plain)
	least := uint64(size)
	g.mem.OnOp(func(vfs.Op) {
		if avail, _, err := g.mem.Free(); err == nil {
			least = min(least, avail)
		}
	})
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	defer func() { g.b.Kill() }()
	const chunks = size / extent.Size
	for round := range 2 {
		for _, kind := range []Kind{Write, Zero} {
			last := 0
			for c := range placement.Chunk(chunks) {
				r := &Record{Kind: kind, Key: placement.Key{Family: 1, Node: 1, Chunk: c}}
				err := g.append(&modelRecord{r: r, mask: map[Kind]placement.Mask{Write: 1, Zero: placement.Full}[kind]})
				if err == syscall.ENOSPC {
					break
				} else if err != nil {
					t.Fatal(err)
				}
				last++
				for g.b.Step() {
				}
				if c%256 == 0 {
					g.b.StepDestage(0)
				}
			}
			if last < chunks*8/10 {
				t.Errorf("round %d: full after %d chunks of %d", round, last, chunks)
			}
			if err := g.destageAll(); err != nil {
				t.Fatal(err)
			}
		}
	}
	if least < size/100 {
		t.Errorf("of %d bytes that are kept, only %d were left at some time", size/50, least)
	}
}

// TestAllocateRefused checks that a quota or a lack of file descriptors fails writes as a full drive does.
// Reads and overwrites still work, and new writes succeed once the file system recovers.
func TestAllocateRefused(t *testing.T) {
	testenv.SlowRace(t)
	for _, plan := range []string{"allocate data/* fail EDQUOT", "create data/* fail EMFILE", "allocate data/* fail ENOSPC\ncreate journal/* fail EDQUOT"} {
		var disk *vfs.Fault
		g := newRig(33, func(o *Options) {
			disk = vfs.NewFault(o.FS, vfs.MustPlan(plan), 1)
			o.FS = disk
		})
		disk.SetPlan(nil)
		if err := Create(g.o, testID); err != nil {
			t.Fatal(err)
		}
		disk.SetPlan(vfs.MustPlan(plan))
		var err error
		if g.b, _, err = Open(g.o); err != nil {
			t.Fatalf("%s: %v", plan, err)
		}
		put := func(c placement.Chunk) error {
			err := g.append(&modelRecord{r: &Record{Key: placement.Key{Family: 1, Node: 1, Chunk: c}}, mask: 3})
			for g.b.Step() {
			}
			return err
		}
		if err := put(1); err != syscall.ENOSPC {
			t.Errorf("%s: %v, want ENOSPC", plan, err)
		}
		if _, avail, _ := g.b.Space(); avail != 0 {
			t.Errorf("%s: %d bytes are said to be available", plan, avail)
		}
		disk.SetPlan(nil)
		if err := put(1); err != nil {
			t.Errorf("%s: when there is room again: %v", plan, err)
		}
		disk.SetPlan(vfs.MustPlan(plan))
		for range 300 { // several times round the journal
			if err := put(1); err != nil {
				t.Fatalf("%s: overwrite: %v", plan, err)
			}
			g.b.StepDestage(0)
			if err := g.b.StepFlushMap(); err != nil {
				t.Fatal(err)
			}
		}
		if err := g.verify(1, 1); err != nil || g.b.Failed() != nil {
			t.Errorf("%s: %v, failed %v", plan, err, g.b.Failed())
		}
		g.b.Kill()
	}
}

// TestOpensOnFullFileSystem checks that a brick without ballast opens on a full file system by giving up a
// journal segment, and works with the remaining segments.
func TestOpensOnFullFileSystem(t *testing.T) {
	plain := func(o *Options) { o.CapacityBytes, o.JournalBytes, o.SegmentBytes = 0, 16<<20, 4<<20 }
	g := newRig(34, plain)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	put := func(c placement.Chunk) error {
		err := g.append(&modelRecord{r: &Record{Key: placement.Key{Family: 1, Node: 1, Chunk: c}}, mask: placement.Full &^ 1})
		for g.b.Step() {
		}
		return err
	}
	const chunks = 20
	for c := range placement.Chunk(chunks) {
		if err := put(c); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(g.destageAll(), g.b.Close(), g.mem.Remove(extent.BallastName)); err != nil {
		t.Fatal(err)
	}
	other, err := g.mem.Create("other", 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := other.Allocate(0, 2<<30, false); !vfs.Full(err) {
		t.Fatal(err)
	}
	if g.b, _, err = Open(g.o); err != nil {
		t.Fatalf("on a full file system: %v", err)
	}
	defer func() { g.b.Kill() }()
	segments := func() (whole int) {
		names, _ := g.mem.List("journal")
		for _, n := range names {
			if info, err := g.mem.Stat("journal/" + n); err == nil && info.Size() == g.o.SegmentBytes {
				whole++
			}
		}
		return whole
	}
	overwrite := func() {
		t.Helper()
		for i := range placement.Chunk(600) { // several times round the journal
			if err := put(i % chunks); err != nil {
				t.Fatalf("overwrite %d: %v", i, err)
			}
			if used, capacity := g.b.JournalFill(); used >= capacity/2 {
				for g.b.StepDestage(0) {
				}
				if err := g.b.StepFlushMap(); err != nil {
					t.Fatal(err)
				}
			}
		}
		if err := errors.Join(g.destageAll(), g.audit()); err != nil {
			t.Fatal(err)
		}
	}
	overwrite()
	if n := segments(); n != 2 {
		t.Errorf("the journal has %d segments, want 2", n)
	}
	if err := g.mem.Remove("other"); err != nil {
		t.Fatal(err)
	}
	overwrite()
	if n := segments(); n < 3 {
		t.Errorf("the journal has %d segments though there is room", n)
	}
	if err := g.b.Close(); err != nil {
		t.Fatal(err)
	}
	if g.b, _, err = Open(g.o); err != nil {
		t.Fatal(err)
	}
}

// TestCapacityCountsAll checks that a full brick, including its journal and ballast, uses nearly all of its
// configured capacity and no more.
func TestCapacityCountsAll(t *testing.T) {
	const capacity = 24 << 20
	g := newRig(35, func(o *Options) { o.CapacityBytes, o.JournalBytes, o.SegmentBytes = capacity, 4<<20, 1<<20 })
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	defer func() { g.b.Kill() }()
	for c := placement.Chunk(0); ; c++ {
		err := g.append(&modelRecord{r: &Record{Key: placement.Key{Family: 1, Node: 1, Chunk: c}}, mask: 0xff})
		if err == syscall.ENOSPC {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		for g.b.Step() {
		}
		g.b.StepDestage(0)
	}
	if err := g.destageAll(); err != nil {
		t.Fatal(err)
	}
	if avail, total, err := g.mem.Free(); err != nil || total-avail > capacity || total-avail < capacity*8/10 {
		t.Errorf("it takes %d bytes of %d that it may: %v", total-avail, capacity, err)
	}
}

// TestFreeing checks that Freeing is true from when blocks are zeroed until their space is free.
func TestFreeing(t *testing.T) {
	g := newRig(36, func(o *Options) { o.CapacityBytes = o.capacityFor(4) })
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	defer func() { g.b.Kill() }()
	put := func(c placement.Chunk, kind Kind) error {
		return g.append(&modelRecord{r: &Record{Kind: kind, Key: placement.Key{Family: 1, Node: 1, Chunk: c}}, mask: placement.Full})
	}
	for c := range placement.Chunk(4) {
		if err := put(c, Write); err != nil {
			t.Fatal(err)
		}
	}
	if err := g.destageAll(); err != nil {
		t.Fatal(err)
	}
	if err := put(4, Write); err != syscall.ENOSPC || g.b.Freeing() {
		t.Errorf("full: %v, freeing %v", err, g.b.Freeing())
	}
	if err := put(0, Zero); err != nil {
		t.Fatal(err)
	}
	for g.b.Step() {
	}
	g.commitDone()
	if err := put(4, Write); err != syscall.ENOSPC || !g.b.Freeing() {
		t.Errorf("a chunk is zeroed: %v, freeing %v", err, g.b.Freeing())
	}
	if err := g.destageAll(); err != nil {
		t.Fatal(err)
	}
	if err := put(4, Write); err != nil || g.b.Freeing() {
		t.Errorf("its space is free: %v, freeing %v", err, g.b.Freeing())
	}
}
