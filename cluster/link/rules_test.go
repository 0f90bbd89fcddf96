package link

import (
	"testing"
	"time"

	"petal/placement"
	"petal/tools/testenv"
)

// TestLease checks when a lease takes effect, when it is too short for writes, and that its end acts as a
// restart (R5).
func TestLease(t *testing.T) {
	p := newPair(t, 1)
	m := p.m[0]
	want := func(at time.Duration, admit, read Verdict) {
		t.Helper()
		if _, _, v := m.Admit(0, at); v != admit {
			t.Errorf("at %v: admit: %s, want %s", at, v, admit)
		}
		if v := m.MayRead(0, false, at); v != read {
			t.Errorf("at %v: read: %s, want %s", at, v, read)
		}
	}
	p.step(0, Event{Kind: EventConfig, Config: placement.Config{Ver: 1, InSync: 1}, Index: 5})
	p.step(0, Event{Kind: EventLease, Until: 3 * time.Second, Index: 7})
	want(0, NotOpen, NotOpen) // index 7 is not applied, so the grant is not in effect
	p.step(0, Event{Kind: EventLease, Until: 4 * time.Second, Index: 9})
	p.step(0, Event{Kind: EventConfig, Config: placement.Config{Ver: 1, InSync: 1}, Index: 7})
	want(0, Take, Serve)
	want(2*time.Second, NoLease, Serve) // less than the admission window is left
	want(3*time.Second, NoLease, NoLease)
	if !m.StillMayRead(1, 3*time.Second-1) || m.StillMayRead(1, 3*time.Second) || m.StillMayRead(0, 0) {
		t.Error("a read after its lease, or its ver")
	}
	// A late renewal does not prevent the restart.
	p.now = 3 * time.Second
	p.step(0, Event{Kind: EventLease, Until: time.Minute, Index: 7})
	want(4*time.Second, NotOpen, NotOpen)
	p.step(0, Event{Kind: EventConfig, Config: placement.Config{Ver: 2, InSync: 1}, Index: 8})
	want(4*time.Second, Take, Serve)
}

// TestSoloAcknowledgesUnderALease checks that a record that becomes durable after the lease has ended stays
// in doubt until the next ver.
func TestSoloAcknowledgesUnderALease(t *testing.T) {
	p := newPair(t, 1)
	p.openAll()
	p.step(0, Event{Kind: EventLease})
	p.step(0, Event{Kind: EventConfig, Config: placement.Config{Ver: 2, InSync: 1}, Index: 2})
	p.step(0, Event{Kind: EventLease, Until: 10 * time.Second, Index: 2})
	r := p.write(0, 1)
	p.now = 10 * time.Second
	p.durable(0)
	if got := p.m[0].look(1).committed; got == r.Stamp || p.m[0].State() != Closed {
		t.Fatalf("committed %s while %s", got, p.m[0].State())
	}
	p.step(0, Event{Kind: EventConfig, Config: placement.Config{Ver: 3, InSync: 1}, Index: 3})
	if p.m[0].State() != Opening {
		t.Fatalf("%s without a lease", p.m[0].State())
	}
	p.step(0, Event{Kind: EventLease, Until: time.Minute, Index: 3})
	if got := p.m[0].look(1).committed; got != r.Stamp {
		t.Fatalf("committed %s", got)
	}
}

// proposals returns the proposals that m makes at a tick.
func proposals(m *Machine, now time.Duration) (all []Effect) {
	for _, e := range m.Step(&Event{Kind: EventTick}, now) {
		if e.Kind == EffectPropose {
			all = append(all, e)
		}
	}
	return all
}

// TestComplaint checks that the head complains only about a member that does not acknowledge
// (docs/internals/protocol.md, Exclusion).
func TestComplaint(t *testing.T) {
	p := newPair(t, 3)
	p.openAll()
	if got := proposals(p.m[0], time.Minute); len(got) != 0 {
		t.Fatalf("an idle head proposes %+v", got)
	}
	p.now = time.Minute
	p.write(0, 1)
	p.durable(0)
	p.durable(1)
	if got := proposals(p.m[0], time.Minute+1999*time.Millisecond); len(got) != 0 {
		t.Fatalf("too early: %+v", got)
	}
	got := proposals(p.m[0], time.Minute+2*time.Second)
	if len(got) != 1 || got[0].What != ProposeComplain || got[0].Member != 2 || got[0].Ver != 1 {
		t.Fatalf("proposes %+v", got)
	}
	p.durable(2)
	if got := proposals(p.m[0], 2*time.Minute); len(got) != 0 {
		t.Fatalf("after the acknowledgement: %+v", got)
	}
}

// TestBrickFailure checks that a member stops serving when a record cannot be made durable.
func TestBrickFailure(t *testing.T) {
	p := newPair(t, 2)
	p.openAll()
	p.write(0, 1)
	p.step(1, Event{Kind: EventDurable, Rec: p.recs[1][0], Failed: true})
	if p.m[1].State() != Closed {
		t.Fatalf("member is %s", p.m[1].State())
	}
	if got := proposals(p.m[1], 0); len(got) != 1 || got[0].What != ProposeComplain || got[0].Member != 1 {
		t.Fatalf("proposes %+v", got)
	}
}

// TestFailedUnderTheNextVersion checks that a member that reports a failed brick does not serve under the
// version in the report, even if that version arrived after the failure. The others may exclude the member
// immediately (R6).
func TestFailedUnderTheNextVersion(t *testing.T) {
	testenv.PastLoss(t)
	p := newPair(t, 2)
	p.openAll()
	p.step(1, Event{Kind: EventDurable, Failed: true})
	c := p.m[1].Config()
	c.Ver++
	for i := range p.m {
		p.step(i, Event{Kind: EventConfig, Config: c, Index: 2})
	}
	if got := proposals(p.m[1], 0); len(got) != 1 || got[0].What != ProposeComplain || got[0].Ver != c.Ver || p.m[1].State() != Closed {
		t.Errorf("it is %s, and proposes %+v", p.m[1].State(), got)
	}
}

