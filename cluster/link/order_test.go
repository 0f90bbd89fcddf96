package link

import (
	"bytes"
	"testing"

	"petal/placement"
)

func at(ver, seq uint64) placement.Stamp { return placement.Stamp{Ver: ver, Seq: seq} }

// TestOtherVersionsCountForNothing checks R1: in every state, a message of another version changes nothing
// and gets no reply.
func TestOtherVersionsCountForNothing(t *testing.T) {
	config := func(ver uint64, in placement.Members) Event {
		return Event{Kind: EventConfig, Config: placement.Config{Ver: ver, InSync: in, Head: in.First()}, Index: ver}
	}
	for name, lead := range map[string]func(p *pair) (who, from int){
		"open, head":        func(p *pair) (int, int) { return 0, 1 },
		"open, not head":    func(p *pair) (int, int) { return 1, 0 },
		"opening, head":     func(p *pair) (int, int) { p.step(0, config(3, 3)); return 0, 1 },
		"opening, not head": func(p *pair) (int, int) { p.step(1, config(3, 3)); return 1, 0 },
		"out of sync":       func(p *pair) (int, int) { p.step(1, config(3, 1)); return 1, 0 },
	} {
		p := newPair(t, 2)
		p.openAll()
		p.step(0, config(2, 3))
		p.step(1, config(2, 3))
		p.write(0, 1) // in doubt at both
		for i := range 2 {
			p.durableOnly(i)
		}
		who, from := lead(p)
		m := p.m[who]
		before := m.AppendState(nil)
		for _, ver := range []uint64{m.Config().Ver - 1, m.Config().Ver + 1} {
			for kind := MsgReplicate; kind <= MsgRejoin; kind++ {
				msg := Msg{Kind: kind, Ver: ver, Bucket: 1, Stamp: at(2, 2), Prev: at(2, 1), Committed: at(2, 1), First: true, Last: true,
					List: []Entry{{1, at(2, 1)}}}
				if kind == MsgAck {
					msg.Stamp = at(2, 1)
				}
				want := OldVer
				if ver > m.Config().Ver {
					want = NewerVer
				}
				if v := m.Accept(placement.Member(from), &msg); (kind == MsgReplicate || kind == MsgRecover) && v != want {
					t.Errorf("%s: %s of ver %d at ver %d: %s", name, kind, ver, m.Config().Ver, v)
				}
				fx := m.Step(&Event{Kind: EventMessage, Member: placement.Member(from), Msg: &msg}, p.now)
				if len(fx) != 0 || !bytes.Equal(m.AppendState(nil), before) {
					t.Errorf("%s: %s of ver %d at ver %d: %v", name, kind, ver, m.Config().Ver, fx)
				}
			}
		}
	}
}

// durableOnly makes the next record durable without sending any messages.
func (p *pair) durableOnly(i int) {
	r := p.recs[i][0]
	p.recs[i] = p.recs[i][1:]
	p.m[i].Step(&Event{Kind: EventDurable, Rec: r}, p.now)
}

// TestOnlyTheNextRecord checks R3: a member accepts only the next record of a bucket, and only from its head.
// It acknowledges duplicates again.
func TestOnlyTheNextRecord(t *testing.T) {
	p := newPair(t, 3)
	p.openAll()
	p.write(0, 1)
	for i, c := range []struct {
		at   int
		from placement.Member
		s    placement.Stamp
		want Verdict
	}{
		{1, 0, at(1, 2), Take},
		{1, 0, at(1, 1), Duplicate},
		{1, 0, at(1, 3), Gap},
		{1, 0, at(2, 1), Gap},
		{1, 0, at(0, 9), Gap},
		{1, 0, at(1, 0), Gap},
		{1, 2, at(1, 2), Gap}, // not the head
		{0, 1, at(1, 2), Gap}, // to the head
	} {
		if v := p.m[c.at].Accept(c.from, &Msg{Kind: MsgReplicate, Ver: 1, Bucket: 1, Stamp: c.s}); v != c.want {
			t.Errorf("%d: %s from %d at %d: %s, want %s", i, c.s, c.from, c.at, v, c.want)
		}
	}
	for _, i := range []int{1, 0} { // the head goes last, so that it does not open together with the others
		p.m[i].Step(&Event{Kind: EventConfig, Config: placement.Config{Ver: 2, InSync: 7}, Index: 2}, p.now)
		if v := p.m[i].Accept(0, &Msg{Kind: MsgReplicate, Ver: 2, Bucket: 1, Stamp: at(2, 1)}); i == 1 && v != NotOpen {
			t.Errorf("before the link is open: %s", v)
		}
	}
}

