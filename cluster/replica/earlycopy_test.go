package replica

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta/change"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// earlyWorld returns a world whose link has 60 chunks, which are listed in pages of 10, and a function that sets whether the
// third node has room for more marks.
func earlyWorld(t *testing.T, seed uint64) (w *world, cs []placement.Chunk, setRoom func(bool)) {
	withEarlyPages(t, 10)
	w = newWorldOf(t, seed, 3, mirrored(t), func(uint32) []placement.NodeID { return []placement.NodeID{1, 2} })
	w.release = uint32(change.PacedMarks)
	w.apply()
	w.opened()
	cs, _ = w.chunks(0, 60)
	late := w.nodes[2].s.stores[0]
	d := &backlogged{spy: late.Store.(spy)}
	late.Store = d
	return w, cs, func(room bool) {
		if d.marks = 0; !room {
			d.marks = pendingMarksMax
		}
	}
}

// copiedEarly adds the third node, which has no room for a second page, and waits until it has copied a chunk.
func copiedEarly(w *world, c placement.Chunk, setRoom func(bool)) {
	setRoom(false)
	w.add(link10, 3)
	w.until("the blank member has a chunk", time.Second, func() bool {
		var sums brick.Sums
		return w.nodes[2].brick.Sums(placement.Key{Family: testFamily, Node: testEpoch, Chunk: c}, &sums) == nil && sums.Valid != 0
	})
	if !w.link(link10).config.Blank.Has(2) {
		w.t.Fatal("the member has joined already")
	}
}

// TestEarlyCopyIsKept checks that a blank member copies while the head lists, and copies again only what was written meanwhile.
func TestEarlyCopyIsKept(t *testing.T) {
	testenv.SlowRace(t)
	w, cs, setRoom := earlyWorld(t, 7)
	copiedEarly(w, cs[0], setRoom)
	w.run(time.Second)
	w.ok(w.write(w.nodes[0], cs[0], 0, pattern(200, bs)))
	fetches := 0
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool {
		if m.Kind == wire.Fetch {
			fetches++
		}
		return false
	}
	setRoom(true)
	w.healed()
	if w.same(); fetches > len(cs)-earlyPage+1 {
		t.Errorf("%d of %d chunks were fetched after the first page", fetches, len(cs))
	}
	w.want(w.nodes[2], cs[0], 0, pattern(200, bs))
}

// TestEarlyCopyOvertakenByAMark delays the reply to a fetch until the chunk has been written and marked again.
func TestEarlyCopyOvertakenByAMark(t *testing.T) {
	testenv.SlowRace(t)
	w, cs, setRoom := earlyWorld(t, 7)
	var reply *wire.Message
	questions := 0
	setRoom(false)
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool {
		if m.Kind == wire.LinkControl && m.Code == codeHasRoom {
			questions++
			setRoom(false)
		}
		if m.Kind != wire.Fetched || m.Key.Chunk != cs[0] || reply != nil {
			return false
		}
		c := *m
		c.Data, reply = slices.Clone(m.Data), &c
		for _, r := range c.Data {
			r.Buf.Retain()
		}
		return true
	}
	w.add(link10, 3)
	w.until("the head answers a fetch", time.Second, func() bool { return reply != nil })
	w.ok(w.write(w.nodes[0], cs[0], 0, pattern(200, bs)))
	setRoom(true)
	w.run(10 * roomPause) // the next page has the mark
	if questions != 1 {
		t.Fatalf("the member had room %d times", questions)
	}
	w.nodes[2].receive(1, w.nodes[0].life, reply)
	reply.Data.Release()
	w.drop = nil
	setRoom(true)
	w.healed()
	w.same()
	w.want(w.nodes[2], cs[0], 0, pattern(200, bs))
}

// TestEarlyCopyAfterABreak zeroes a copied chunk while the new member is disconnected. No list of the head names that chunk afterwards.
// The member's first attempt to discard its data fails.
func TestEarlyCopyAfterABreak(t *testing.T) {
	testenv.SlowRace(t)
	w, cs, setRoom := earlyWorld(t, 7)
	copiedEarly(w, cs[0], setRoom)
	st := w.nodes[2].s.stores[0]
	st.Store = &undiscardable{Store: st.Store}
	w.partition(1, 3)
	z := w.op(w.nodes[0], Zero, cs[0], 0, placement.ChunkSize)
	w.nodes[0].s.Do(&z.Op)
	w.ok(z)
	w.nodes[0].destage()
	w.heal(1, 3)
	setRoom(true)
	w.healed()
	w.same()
	w.want(w.nodes[2], cs[0], 0, make([]byte, placement.ChunkSize))
}

