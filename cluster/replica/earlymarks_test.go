package replica

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/meta/change"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// lister is a brick that counts listings, and separately those made while the bucket's writes are held.
type lister struct {
	spy
	lists, held int
}

func (d *lister) Keys(f placement.Family, b placement.Bucket, from placement.Key, dst []placement.Key) ([]placement.Key, error) {
	d.count(b)
	return d.spy.Keys(f, b, from, dst)
}

func (d *lister) List(f placement.Family, next func(placement.Chunk) placement.Chunk, from placement.Key, most int) ([]brick.Listed, error) {
	d.count(placement.BucketOf(f, next(from.Chunk)))
	return d.spy.List(f, next, from, most)
}

func (d *lister) count(b placement.Bucket) {
	if l := d.n.s.member(link10); l.mu.TryLock() {
		if _, _, v := l.m.Admit(b, d.n.w.now); v == link.Held {
			d.held++
		}
		l.mu.Unlock()
	}
	d.lists++
}

func withEarlyPages(t *testing.T, chunks int) {
	was := earlyPage
	earlyPage = chunks
	t.Cleanup(func() { earlyPage = was })
}

// TestNewMemberDelaysNoWrites checks that a member added to a busy link receives its lists before the sync
// points, so that no write waits for a listing. The member must get all data, including chunks zeroed
// meanwhile, even if the connection breaks.
func TestNewMemberDelaysNoWrites(t *testing.T) {
	testenv.SlowRace(t)
	withEarlyPages(t, 1)
	for _, breaks := range []bool{false, true} {
		w := newWorldOf(t, 7, 4, mirrored(t), func(uint32) []placement.NodeID { return []placement.NodeID{1, 2} })
		w.opened()
		cs, _ := w.chunks(0, 40)
		head := w.nodes[0]
		d := &lister{spy: head.s.stores[0].Store.(spy)}
		head.s.stores[0].Store = d
		stop := w.load(link10)
		zero := func(i int) {
			z := w.op(head, Zero, cs[i], 0, placement.ChunkSize)
			head.s.Do(&z.Op)
			w.ok(z)
		}
		parts := 0
		w.drop = func(_, _ placement.NodeID, m *wire.Message) bool {
			if m.Kind == wire.LinkControl && m.Code == codeEarlyMarks {
				if parts++; parts == 20 {
					w.after(0, func() { zero(10) })
				}
				if breaks && parts == 30 {
					w.after(0, func() { w.partition(1, 3) })
					w.after(50*time.Millisecond, func() { w.heal(1, 3) })
				}
			}
			return false
		}
		w.add(link10, 3)
		w.healed()
		if parts < 40 || d.lists < 40 || d.held > 0 {
			t.Errorf("connection breaks: %t: %d parts, %d lists, %d of them while writes are held", breaks, parts, d.lists, d.held)
		}
		stop()
		w.want(w.nodes[2], cs[10], 0, make([]byte, placement.ChunkSize))
	}
}

// TestEarlyMarksOneLinkAtATime checks that a node with new members in several links lists one link at a time,
// and that an empty new member does not list its own blocks.
func TestEarlyMarksOneLinkAtATime(t *testing.T) {
	testenv.SlowRace(t)
	w := manyLinks(t, 3, 2, 9)
	w.opened()
	var links []placement.LinkID
	for p := uint32(0); p < 9; p += 3 { // those of nodes 1 and 2
		links = append(links, placement.LinkID{GMap: 1, Position: p})
		w.chunks(p, 20)
	}
	late := w.nodes[2]
	d := &lister{spy: late.s.stores[0].Store.(spy)}
	late.s.stores[0].Store = d
	var order []placement.LinkID
	parts := 0
	w.drop = func(_, to placement.NodeID, m *wire.Message) bool {
		if to == late.id && m.Kind == wire.LinkControl && m.Code == codeEarlyMarks {
			order = append(order, m.Link)
			parts++
		}
		return false
	}
	for _, id := range links {
		w.add(id, late.id)
	}
	w.healed()
	if order = slices.Compact(order); len(order) != len(links) || parts < 20*len(links) {
		t.Errorf("%d parts, of links in the order %v", parts, order)
	}
	if d.lists > 0 {
		t.Errorf("the newcomer looked %d times for what it has", d.lists)
	}
	w.same()
}

// TestEarlyMarksAndOldRelease checks that a member of a version without early marks receives everything with
// the sync point.
func TestEarlyMarksAndOldRelease(t *testing.T) {
	testenv.SlowRace(t)
	w := newWorldOf(t, 7, 3, mirrored(t), func(uint32) []placement.NodeID { return []placement.NodeID{1, 2} })
	w.release = uint32(change.EarlyMarks) - 1
	w.apply()
	w.opened()
	w.run(10 * time.Millisecond)
	w.chunks(0, 5)
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool {
		return m.Kind == wire.LinkControl && m.Code == codeEarlyMarks
	}
	w.add(link10, 3)
	w.healed()
	w.same()
}