// TestResendAfterReconnect checks R3: after a reconnection, the head resends the unacknowledged records in
// order, and commits them once the member has them.
func TestResendAfterReconnect(t *testing.T) {
	p := newPair(t, 2)
	p.openAll()
	p.write(0, 1)
	p.durable(0)
	p.durable(1)
	down := func(i int) { p.m[i].Step(&Event{Kind: EventDown, Member: placement.Member(1 - i)}, p.now) }
	p.lossy = true
	for range 3 {
		p.write(0, 1)
		p.durable(0)
	}
	p.lossy = false
	down(0)
	down(1)
	p.step(1, Event{Kind: EventUp, Member: 0})
	p.step(0, Event{Kind: EventUp, Member: 1})
	if len(p.recs[1]) != 3 || p.recs[1][0].Stamp != at(1, 2) || p.recs[1][2].Stamp != at(1, 4) {
		t.Fatalf("the member has got %v", p.recs[1])
	}
	for range 3 {
		p.durable(1)
	}
	if got := p.m[0].look(1).committed; got != at(1, 4) {
		t.Errorf("committed up to %s", got)
	}
}

// TestAckBeyondWhatWasSent checks R2: an acknowledgement of records that were never sent is ignored, and does
// not commit a later record.
func TestAckBeyondWhatWasSent(t *testing.T) {
	p := newPair(t, 2)
	p.openAll()
	p.write(0, 1)
	p.step(0, Event{Kind: EventMessage, Member: 1, Msg: &Msg{Kind: MsgAck, Ver: 1, Bucket: 1, Stamp: at(1, 9)}})
	p.write(0, 1)
	p.durable(0)
	p.durable(0)
	if got := p.m[0].look(1).committed; got != at(0, 0) {
		t.Errorf("committed up to %s, with nothing durable at the other member", got)
	}
}

// TestNoOpenWhileDiscarding checks R9: a record that is being discarded is neither reported as present nor
// committed during opening.
func TestNoOpenWhileDiscarding(t *testing.T) {
	p := newPair(t, 2)
	p.openAll()
	r := p.write(0, 1)
	p.durableOnly(0)
	p.durableOnly(1)
	m, ver := p.m[1], uint64(2)
	config := func(in placement.Members) []Effect {
		ver++
		fx := m.Step(&Event{Kind: EventConfig, Config: placement.Config{Ver: ver, InSync: in}, Index: ver}, p.now)
		m.Step(&Event{Kind: EventVersionRecorded, Ver: ver}, p.now)
		m.Step(&Event{Kind: EventDropped}, p.now)
		return fx
	}
	config(1)                                                                                            // out of sync, with the record as its tail
	sp := Msg{Kind: MsgSyncPoint, Ver: ver, Bucket: 1, Stamp: at(2, 1), Session: m.session, First: true} // a first part
	m.Step(&Event{Kind: EventMessage, Member: 0, Msg: &sp}, p.now)
	config(3)
	if m.State() != Settling {
		t.Fatalf("%s while a record is being given up", m.State())
	}
	m.Step(&Event{Kind: EventDiscarded, Rec: r}, p.now)
	if m.State() != Opening {
		t.Errorf("%s when it is given up", m.State())
	}
}