// TestRepairedBrickReopens checks that a member whose brick recovers before it is excluded serves again under
// a new version.
func TestRepairedBrickReopens(t *testing.T) {
	p := newPair(t, 2)
	p.openAll()
	p.step(1, Event{Kind: EventDurable, Failed: true})
	p.step(1, Event{Kind: EventRepaired})
	if got := proposals(p.m[1], 0); p.m[1].State() != Closed || len(got) != 1 || got[0].What != ProposeReopen {
		t.Fatalf("it is %s, and proposes %+v", p.m[1].State(), got)
	}
}

// TestFailedBrickStaysOut checks that a member with a failed brick does not ask to rejoin even if it lacks
// nothing, because it could not store new records.
func TestFailedBrickStaysOut(t *testing.T) {
	for _, failed := range []bool{false, true} {
		p := newPair(t, 2)
		p.openAll()
		m := p.m[1]
		if failed {
			m.Step(&Event{Kind: EventDurable, Failed: true}, 0)
		}
		ver, asks := m.Config().Ver+1, 0
		for _, ev := range []Event{
			{Kind: EventConfig, Config: placement.Config{Ver: ver, InSync: placement.Members(0).With(0)}, Index: 2},
			{Kind: EventDropped},
			{Kind: EventMessage, Member: 0, Msg: &Msg{Kind: MsgAsk, Ver: ver}},
		} {
			for _, e := range m.Step(&ev, p.now) {
				if e.Kind == EffectSend && e.Msg.Kind == MsgRejoin {
					asks++
				}
			}
		}
		if (asks == 0) != failed {
			t.Errorf("brick failed %v: it asks %d times", failed, asks)
		}
	}
}

// TestWindow checks that a head respects the limit on records in flight.
func TestWindow(t *testing.T) {
	p := newPair(t, 2)
	p.m[0].o.Window = 3
	p.openAll()
	for range 3 {
		p.write(0, 1)
	}
	if _, _, v := p.m[0].Admit(2, 0); v != Held {
		t.Fatalf("the fourth: %s", v)
	}
	p.durable(0)
	p.durable(1)
	if _, _, v := p.m[0].Admit(2, 0); v != Take {
		t.Fatalf("after a commit: %s", v)
	}
}

// TestRestoreStopsAtAGap checks that Restore drops the records after a gap, which no member has acknowledged
// (R3).
func TestRestoreStopsAtAGap(t *testing.T) {
	st := func(v, s uint64) placement.Stamp { return placement.Stamp{Ver: v, Seq: s} }
	for _, c := range []struct {
		committed placement.Stamp
		prepared  []placement.Stamp
		kept      int
	}{
		{st(3, 4), []placement.Stamp{st(3, 5), st(3, 6)}, 2},
		{st(3, 4), []placement.Stamp{st(3, 6)}, 0},
		{st(3, 4), []placement.Stamp{st(3, 5), st(4, 1), st(4, 3)}, 2},
		{st(3, 4), []placement.Stamp{st(5, 1)}, 1},
		{st(0, 0), []placement.Stamp{st(2, 2)}, 0},
	} {
		m := New(Options{Copies: 2})
		var recs []Record
		for _, s := range c.prepared {
			recs = append(recs, Record{Bucket: 9, Stamp: s})
		}
		if kept := m.Restore(9, c.committed, recs); kept != c.kept {
			t.Errorf("%s then %v: keeps %d, want %d", c.committed, c.prepared, kept, c.kept)
		}
	}
}

// TestIllegalEdgePanics checks that an illegal transition panics with the names of both states.
func TestIllegalEdgePanics(t *testing.T) {
	defer func() {
		if got := recover(); got != "link: illegal transition from idle to open" {
			t.Errorf("got %v", got)
		}
	}()
	New(Options{Copies: 1}).become(Open)
}

// TestBlankMemberCopiesAll checks that the head makes a blank member copy everything, although it knows which
// records the slot's previous member had. It also checks that records do not list empty slots as excluded
// (R8).
func TestBlankMemberCopiesAll(t *testing.T) {
	for _, blank := range []bool{false, true} {
		p := newPair(t, 2)
		p.openAll()
		p.write(0, 1)
		p.durable(0)
		p.durable(1)
		config := func(ver uint64, c placement.Config) {
			c.Ver, c.InSync = ver, 1
			p.step(0, Event{Kind: EventConfig, Config: c, Index: ver})
		}
		config(2, placement.Config{Slots: 0b01})
		if r := p.write(0, 2); r.Excluded != 0 {
			t.Fatalf("the record names %#x", r.Excluded)
		}
		p.durable(0)
		c := placement.Config{Slots: 0b11}
		if blank {
			c.Blank = 0b10
		}
		config(3, c)
		var sent []Effect
		for _, e := range p.m[0].Step(&Event{Kind: EventMessage, Member: 1, Msg: &Msg{Kind: MsgRejoin, Ver: 3, Session: 1, First: true, Last: true}}, p.now) {
			if e.Kind == EffectSendSyncPoint {
				sent = append(sent, e)
			}
		}
		if len(sent) != 2 || sent[0].Blank != blank || sent[1].Blank != blank || blank && sent[0].Common != (placement.Stamp{}) {
			t.Errorf("blank %v: sync points %+v", blank, sent)
		}
	}
}
