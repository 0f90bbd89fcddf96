package brick

import (
	"testing"
	"time"

	"petal/placement"
	"petal/tools/testenv"
)

// relocatedRig returns a brick with records in doubt whose journal has since wrapped around. Marks and a fill of the
// same chunk follow those records, as they do when a link reopens.
func relocatedRig(t *testing.T, masks []placement.Mask) (g *memberRig, held []*memberOp) {
	g = newMemberRig(1)
	if err := g.start(); err != nil {
		t.Fatal(err)
	}
	for i, m := range masks {
		o := g.enter(&memberOp{typ: typeWrite, key: placement.Key{Family: 1, Node: 1, Chunk: 7}, mask: m, stamp: placement.Stamp{Ver: 1, Seq: uint64(i + 1)}})
		if i == 1 {
			o.typ = typeZero
		}
		o.r = g.record(o)
		if err := g.b.Append(o.r); err != nil {
			t.Fatal(err)
		}
		held = append(held, o)
	}
	for _, typ := range []recordType{typeMarks, typeFill} {
		if err := g.localAt(typ, held[0].key, 0x0030); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 600 { // of 4 KiB and more, in a journal of 1 MiB
		o := g.enter(&memberOp{typ: typeWrite, key: placement.Key{Family: 1, Node: 1, Chunk: 8},
			mask: placement.Span(g.rng.IntN(16), 1), stamp: placement.Stamp{Ver: 1, Seq: uint64(i + 1)}})
		o.r = g.record(o)
		if err := g.b.Append(o.r); err != nil {
			t.Fatal(err)
		}
		o.r.Buf.Release()
		g.runSteps()
		if !o.done {
			t.Fatalf("the journal is full behind a record in doubt: %+v", g.b.Stats())
		}
		o.committed = true
		g.b.Commit(o.r)
		g.clock = g.clock.Add(time.Second)
		for g.b.StepDestage(0) {
		}
		if err := g.b.StepFlushMap(); err != nil {
			t.Fatal(err)
		}
	}
	if g.b.Stats().Relocated < 5 {
		t.Fatalf("%d records were relocated", g.b.Stats().Relocated)
	}
	return g, held
}

// TestRelocateUncommitted checks that records that are never committed do not fill the journal, and keep
// their contents and order through relocation and crashes.
func TestRelocateUncommitted(t *testing.T) {
	testenv.CI(t)
	masks := []placement.Mask{placement.Full, 0x00f0, 0x0f80, 0x8001}
	k := placement.Key{Family: 1, Node: 1, Chunk: 7}
	for _, commit := range []bool{true, false} {
		g, held := relocatedRig(t, masks)
		for range 2 { // restarts
			g.crash()
			if err := g.reopen(hold); err != nil {
				t.Fatal(err)
			}
			prepared, err := g.survivors()
			if err != nil || len(prepared) != len(masks) {
				t.Fatalf("%d in doubt: %v", len(prepared), err)
			}
			if err := g.readPrepared(prepared); err != nil {
				t.Fatal(err)
			}
			if err := g.verify(k); err != nil {
				t.Fatal(err)
			}
		}
		for _, o := range held {
			if commit {
				o.committed = true
				g.b.Commit(o.r)
				continue
			}
			o.gone = true
		}
		if !commit {
			g.discardPrepared(held)
			for _, o := range g.ops { // what was missing is there again
				o.gone = o.gone || o.typ == typeMissing
			}
			g.runSteps()
			w := g.enter(&memberOp{typ: typeWrite, key: k, mask: placement.Full, stamp: placement.Stamp{Ver: 2, Seq: 1}})
			w.r = g.record(w)
			if err := g.b.Append(w.r); err != nil {
				t.Fatal(err)
			}
			g.runSteps()
			w.committed = true
			g.b.Commit(w.r)
		}
		if err := g.verify(k); err != nil {
			t.Fatal(err)
		}
		if err := g.audit(); err != nil {
			t.Fatal(err)
		}
		if err := g.verify(k); err != nil {
			t.Fatal(err)
		}
	}
}
