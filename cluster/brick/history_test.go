package brick

import (
	"reflect"
	"testing"

	"petal/placement"
	"petal/tools/testenv"
)

func ends(pairs ...uint64) (e []placement.Stamp) {
	for i := 0; i < len(pairs); i += 2 {
		e = append(e, placement.Stamp{Ver: pairs[i], Seq: pairs[i+1]})
	}
	return e
}

func TestHistoryCommon(t *testing.T) {
	testenv.PastLoss(t)
	var h History
	for _, s := range ends(5, 2, 2, 7, 5, 9, 5, 3, 2, 1) {
		h.Add(s)
	}
	if want := ends(2, 7, 5, 9); !reflect.DeepEqual(h.Ends, want) {
		t.Fatalf("%v, want %v", h.Ends, want)
	}
	for _, c := range []struct{ of, is placement.Stamp }{
		{ends(1, 9)[0], placement.Stamp{}},
		{ends(2, 3)[0], ends(2, 3)[0]},
		{ends(2, 8)[0], ends(2, 7)[0]}, // 2/8 never was committed
		{ends(3, 1)[0], ends(2, 7)[0]},
		{ends(5, 9)[0], ends(5, 9)[0]},
		{ends(6, 1)[0], ends(5, 9)[0]},
	} {
		if got, ok := h.Common(c.of); got != c.is || !ok {
			t.Errorf("common of %v is %v (%v), want %v", c.of, got, ok, c.is)
		}
	}
	h.begin(3)
	if _, ok := h.Common(ends(4, 1)[0]); ok {
		t.Error("it knows of a version that it has forgotten")
	}
	if got, ok := h.Common(ends(5, 1)[0]); !ok || got != ends(5, 1)[0] {
		t.Errorf("5/1: %v %v", got, ok)
	}
	for v := uint64(6); v < 100; v++ {
		h.Add(placement.Stamp{Ver: v, Seq: 1})
	}
	if len(h.Ends) != historyEnds || h.From != h.Ends[0].Ver {
		t.Errorf("%d ends from %d on", len(h.Ends), h.From)
	}
}

func TestHistoryLacks(t *testing.T) {
	testenv.PastLoss(t)
	head := History{From: 2, Ends: ends(2, 7, 5, 9)}
	for _, c := range []struct {
		member []placement.Stamp
		want   bool
	}{
		{nil, false},
		{ends(2, 7), false},
		{ends(2, 7, 5, 3), false},
		{ends(2, 8), true},
		{ends(2, 7, 3, 1), true},
		{ends(2, 7, 5, 10), true},
		{ends(1, 4), false},             // the head has forgotten that version
		{ends(2, 7, 5, 9, 6, 1), false}, // the head's history may predate a record of the current version
	} {
		if _, got := head.Lacks(History{Ends: c.member}, 6); got != c.want {
			t.Errorf("the head lacks a record of %v: %t, want %t", c.member, got, c.want)
		}
	}
	if _, lacks := new(History).Lacks(head, 6); !lacks {
		t.Error("a bucket that was never written lacks nothing")
	}
}

// TestHistoryStays checks that a bucket's history survives crashes, destaging and flushes until the link is
// discarded, and includes both local commits and another member's history.
func TestHistoryStays(t *testing.T) {
	testenv.PastLoss(t)
	g := startMember(t, 4)
	bucket := placement.BucketOf(1, 9)
	write := func(ver, seq uint64, commit bool) {
		t.Helper()
		o := g.enter(&memberOp{typ: typeWrite, key: placement.Key{Family: 1, Node: 1, Chunk: 9}, mask: 3, stamp: placement.Stamp{Ver: ver, Seq: seq}})
		o.r = g.record(o)
		if err := g.b.Append(o.r); err != nil {
			t.Fatal(err)
		}
		g.runSteps()
		if commit {
			g.b.Commit(o.r)
		}
	}
	check := func(when string, from uint64, want []placement.Stamp) {
		t.Helper()
		if got := g.b.History(memberLink, bucket); got.From != from || len(got.Ends)+len(want) > 0 && !reflect.DeepEqual(got.Ends, want) {
			t.Errorf("%s: %+v, want %v from %d on", when, got, want, from)
		}
	}
	flush := func() {
		t.Helper()
		for range 3 {
			g.b.StepDestage(0)
		}
		if err := g.b.StepFlushMap(); err != nil {
			t.Fatal(err)
		}
	}
	write(1, 1, true)
	write(1, 2, true)
	write(3, 1, true)
	write(3, 2, false)
	check("at once", 0, ends(1, 2, 3, 1))
	g.crashAndReopen(t)
	for _, r := range g.recovery.Prepared { // a crash leaves all records of this run in doubt
		if r.Stamp() != (placement.Stamp{Ver: 3, Seq: 2}) {
			g.b.Commit(r)
		}
	}
	check("after a crash", 0, ends(1, 2, 3, 1))
	g.b.AddHistory(memberLink, bucket, History{Ends: ends(2, 5, 3, 1)})
	g.runSteps()
	check("told", 0, ends(1, 2, 2, 5, 3, 1))
	g.crashAndReopen(t)
	for _, r := range g.recovery.Prepared {
		g.b.Commit(r)
	}
	check("added, after a crash", 0, ends(1, 2, 2, 5, 3, 2))
	flush()
	g.crashAndReopen(t)
	check("destaged, after a crash", 0, ends(1, 2, 2, 5, 3, 2))
	g.b.AddHistory(memberLink, bucket, History{From: 2, Ends: ends(2, 5, 3, 2)})
	g.runSteps()
	check("added a shorter history", 2, ends(2, 5, 3, 2))
	over := false
	g.b.AddMissing(memberLink, bucket, nil, placement.Stamp{Ver: 4, Seq: 4}, func(err error) { over = err == nil })
	g.runSteps()
	flush()
	g.crashAndReopen(t)
	if check("sync point, after a crash", 2, ends(2, 5, 3, 2, 4, 4)); !over {
		t.Error("the sync point does not complete")
	}
	g.b.Discard(memberLink, func(placement.Bucket) bool { return true }, []placement.Family{1}, func(error) {})
	for range 3 {
		g.runSteps()
		g.b.StepDestage(0)
	}
	check("discarded", 0, nil)
	flush()
	g.crashAndReopen(t)
	check("discarded, after a crash", 0, nil)
}

// TestHistoryFromOldFormat reads a value that was written before there were histories.
func TestHistoryFromOldFormat(t *testing.T) {
	var l, m bucketProgress
	old := make([]byte, 16)
	old[0], old[8] = 7, 9
	if !l.parse(old) || l.Committed != ends(7, 9)[0] || l.history.From != 7 || !reflect.DeepEqual(l.history.Ends, ends(7, 9)) {
		t.Errorf("%+v", l)
	}
	if !m.parse(l.value()) || m.Committed != l.Committed || !reflect.DeepEqual(m.history, l.history) {
		t.Errorf("%+v, want %+v", m, l)
	}
	for _, n := range []int{0, 8, 15, 17, 32, 24 + 16*historyEnds + 16} {
		if m.parse(make([]byte, n)) {
			t.Errorf("a progress value of %d bytes is accepted", n)
		}
	}
}