// TestEarlyCopyBesideWrites adds a member to a link whose chunks are being overwritten.
func TestEarlyCopyBesideWrites(t *testing.T) {
	testenv.CI(t)
	for seed := range uint64(5) {
		w, cs, _ := earlyWorld(t, seed)
		w.add(link10, 3)
		for i := 0; i < 2000 && w.link(link10).config.Blank != 0; i++ {
			w.ok(w.write(w.nodes[0], cs[w.rng.IntN(len(cs))], 0, pattern(byte(i), bs)))
			w.run(5 * time.Millisecond)
		}
		w.healed()
		w.same()
	}
}

// TestReturnAfterManyWrites checks that a member that has missed more than a page of chunks gets their marks before the sync points, and
// copies only those chunks.
func TestReturnAfterManyWrites(t *testing.T) {
	testenv.SlowRace(t)
	for _, breaks := range []bool{false, true} {
		w, cs, _ := earlyWorld(t, 7)
		head, away := w.nodes[0], w.nodes[1]
		missWrites(w, cs[:45])
		early, last, fetched := 0, 0, 0
		w.drop = func(_, _ placement.NodeID, m *wire.Message) bool {
			switch marks, _ := parseMarks(m, 0); {
			case m.Kind == wire.Fetch:
				fetched += m.Mask.Len()
			case m.Kind == wire.Missing:
				last += len(marks)
			case m.Kind == wire.LinkControl && m.Code == codeEarlyMarks:
				if early += len(marks); early == 5 {
					w.after(0, func() { w.write(head, cs[50], 0, pattern(201, bs)) })
				}
				if breaks && early == 25 {
					w.after(0, func() { w.partition(1, 2) })
					w.after(50*time.Millisecond, func() { w.heal(1, 2) })
				}
			}
			return false
		}
		away.start()
		w.healed()
		if w.same(); early < 46 || last > 0 || fetched != 46 {
			t.Errorf("the connection breaks: %t; %d marks came early and %d with the sync points; %d blocks were fetched", breaks, early, last, fetched)
		}
	}
}

// undiscardable is a brick whose next discard fails with a read error.
type undiscardable struct {
	Store
	failed bool
}

func (d *undiscardable) Discard(l placement.LinkID, buckets func(placement.Bucket) bool, families []placement.Family, done func(error)) {
	if !d.failed {
		d.failed = true
		done(syscall.EIO)
		return
	}
	d.Store.Discard(l, buckets, families, done)
}

// TestEarlyCopyOfARemovedMember checks that a brick reports a link of which it has only early copies, so that a start can discard them.
func TestEarlyCopyOfARemovedMember(t *testing.T) {
	w, cs, setRoom := earlyWorld(t, 7)
	w.nodes[2].s.SetFillRate(placement.ChunkSize)
	copiedEarly(w, cs[0], setRoom)
	w.nodes[2].destage()
	w.nodes[2].stop(true)
	w.nodes[2].frozen = true
	w.nodes[2].start()
	if links := w.nodes[2].brick.Links(); !slices.Contains(links, link10) {
		t.Errorf("the brick has the links %v", links)
	}
}

// TestEarlyMarksWithholdWritesInDoubt lists the marks of a member while one of them belongs to a write that is not committed.
func TestEarlyMarksWithholdWritesInDoubt(t *testing.T) {
	w, cs, _ := earlyWorld(t, 7)
	head := w.nodes[0]
	w.nodes[1].stop(true)
	w.exclude(2)
	w.opened()
	w.ok(w.write(head, cs[0], 0, pattern(200, bs)))
	l, bucket := head.s.member(link10), placement.BucketOf(testFamily, cs[0])
	open := w.write(head, cs[0]+placement.Buckets, 0, pattern(201, bs))
	source := &missedWrites{l: l, member: 1, buckets: []placement.Bucket{bucket}}
	marks, _, err := source.next(nil)
	if held := source.withheld(bucket); err != nil || len(marks) != 1 || len(held) != 1 || held[0].Key.Chunk != cs[0]+placement.Buckets {
		t.Errorf("%v are listed and %v withheld: %v", marks, held, err)
	}
	w.ok(open)
}

// missWrites lets the second node miss writes to some chunks.
func missWrites(w *world, cs []placement.Chunk) {
	w.run(10 * time.Millisecond)
	w.nodes[1].destage()
	w.nodes[1].stop(true)
	w.exclude(2)
	w.opened()
	for _, c := range cs {
		w.ok(w.write(w.nodes[0], c, 0, pattern(200, bs)))
	}
}

