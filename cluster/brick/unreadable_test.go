package brick

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// destageFor destages and flushes the map once a second, while the rig's clock advances by d.
func (g moveRig) destageFor(d time.Duration) {
	g.t.Helper()
	for end := g.clock.Add(d); g.clock.Before(end); g.clock = g.clock.Add(time.Second) {
		g.o.Cache.DropFamily(1)
		g.must(g.destageAll())
	}
}

// writeElsewhere writes more than the journal holds to other chunks. It fails if the destager is blocked.
func (g moveRig) writeElsewhere() {
	g.t.Helper()
	for i := range 2 * g.o.JournalBytes / (15 * placement.BlockSize) {
		g.write(placement.Key{Family: 1, Node: 1, Chunk: placement.Chunk(1 + i%5)}, 0x7fff)
		g.must(g.destageAll())
	}
}

// restart reopens the brick after a power failure. Its records then have their data only in the journal.
func (g moveRig) restart() error {
	g.crash()
	return g.reopen(g.withFault)
}

func (g moveRig) withFault(o *Options) {
	g.fault.FS = o.FS
	g.fault.SetPlan(nil)
	o.FS = g.fault
}

func (g moveRig) entry(k placement.Key) (e pmap.Entry) {
	g.must(g.b.pmap.Lookup(k, &e))
	return e
}

// TestUnreadableBlocksStayInPlace checks every case in which the destager copies blocks within the data files. The
// blocks must survive read errors of any duration, and must not delay other work meanwhile.
func TestUnreadableBlocksStayInPlace(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	for name, c := range map[string]struct {
		parent, child, later placement.Mask
		source               placement.Key // a block of it is copied
		block                int
	}{
		"slots to an extent":            {0x000f, 0, 0x0100, parentKey, 1},
		"a slot into an extent":         {placement.Full, 0x0010, 0, childKey, 4},
		"the child's extent is fuller":  {placement.Full, 0xfff8, 0, parentKey, 1},
		"the parent's extent is fuller": {placement.Full, 0x003f, 0, childKey, 1},
		"slots into the child's extent": {0x0003, 0xff02, 0, parentKey, 0},
		"too many slots":                {0x0007, 0x0700, 0, childKey, 9},
	} {
		for _, fault := range []string{"read data/* fail EIO", "read data/* at=%d+512 fail EIO", "read data/* at=%d+512 flip 7"} {
			t.Run(name+"/"+fault, func(t *testing.T) {
				g := newMoveRig(t)
				if g.write(parentKey, c.parent); c.child != 0 {
					g.write(childKey, c.child)
				}
				g.must(g.destageAll())
				source := g.entry(c.source)
				if c.later != 0 {
					g.write(parentKey, c.later)
				}
				want := g.reads(2)
				if c.child != 0 {
					g.b.Commit(g.prepareMove(c.child))
				}
				lasts := time.Minute
				if fault != "read data/* fail EIO" {
					fault, lasts = fmt.Sprintf(fault, source.Place(c.block).Offset()), 10*time.Minute
				}
				g.fault.SetPlan(vfs.MustPlan(fault))
				g.destageFor(time.Second)
				if s := g.b.Stats(); s.PendingChunks != 0 || s.BadBlocks == 0 {
					t.Errorf("%d chunks wait, and %d bad blocks are reported", s.PendingChunks, s.BadBlocks)
				}
				g.destageFor(lasts)
				g.writeElsewhere()
				g.fault.SetPlan(nil)
				g.parentReads(want)
				g.must(g.audit())
				g.must(g.restart())
				g.parentReads(want)
				g.must(g.audit())
			})
		}
	}
}