// TestRecoveredInOrder checks R3 and R10: during opening, a member accepts only the record that follows its
// last one.
func TestRecoveredInOrder(t *testing.T) {
	p := newPair(t, 2)
	p.openAll()
	p.write(0, 1)
	p.m[1].Step(&Event{Kind: EventConfig, Config: placement.Config{Ver: 3, InSync: 3}, Index: 3}, p.now)
	p.durableOnly(1)
	p.m[1].Step(&Event{Kind: EventVersionRecorded, Ver: 3}, p.now)
	p.m[1].Step(&Event{Kind: EventDropped}, p.now)
	for i, c := range []struct {
		prev, s placement.Stamp
		want    Verdict
	}{
		{at(1, 1), at(1, 2), Take},
		{at(1, 1), at(2, 1), Take},
		{at(1, 2), at(1, 3), Gap},
		{at(0, 0), at(1, 2), Gap},
		{at(0, 0), at(1, 1), Duplicate},
		{at(1, 1), at(3, 1), Gap}, // a record of the current ver cannot be recovered
	} {
		if v := p.m[1].Accept(0, &Msg{Kind: MsgRecover, Ver: 3, Bucket: 1, Stamp: c.s, Prev: c.prev}); v != c.want {
			t.Errorf("%d: %s after %s: %s, want %s", i, c.s, c.prev, v, c.want)
		}
	}
}

// TestNoCommitBeforeHeadIsDurable checks R4: a member does not commit a record that is not yet durable at the
// head, even when later records arrive.
func TestNoCommitBeforeHeadIsDurable(t *testing.T) {
	p := newPair(t, 2)
	p.openAll()
	first := p.write(0, 1)
	p.durable(1)
	p.write(0, 1)
	if got := p.m[1].look(1).committed; got != at(0, 0) {
		t.Errorf("the member has committed %s, the head nothing", got)
	}
	p.durable(0)
	p.write(0, 1)
	if got := p.m[1].look(1).committed; got != first.Stamp {
		t.Errorf("the member has committed %s, the head %s", got, first.Stamp)
	}
}

// TestNoRecordsBeforeSyncPoint checks R9: a member out of sync accepts records of a bucket only after it has
// stored a sync point of the current attempt.
func TestNoRecordsBeforeSyncPoint(t *testing.T) {
	p := newPair(t, 2)
	p.openAll()
	m := p.m[1]
	m.Step(&Event{Kind: EventConfig, Config: placement.Config{Ver: 2, InSync: 1}, Index: 2}, p.now)
	for m.dropping > 0 {
		m.Step(&Event{Kind: EventDropped}, p.now)
	}
	accepts := func(b placement.Bucket) Verdict {
		return m.Accept(0, &Msg{Kind: MsgReplicate, Ver: 2, Bucket: b, Stamp: at(2, 1)})
	}
	if v := accepts(1); m.State() != Out || v != OutOfDate {
		t.Fatalf("%s, before any sync point: %s", m.State(), v)
	}
	sp := Msg{Kind: MsgSyncPoint, Ver: 2, Bucket: 1, Stamp: at(1, 5), Session: m.session, First: true, Last: true}
	m.Step(&Event{Kind: EventMessage, Member: 0, Msg: &sp}, p.now)
	if v := accepts(1); v != OutOfDate {
		t.Errorf("before the sync point is stored: %s", v)
	}
	m.Step(&Event{Kind: EventSyncPointStored, Bucket: 1}, p.now)
	if v := accepts(1); v != Take {
		t.Errorf("of the bucket with a sync point: %s", v)
	}
	if v := accepts(2); v != OutOfDate {
		t.Errorf("of another one: %s", v)
	}
	m.Step(&Event{Kind: EventMessage, Member: 0, Msg: &Msg{Kind: MsgAsk, Ver: 2}}, p.now) // the head starts over
	if v := accepts(1); v != OutOfDate {
		t.Errorf("after the attempt: %s", v)
	}
}