// TestEarlyMarksOfATail lets a member return with a record in doubt. A mark for that chunk cannot be destaged before the sync point,
// so it must not enter the journal while the head is listing.
func TestEarlyMarksOfATail(t *testing.T) {
	testenv.SlowRace(t)
	w, cs, _ := earlyWorld(t, 7)
	away := w.nodes[1]
	away.stop(true) // its journal does not show that the last write is committed
	w.exclude(2)
	w.opened()
	for _, c := range slices.Backward(cs) {
		w.ok(w.write(w.nodes[0], c, 0, pattern(200, bs)))
	}
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool { return m.Kind == wire.Missing }
	away.start()
	w.run(time.Second)
	away.destage()
	if parked, left := len(away.s.member(link10).early.parked), away.brick.Stats().PendingMissing; parked == 0 || left > 0 {
		t.Errorf("%d buckets have marks that wait in memory, and %d marks wait in the journal", parked, left)
	}
	w.drop = nil
	w.healed()
	w.same()
}

// TestMarksAreHandedOverEarly adds a member while another has been away for long. The marks for that one must reach the new member
// before the sync points, including those of writes in between.
func TestMarksAreHandedOverEarly(t *testing.T) {
	w, cs, _ := earlyWorld(t, 7)
	missWrites(w, cs[:45])
	late, syncPoints, questions := 0, false, 0
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool {
		switch {
		case m.Kind != wire.LinkControl:
		case m.Code == codeHistory:
			syncPoints = true
		case m.Code == codeMarks && syncPoints:
			late++
		case m.Code == codeHasRoom:
			if questions++; questions == 9 { // the pass over the marks has begun
				w.after(0, func() { w.write(w.nodes[0], cs[0]+placement.Buckets, 0, pattern(201, bs)) })
			}
		}
		return false
	}
	w.add(link10, 3)
	w.until("the member has joined", 5*time.Second, func() bool { return w.link(link10).config.InSync.Has(2) })
	w.run(time.Second)
	if w.nodes[2].destage(); late > 0 || w.nodes[2].brick.MarkCount(link10, 1) != 46 {
		t.Errorf("the new member has %d marks; %d messages came with the sync points", w.nodes[2].brick.MarkCount(link10, 1), late)
	}
}

// TestTwoMembersAskAtOnce checks that a member returns although a new member, which asks after it, never has room.
func TestTwoMembersAskAtOnce(t *testing.T) {
	w, cs, setRoom := earlyWorld(t, 7)
	missWrites(w, cs)
	setRoom(false)
	w.partition(1, 3)
	w.add(link10, 3)
	w.nodes[1].start()
	w.until("the head lists", time.Second, func() bool { return w.nodes[0].s.member(link10).earlyMarks[1] != nil })
	w.heal(1, 3)
	w.until("the member has returned", 5*time.Second, func() bool { return w.link(link10).config.InSync.Has(1) })
}

// TestEarlyMarksOutrunWrites checks that a member returns while hosts write more chunks than the head may list.
func TestEarlyMarksOutrunWrites(t *testing.T) {
	testenv.SlowRace(t)
	w, cs, _ := earlyWorld(t, 7)
	missWrites(w, cs)
	w.nodes[0].s.earlyMarksRate = throttle{rate: 100, at: w.nodes[0].s.now()}
	w.nodes[1].start()
	for i := 0; !w.link(link10).config.InSync.Has(1); i++ {
		if w.write(w.nodes[0], cs[i%len(cs)], 0, pattern(byte(i), bs)); i == 1000 {
			t.Fatal("the member does not return")
		}
		w.run(5 * time.Millisecond)
	}
	w.healed()
	w.same()
}

// TestHeadIsLostDuringEarlyMarks loses the head for good while it sends a returning member its marks, and continues with that member.
// The marks may hide only blocks that the member has in an obsolete version.
func TestHeadIsLostDuringEarlyMarks(t *testing.T) {
	w, cs, _ := earlyWorld(t, 7)
	head, away := w.nodes[0], w.nodes[1]
	missWrites(w, cs[:45]) // in the first block
	early := 0
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool {
		if marks, _ := parseMarks(m, 0); m.Kind == wire.LinkControl && m.Code == codeEarlyMarks {
			early += len(marks)
			return early > 25
		}
		return m.Kind == wire.Missing
	}
	away.start()
	w.until("some marks have arrived", 10*time.Second, func() bool { return early > 25 })
	w.run(100 * time.Millisecond)
	head.stop(true)
	c := &w.link(link10).config
	c.InSync, c.Blank, c.Head, c.Ver = placement.Members(0).With(1), placement.Members(0).With(0), 1, c.Ver+1
	w.apply()
	w.opened()
	hidden := 0
	for i, c := range cs {
		old, x := pattern(byte(i), placement.ChunkSize), w.read(away, c, 0, bs)
		if w.done(x); x.Status == wire.Medium && i < 45 {
			hidden++
		} else {
			w.want(away, c, 0, old[:bs])
		}
		w.want(away, c, bs, old[bs:])
	}
	if hidden != 25 {
		t.Errorf("%d blocks are hidden, want the 25 whose marks have arrived", hidden)
	}
}