// journalRig returns a brick with a write of blocks 4 to 6 of parentKey that is only in the journal, the contents of
// that chunk, and a plan that makes block 5 unreadable.
func journalRig(t *testing.T) (g moveRig, want []uint64, sector vfs.Plan) {
	g = newMoveRig(t)
	g.write(parentKey, placement.Full)
	g.must(g.destageAll())
	r := &modelRecord{r: &Record{Key: parentKey}, mask: placement.Span(4, 3)}
	g.must(g.append(r))
	g.settle()
	want = g.reads(1)
	g.must(g.restart())
	g.o.Cache.DropFamily(1)
	return g, want, vfs.MustPlan(fmt.Sprintf("read journal/000000.seg at=%d+512 fail EIO", int64(r.r.Position.Block+1)*placement.BlockSize))
}

// TestUnreadableJournalIsKept checks that a record stays in the journal while its data cannot be read, and that other
// chunks are destaged meanwhile.
func TestUnreadableJournalIsKept(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	for _, restart := range []bool{false, true} {
		g, want, _ := journalRig(t)
		g.fault.SetPlan(vfs.MustPlan("read journal/* fail EIO"))
		g.write(placement.Key{Family: 1, Node: 1, Chunk: 1}, placement.Full)
		g.destageFor(time.Minute)
		if n := g.b.Stats().PendingChunks; n != 1 {
			t.Errorf("%d chunks wait, want 1", n)
		}
		if g.fault.SetPlan(nil); restart {
			g.must(g.restart())
		}
		g.destageFor(10 * time.Second)
		g.parentReads(want)
		g.writeElsewhere()
		g.must(g.audit())
	}
}

// TestBadSectorInTheJournal checks that a sector which stays unreadable is given up, and reported, so that the journal can
// be trimmed.
func TestBadSectorInTheJournal(t *testing.T) {
	testenv.SlowRace(t)
	g, _, sector := journalRig(t)
	var lost []Mark
	g.b.o.OnGiveUp = func(m []Mark) { lost = append(lost, m...) }
	g.fault.SetPlan(sector)
	if g.destageFor(g.b.o.GiveUpAfter()); lost != nil {
		t.Fatalf("%v is given up early", lost)
	}
	if g.destageFor(time.Minute); !slices.Equal(lost, []Mark{{Key: parentKey, Mask: 1 << 5}}) {
		t.Fatalf("%v is given up", lost)
	}
	g.writeElsewhere()
	if _, err := g.read(1, 0, 0, placement.BlocksPerChunk); !errors.As(err, new(*MediumError)) || err.(*MediumError).Blocks != 1<<5 {
		t.Errorf("a read returns %v", err)
	}
}

// TestDropEndsTheWait checks that an unreadable record does not delay the drop of its family.
func TestDropEndsTheWait(t *testing.T) {
	g, _, sector := journalRig(t)
	g.fault.SetPlan(sector)
	g.destageFor(10 * time.Second)
	g.b.DropFamily(1, g.must)
	g.destageFor(10 * time.Second)
	if s := g.b.Stats(); s.PendingChunks != 0 || s.LostBlocks != 0 || g.b.Usage(1, 0) != 0 {
		t.Errorf("the family takes %d bytes: %+v", g.b.Usage(1, 0), s)
	}
}

// TestJournalMoveIsDurableBeforeUse checks that a brick does not write to a new journal while a crash could bring back the
// former one.
func TestJournalMoveIsDurableBeforeUse(t *testing.T) {
	testenv.PastLoss(t)
	for nth, failed := 1, true; failed; nth++ {
		g := moveRig{t: t, rig: rigWithDevices(t, 1, "")}
		g.must(g.b.Close())
		o := g.o
		o.FS = vfs.NewFault(o.FS, vfs.MustPlan(fmt.Sprintf("syncdir . nth=%d fail EIO", nth)), 1)
		failed = MoveJournal(o, "/a") != nil
		g.b = reopen(t, g.o)
		g.write(parentKey, 1)
		for seed := range uint64(8) {
			if p, err := readPlaces(g.mem.Crash(seed)); err != nil || p.Now.external() != g.b.JournalDir() {
				t.Errorf("sync %d fails: the brick uses journal %q, and after a crash %q: %v", nth, g.b.JournalDir(), p.Now.external(), err)
			}
		}
		g.b.Kill()
	}
}

