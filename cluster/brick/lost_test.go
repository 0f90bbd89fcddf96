package brick

import (
	"errors"
	"testing"

	"petal/placement"
	"petal/tools/testenv"
)

// corruptHeaders damages the headers of journal records while the brick is down. Each record must be alone in
// its group.
func (g *memberRig) corruptHeaders(t *testing.T, ops ...*memberOp) {
	t.Helper()
	g.crash()
	for _, o := range ops {
		if err := g.crashed.mem.Damage("journal/000000.seg", int64(o.r.Position.Block-1)*placement.BlockSize+17, func(p []byte) { p[0]++ }, 1); err != nil {
			t.Fatal(err)
		}
	}
}

// TestLostStamps corrupts record headers. It checks that their stamps are deduced from neighbouring records
// where possible, and that the bucket's progress stops before them.
func TestLostStamps(t *testing.T) {
	gap := func(first, last placement.Stamp) []Gap {
		return []Gap{{memberLink, placement.BucketOf(1, 0), first, last}}
	}
	stamp := func(ver, seq uint64) placement.Stamp { return placement.Stamp{Ver: ver, Seq: seq} }
	for _, c := range []struct {
		name     string
		damaged  []int // indexes among nine records that alternate between bucket 0 and another
		gaps     []Gap
		unknown  int
		prepared int
		durable  placement.Stamp // expected progress of bucket 0
	}{
		{"between two", []int{2}, gap(stamp(1, 2), stamp(1, 2)), 0, 5, stamp(1, 1)},
		{"nothing before it", []int{0}, gap(stamp(1, 1), stamp(1, 1)), 0, 4, stamp(0, 0)},
		{"the first of a version", []int{6}, gap(stamp(2, 1), stamp(2, 1)), 0, 7, stamp(1, 3)},
		{"and the last of the one before", []int{4, 6}, gap(stamp(2, 1), stamp(2, 1)), 1, 6, stamp(1, 2)},
		{"nothing behind it", []int{8}, nil, 1, 8, stamp(2, 1)},
	} {
		t.Run(c.name, func(t *testing.T) {
			g := startMember(t, 3)
			var ops []*memberOp
			for i, s := range []placement.Stamp{stamp(1, 1), stamp(1, 2), stamp(1, 3), stamp(2, 1), stamp(2, 2)} {
				ops = append(ops, g.put(t, placement.Key{Family: 1, Node: 1, Chunk: 0}, 1<<i, s, false))
				if i < 4 {
					ops = append(ops, g.put(t, placement.Key{Family: 1, Node: 1, Chunk: 1}, 1<<i, stamp(1, uint64(i)+1), false))
				}
			}
			g.put(t, placement.Key{Family: 1, Node: 1, Chunk: 2}, 1, stamp(1, 1), true) // proves that all earlier records are durable
			var damaged []*memberOp
			for _, i := range c.damaged {
				damaged = append(damaged, ops[i])
			}
			g.corruptHeaders(t, damaged...)
			if err := g.reopen(hold); err != nil {
				t.Fatal(err)
			}
			rec := g.recovery
			wrongGaps := len(rec.Gaps) != len(c.gaps) || len(c.gaps) > 0 && rec.Gaps[0] != c.gaps[0]
			if wrongGaps || rec.LostUnknown != c.unknown || len(rec.Prepared) != c.prepared+1 {
				t.Errorf("gaps %v, unknown %d, %d prepared", rec.Gaps, rec.LostUnknown, len(rec.Prepared)-1)
			}
			if l := g.last(placement.BucketOf(1, 0)); l.Durable != c.durable {
				t.Errorf("claims %+v", l)
			}
		})
	}
}

// TestLostEndOutlastsARefusal cuts a journal off before the last record that the map has. Continuing such a journal erases the evidence, so
// that must wait until OnLost has succeeded.
func TestLostEndOutlastsARefusal(t *testing.T) {
	testenv.PastLoss(t)
	g := startMember(t, 3)
	put := func(seq uint64) *memberOp {
		return g.put(t, placement.Key{Family: 1, Node: 1}, 1<<seq, placement.Stamp{Ver: 1, Seq: seq}, true)
	}
	put(1)
	end := int64(put(2).r.Position.Block-1) * placement.BlockSize
	if err := errors.Join(g.b.drain(), g.b.StepFlushMap()); err != nil {
		t.Fatal(err)
	}
	lost := int(put(3).r.Position.Block+2)*placement.BlockSize - int(end)
	g.crash()
	if err := g.crashed.mem.Damage("journal/000000.seg", end, func(p []byte) { clear(p) }, lost); err != nil {
		t.Fatal(err)
	}
	answer, asked := errors.New("the start is interrupted"), 0
	err := g.reopen(func(o *Options) {
		hold(o)
		o.AcceptLoss, o.Manual = true, false // the journal then prepares its next segment at once
		o.OnLost = func(rec *Recovery) error {
			if asked++; rec.LostUnknown == 0 {
				t.Error("the lost records count as known")
			}
			return answer
		}
	})
	if !errors.Is(err, answer) {
		t.Fatalf("the first opening: %v", err)
	}
	g.o.AcceptLoss, answer = false, nil
	if _, _, err := Open(g.o); !errors.Is(err, ErrCorrupt) {
		t.Fatalf("an opening that accepts no loss: %v", err)
	}
	g.o.AcceptLoss = true
	b, _, err := Open(g.o)
	if err != nil || asked != 2 {
		t.Fatalf("two openings have reported the loss %d times: %v", asked, err)
	}
	b.Close()
}

