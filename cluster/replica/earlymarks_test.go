package replica

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/link"
	"petal/cluster/meta/change"
	"petal/cluster/wire"
	"petal/placement"
)

// lister is a brick that counts listings, and separately those made while the bucket's writes are held.
type lister struct {
	spy
	lists, held int
}

func (d *lister) Keys(f placement.Family, b placement.Bucket, from placement.Key, dst []placement.Key) ([]placement.Key, error) {
	if l := d.n.s.member(link10); l.mu.TryLock() {
		if _, _, v := l.m.Admit(b, d.n.w.now); v == link.Held {
			d.held++
		}
		l.mu.Unlock()
	}
	d.lists++
	return d.spy.Keys(f, b, from, dst)
}

// TestNewMemberDelaysNoWrites checks that a member added to a busy link receives its lists before the sync
// points, so that no write waits for a listing. The member must get all data, including chunks zeroed
// meanwhile, even if the connection breaks.
func TestNewMemberDelaysNoWrites(t *testing.T) {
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