// TestDriveThatReadsNothingFails checks that a long failure of all reads takes the brick out of service, before anybody
// can mistake it for bad sectors.
func TestDriveThatReadsNothingFails(t *testing.T) {
	testenv.PastLoss(t)
	for _, files := range []string{"journal/*", "data/*"} {
		g, want, _ := journalRig(t)
		g.fault.SetPlan(vfs.MustPlan("read " + files + " fail EIO"))
		if _, err := g.read(1, 0, 0, placement.BlocksPerChunk); err == nil {
			t.Fatal("the read succeeds")
		}
		for range 4 * 60 {
			g.clock = g.clock.Add(time.Second)
			g.b.StepDestage(0)
		}
		if !errors.Is(g.b.Failed(), ErrFailed) {
			t.Errorf("after 4 minutes without reads of %s, the brick has not failed", files)
		}
		g.must(g.restart())
		g.parentReads(want)
	}
}

// TestUnreadableExtentAtOpen checks that recovery does not take a torn write for a complete one because it cannot read
// it. That would free the acknowledged data which the write was to replace.
func TestUnreadableExtentAtOpen(t *testing.T) {
	testenv.PastLoss(t)
	g := newMoveRig(t)
	g.write(parentKey, placement.Full)
	g.must(g.destageAll())
	want := g.reads(1)
	r := &modelRecord{r: &Record{Key: parentKey}, mask: placement.Full}
	g.must(g.append(r))
	g.b.StepJournal() // the record is durable, and its extent is not written
	first := extent.Slot(r.r.p.extent << 4).Offset()
	g.crash()
	open := func(fault string) error {
		return g.reopen(func(o *Options) { g.withFault(o); g.fault.SetPlan(vfs.MustPlan(fault)) })
	}
	if err := open("read data/* fail EIO"); err == nil || errors.Is(err, ErrCorrupt) {
		t.Fatalf("Open returns %v", err)
	}
	g.b = nil
	g.crash()
	g.must(open(fmt.Sprintf("read data/* at=%d+512 fail EIO", first))) // the other blocks prove that the write is torn
	if got := g.reads(1); !slices.Equal(got, want) {
		t.Errorf("the chunk holds writes %v, want %v", got, want)
	}
}

// TestUnreadableIsNotDamaged checks that Open does not call a brick damaged because reads fail. The advice for a damaged
// brick is to erase it.
func TestUnreadableIsNotDamaged(t *testing.T) {
	testenv.PastLoss(t)
	for _, fault := range []string{"read super fail EIO", "read journal/* fail EIO", "read journal/000000.seg from=2 fail EIO"} {
		g, want, _ := journalRig(t)
		g.crash()
		err := g.reopen(func(o *Options) { g.withFault(o); g.fault.SetPlan(vfs.MustPlan(fault)) })
		var advice interface{ Hint() string }
		if errors.Is(err, ErrCorrupt) || !errors.As(err, &advice) {
			t.Errorf("%s: Open returns %v", fault, err)
		}
		g.b = nil
		g.must(g.restart())
		g.parentReads(want)
	}
}

// TestRelocationAfterReadError checks that a record in doubt does not block the journal for good because one attempt to
// read it has failed.
func TestRelocationAfterReadError(t *testing.T) {
	g := newMoveRig(t)
	held := record(g.b, g.rng, parentKey, 1, Write)
	held.Ver, held.Seq, held.Done = 1, 1, func(*Record, error) {}
	g.must(g.b.Append(held))
	g.settle()
	g.crash()
	g.must(g.reopen(func(o *Options) { g.withFault(o); o.HoldPrepared = true }))
	g.fault.SetPlan(vfs.MustPlan("read journal/* nth=1 fail EIO"))
	for i := 0; g.b.Stats().Relocated == 0; i++ {
		if g.clock = g.clock.Add(time.Second); i == 200 {
			t.Fatal("the record is not relocated")
		}
		g.write(placement.Key{Family: 1, Node: 1, Chunk: 1}, 0x0003)
		g.must(g.b.drain())
	}
}