// TestGivenUp gives up a bucket's lost records. It checks that later records are kept if this member alone
// acknowledged them and undone if others may have them, and that no other member can have the bucket's last
// stamp.
func TestGivenUp(t *testing.T) {
	testenv.PastLoss(t)
	lonely := placement.Members(0).With(1)
	bucket := placement.BucketOf(1, 0)
	k := placement.Key{Family: 1, Node: 1, Chunk: 0}
	for _, c := range []struct {
		name    string
		lost    int // of four records
		unknown bool
		left    []bool
	}{
		{"in the middle", 1, false, []bool{true, false, true, true, false}},
		{"at the beginning", 0, false, []bool{false, true, true, true, false}},
		{"nobody knows which", -1, true, []bool{true, true, true, true, false}},
	} {
		t.Run(c.name, func(t *testing.T) {
			g := startMember(t, 3)
			put := func(i int, excl placement.Members) *memberOp {
				o := g.enter(&memberOp{typ: typeWrite, key: k, mask: 1 << i, stamp: placement.Stamp{Ver: 3, Seq: uint64(i) + 1}, excl: excl})
				o.r = g.record(o)
				if err := g.b.Append(o.r); err != nil {
					t.Fatal(err)
				}
				o.r.Buf.Release()
				g.runSteps()
				return o
			}
			var ops []*memberOp
			for i := range 4 {
				ops = append(ops, put(i, lonely))
			}
			ops = append(ops, put(4, 0)) // another member gets it, too
			elsewhere := g.put(t, placement.Key{Family: 1, Node: 1, Chunk: 1}, 1, placement.Stamp{Ver: 3, Seq: 1}, false)
			g.put(t, placement.Key{Family: 1, Node: 1, Chunk: 2}, 1, placement.Stamp{Ver: 3, Seq: 1}, false)
			lost := elsewhere
			if !c.unknown {
				lost = ops[c.lost]
			}
			g.corruptHeaders(t, lost)
			give := func(o *Options) {
				hold(o)
				o.OnLost = func(rec *Recovery) error {
					rec.GivenUp = []GivenUp{{memberLink, 9, lonely}}
					return nil
				}
			}
			if err := g.reopen(give); err != nil {
				t.Fatal(err)
			}
			if got := g.recovery.LostUnknown > 0; got != c.unknown {
				t.Fatalf("%d unknown", g.recovery.LostUnknown)
			}
			for i, o := range ops {
				o.committed, o.gone = c.left[i], !c.left[i]
			}
			check := func(when string) {
				t.Helper()
				if err := g.verify(k); err != nil {
					t.Errorf("%s: %v", when, err)
				}
				over := placement.Stamp{Ver: 9, Seq: 1}
				if l := g.last(bucket); l.Committed != over || l.Durable != over {
					t.Errorf("%s: claims %+v", when, l)
				}
				for _, r := range g.recovery.Prepared {
					if r.Bucket == bucket {
						t.Errorf("%s: in doubt is %v", when, r.Stamp())
					}
				}
			}
			check("at once")
			g.runSteps()
			g.crash()
			if err := g.reopen(give); err != nil {
				t.Fatal(err)
			}
			check("after a crash")
			for _, r := range g.recovery.Prepared {
				g.b.Commit(r)
			}
			g.runSteps()
			if err := g.b.drain(); err != nil {
				t.Fatal(err)
			}
			if err := g.b.StepFlushMap(); err != nil {
				t.Fatal(err)
			}
			g.crashAndReopen(t) // OnLost is not called again
			if len(g.recovery.Lost) != 0 {
				t.Fatal("the loss is not behind the map")
			}
			check("after a flush")
		})
	}
}

// TestCorruptHeaderOfDestagedRecord corrupts the header of a record whose data is in the map, but whose stamp is not. The bucket's next
// record is in doubt, and must not seem to follow a gap.
func TestCorruptHeaderOfDestagedRecord(t *testing.T) {
	testenv.PastLoss(t)
	g, k := startMember(t, 3), placement.Key{Family: 1, Node: 1}
	first := g.put(t, k, 1, placement.Stamp{Ver: 1, Seq: 1}, true)
	for g.b.StepDestage(0) {
	}
	if err := g.b.pmap.DB.Flush(); err != nil { // as Pebble does when its memory is full
		t.Fatal(err)
	}
	g.put(t, k, 2, placement.Stamp{Ver: 1, Seq: 2}, false)
	g.corruptHeaders(t, first)
	if err := g.reopen(hold); err != nil {
		t.Fatal(err)
	}
	if l := g.last(placement.BucketOf(1, 0)); l.Committed.Seq != 1 || len(g.recovery.Prepared) != 1 {
		t.Errorf("the bucket is at %+v, with %d records in doubt", l, len(g.recovery.Prepared))
	}
}