// TestLateRejoin checks a new member's Rejoin that arrives after the head has opened the next version, which
// the member has not applied. The member would ignore lists sent at that point, and would never get them
// again.
func TestLateRejoin(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	w := newWorldOf(t, 7, 4, mirrored(t), func(uint32) []placement.NodeID { return []placement.NodeID{1, 2} })
	w.opened()
	cs, data := w.chunks(0, 10)
	head, late := w.nodes[0], w.nodes[2]
	var wish *wire.Message
	w.drop = func(from, _ placement.NodeID, m *wire.Message) bool {
		if m.Kind != wire.Rejoin || from != late.id || wish != nil {
			return false
		}
		c := *m
		c.Body = slices.Clone(m.Body)
		wish = &c
		return true
	}
	w.add(link10, late.id)
	w.until("it asks", time.Second, func() bool { return wish != nil })
	late.frozen = true
	w.link(link10).config.Ver++
	w.apply()
	w.until("the head goes on", time.Second, func() bool {
		l := head.s.member(link10)
		l.lock()
		defer l.unlockAndRun()
		return l.ver > wish.Ver && l.m.State() == link.Open
	})
	head.receive(late.id, late.life, wish)
	w.run(100 * time.Millisecond)
	late.frozen = false
	w.healed()
	for i, c := range cs {
		w.want(late, c, 0, data[i])
	}
	w.same()
}

// TestSecondAttemptKeepsNothing lets a new member receive a write in its first attempt to join. While it is disconnected, the whole
// bucket is zeroed, which leaves nothing on the head that a list would name. A member that cannot list its own blocks must not join.
func TestSecondAttemptKeepsNothing(t *testing.T) {
	testenv.PastLoss(t)
	t.Run("it lists its blocks", func(t *testing.T) { secondAttempt(t, false) })
	t.Run("it cannot read its map", func(t *testing.T) { secondAttempt(t, true) })
}

// keyless is a brick that cannot list the keys of a bucket.
type keyless struct{ spy }

func (keyless) Keys(placement.Family, placement.Bucket, placement.Key, []placement.Key) ([]placement.Key, error) {
	return nil, syscall.EIO
}

func secondAttempt(t *testing.T, fails bool) {
	w := newWorldOf(t, 7, 3, mirrored(t), func(uint32) []placement.NodeID { return []placement.NodeID{1, 2} })
	w.opened()
	cs, _ := w.chunks(0, 2)
	head, later, joining := w.nodes[0], cs[0]+placement.Buckets, false
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool { // keeps the attempt from ending
		joining = joining || m.Kind == wire.Missing
		return m.Kind == wire.Missing && m.Bucket == placement.BucketOf(testFamily, cs[1])
	}
	w.add(link10, 3)
	w.until("the member joins", 5*time.Second, func() bool { return joining })
	w.run(100 * time.Millisecond)
	w.ok(w.write(head, later, 0, pattern(9, bs)))
	w.run(100 * time.Millisecond)
	var sums brick.Sums
	if err := w.nodes[2].brick.Sums(placement.Key{Family: testFamily, Node: testEpoch, Chunk: later}, &sums); err != nil || sums.Valid != 1 {
		t.Fatalf("the new member has the blocks %#x: %v", sums.Valid, err)
	}
	w.partition(1, 3)
	for _, c := range []placement.Chunk{cs[0], later} {
		z := w.op(head, Zero, c, 0, placement.ChunkSize)
		head.s.Do(&z.Op)
		w.ok(z)
	}
	head.destage()
	w.drop = nil
	if w.heal(1, 3); fails {
		st := w.nodes[2].s.stores[0]
		st.Store = keyless{st.Store.(spy)}
		if w.run(10 * time.Second); !w.link(link10).config.Blank.Has(2) {
			t.Error("the member has joined with an incomplete list of missing blocks")
		}
		w.nodes[2].stop(false)
		w.nodes[2].start()
	}
	w.healed()
	w.want(w.nodes[2], later, 0, make([]byte, bs))
}

// backlogged is a brick that reports a backlog of marks.
type backlogged struct {
	spy
	marks int
}

func (d *backlogged) Stats() brick.Stats {
	s := d.spy.Stats()
	s.PendingMissing = d.marks
	return s
}

// TestEarlyMarksWaitForRoom checks that a head sends no further page while the new member has a backlog, and that the writes of
// that time reach the member with the pages, not with the sync points. If the head forgets these writes, it lists the link again.
func TestEarlyMarksWaitForRoom(t *testing.T) {
	testenv.CI(t)
	withEarlyPages(t, 10)
	for _, forgets := range []bool{false, true} {
		w := newWorldOf(t, 7, 3, mirrored(t), func(uint32) []placement.NodeID { return []placement.NodeID{1, 2} })
		w.release = uint32(change.PacedMarks)
		w.apply()
		w.opened()
		cs, _ := w.chunks(0, 40)
		head, late := w.nodes[0].s.stores[0], w.nodes[2].s.stores[0]
		d := &backlogged{late.Store.(spy), pendingMarksMax}
		late.Store = d
		early, last := 0, 0
		w.drop = func(_, _ placement.NodeID, m *wire.Message) bool {
			if marks, _ := parseMarks(m, 0); m.Kind == wire.Missing {
				last += len(marks)
			} else if m.Kind == wire.LinkControl && m.Code == codeEarlyMarks {
				early += len(marks)
			}
			return false
		}
		w.add(link10, 3)
		if w.run(5 * time.Second); early != earlyPage {
			t.Errorf("%d marks were sent to a member without room", early)
		}
		for i := range 30 { // chunks before and after the position of the pass, and new ones
			w.ok(w.write(w.nodes[0], w.chunkOf(0, 2*i), 0, pattern(200, bs)))
		}
		for forgets && head.history.first < head.history.next {
			head.history.forget()
		}
		d.marks = 0
		w.healed()
		want := len(cs) + 10 + 30 // all chunks, and the writes
		if forgets {
			want = 2*earlyPage + len(cs) + 10 // the first page of the second pass makes the member start over
		}
		if early != want || last != 0 {
			t.Errorf("the head forgets: %t; %d marks were sent early, want %d, and %d with the sync points", forgets, early, want, last)
		}
		w.same()
	}
}

// unlistable is a brick whose first listing fails.
type unlistable struct {
	spy
	failed bool
}

func (d *unlistable) List(f placement.Family, next func(placement.Chunk) placement.Chunk, from placement.Key, most int) ([]brick.Listed, error) {
	if !d.failed {
		d.failed = true
		return nil, syscall.EIO
	}
	return d.spy.List(f, next, from, most)
}

// TestEarlyMarksAfterAnError checks that the head repeats a listing by itself, because the member does not ask again.
func TestEarlyMarksAfterAnError(t *testing.T) {
	testenv.SlowRace(t)
	w := newWorldOf(t, 7, 3, mirrored(t), func(uint32) []placement.NodeID { return []placement.NodeID{1, 2} })
	w.opened()
	w.chunks(0, 5)
	head := w.nodes[0].s.stores[0]
	d := &unlistable{spy: head.Store.(spy)}
	head.Store = d
	w.add(link10, 3)
	w.healed()
	if w.same(); !d.failed {
		t.Error("nothing was listed")
	}
}

// TestEarlyMarksWhileAnotherLinkIsListed lets two links take turns, because their new member has no room. The head's history keeps only
// the records of the last seconds. Neither link may have to start over.
func TestEarlyMarksWhileAnotherLinkIsListed(t *testing.T) {
	testenv.SlowRace(t)
	withEarlyPages(t, 10)
	w := manyLinks(t, 3, 2, 9)
	w.release = uint32(change.PacedMarks)
	w.apply()
	w.opened()
	head, late := w.nodes[0].s.stores[0], w.nodes[2].s.stores[0]
	d := &backlogged{late.Store.(spy), pendingMarksMax}
	late.Store = d
	early, links := 0, []uint32{0, 3}
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool {
		if marks, _ := parseMarks(m, 0); m.Kind == wire.LinkControl && m.Code == codeEarlyMarks {
			early += len(marks)
		}
		return false
	}
	for _, p := range links {
		w.chunks(p, 30)
	}
	for _, p := range links {
		w.add(placement.LinkID{GMap: 1, Position: p}, 3)
	}
	w.run(time.Second)
	w.ok(w.write(w.nodes[0], w.chunkOf(links[0], 0), 0, pattern(200, bs)))
	w.run(1500 * time.Millisecond)
	for head.history.first < head.history.next {
		head.history.forget()
	}
	d.marks = 0
	w.healed()
	if w.same(); early != 2*30+1 {
		t.Errorf("%d marks were sent for 60 chunks and one write", early)
	}
}

func TestWorkerOrder(t *testing.T) {
	w := newWorld(t, 1, 1, placement.Stripe)
	x, order := worker{clock: w.nodes[0].s.c.Clock}, ""
	for _, name := range []string{"a", "b"} {
		x.add(func() {
			order += name
			x.addNext(func() { order += "+" })
		})
	}
	if w.run(time.Millisecond); order != "a+b+" {
		t.Errorf("the order is %s", order)
	}
}
