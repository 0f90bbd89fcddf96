package replica

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// TestListInsteadOfRecords checks that a member in sync that lacks more than rangeMax records of a bucket
// receives a list of missing blocks during opening (R10). The cluster state must record this before the link
// serves, so that this member is not kept in preference to the other. The member then copies the blocks and
// becomes complete.
func TestListInsteadOfRecords(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	w := newWorld(t, 9, 2, placement.Mirror)
	w.opened()
	c := w.chunkOf(0, 0)
	h := w.head(c)
	other := w.nodes[2-h.id]
	w.ok(w.write(h, c, 0, pattern(1, 4096)))
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool { return m.Kind == wire.Replicate }
	for k := range 20 {
		for i := range 16 {
			w.write(h, c+placement.Chunk(k*placement.Buckets), uint32(i*4096), pattern(byte(k+i), 4096))
		}
	}
	w.run(50 * time.Millisecond) // durable only at the head
	w.drop = nil
	for _, n := range w.nodes {
		n.stop(false)
	}
	w.auto = false
	for _, n := range w.nodes {
		n.start()
	}
	id := placement.LinkID{GMap: 1, Position: 0}
	serving := func() bool {
		for _, n := range w.nodes {
			for _, st := range n.s.Status() {
				if st.Link == id && st.Serving {
					return true
				}
			}
		}
		return false
	}
	for range 100 {
		w.run(20 * time.Millisecond)
		if serving() {
			t.Fatal("the link is served, and nobody knows that a member misses blocks")
		}
	}
	if n := other.brick.MissingCount(id); n == 0 {
		t.Fatal("nothing is missing: the test shows nothing")
	}
	ver := w.link(id).config.Ver
	w.auto = true
	w.until("it is agreed who misses something", time.Second, func() bool { return w.link(id).filling != 0 })
	w.until("the link is served", time.Second, serving)
	if l := w.link(id); l.config.Ver != ver || l.filling != placement.Members(0).With(1) && l.filling != placement.Members(0).With(0) {
		t.Errorf("ver %d after %d, filling %v", l.config.Ver, ver, l.filling)
	}
	w.until("it is whole", 20*time.Second, func() bool { return w.link(id).filling == 0 && other.brick.MissingCount(id) == 0 })
	w.same()
}

// failWithOneAhead overwrites the returned chunk and others, and stops all nodes. Only the second has the new records, which are too many to resend.
func (w *world) failWithOneAhead() placement.Chunk {
	c, head := w.chunkOf(0, 0), w.nodes[0]
	w.ok(w.write(head, c, 0, pattern(1, placement.ChunkSize)))
	w.run(100 * time.Millisecond)
	headBefore := head.disk.Crash(1)
	w.drop = func(_, to placement.NodeID, m *wire.Message) bool { return m.Kind == wire.Replicate && to > 2 }
	for i := range rangeMax + 1 {
		w.write(head, c+placement.Chunk(i/16*placement.Buckets), uint32(i%16*bs), pattern(byte(2+i), bs))
	}
	w.run(50 * time.Millisecond)
	for _, n := range w.nodes[1:] {
		n.stop(false)
	}
	head.back(headBefore) // its journal was the slowest
	return c
}

// TestListIsPassedOn lets a head get a list in place of records that a third member lacks too. That member must not keep its older blocks,
// whether it gets its own list at once, after further restarts, or when it rejoins. The list must not return to its source.
func TestListIsPassedOn(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	for name, disturb := range map[string]func(w *world, third *node){
		"at once": nil,
		"after a restart": func(w *world, _ *node) {
			w.nodes[0].stop(false)
			w.nodes[0].start()
		},
		"when it rejoins": func(w *world, third *node) {
			third.stop(false)
			w.exclude(third.id)
			w.opened()
			third.start()
		},
		"the source rejoins": func(w *world, third *node) {
			head, source := w.nodes[0], w.nodes[1]
			head.stop(false)
			head.start()
			w.opened()
			source.stop(false)
			w.exclude(source.id)
			w.opened()
			w.ok(w.write(head, w.chunkOf(0, 0)+100*placement.Buckets, 0, pattern(7, bs)))
			w.run(100 * time.Millisecond)
			for _, n := range []*node{head, third} {
				n.destage()
				n.stop(true)
				n.start()
			}
			w.opened()
			(&forgotten{world: w}).forget()
			source.start()
			w.until("the source rejoins", 10*time.Second, func() bool { return w.link(link10).config.InSync.Has(1) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 9, 3, placement.Mirror3)
			w.opened()
			c := w.failWithOneAhead()
			head, third := w.nodes[0], w.nodes[2]
			listed, copying := disturb == nil, false
			w.drop = func(_, to placement.NodeID, m *wire.Message) bool {
				return m.Link == link10 && (m.Kind == wire.Fetch && !copying || m.Kind == wire.Missing && to == third.id && !listed)
			}
			for _, n := range w.nodes {
				n.start()
			}
			w.until("the head has the list", 10*time.Second, func() bool { return w.link(link10).filling.Has(0) })
			if w.run(50 * time.Millisecond); disturb != nil {
				listed = true
				disturb(w, third)
			}
			w.until("the third member has its list", 10*time.Second, func() bool { return w.link(link10).filling.Has(2) })
			copying = true
			w.healed()
			w.same()
			w.want(head, c, 0, pattern(2, bs))
			if w.run(time.Second); head.brick.MarkCount(link10, 0) > 0 {
				t.Error("the head still stores the list")
			}
		})
	}
}

// TestListSparesTheOnlyGoodCopy lets a member pass a list on while an older block of that bucket is damaged there and on the list's source.
// The third member must not hide its good copy, and the link must open, whichever of the two is the head.
func TestListSparesTheOnlyGoodCopy(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	for _, head := range []placement.Member{0, 2} {
		t.Run(fmt.Sprint("head ", head), func(t *testing.T) {
			w := newWorld(t, 9, 3, placement.Mirror3)
			w.release = uint32(change.Release)
			w.apply()
			w.opened()
			old, data := w.chunkOf(0, 0)+100*placement.Buckets, pattern(77, bs)
			w.ok(w.write(w.nodes[0], old, 0, data))
			w.run(100 * time.Millisecond)
			for _, n := range w.nodes {
				n.destage()
			}
			w.failWithOneAhead()
			w.drop = nil
			for _, n := range w.nodes {
				n.start()
			}
			w.nodes[0].corrupt(t, data)
			w.nodes[1].corrupt(t, data)
			w.until("the first member has the list", 10*time.Second, func() bool { return w.link(link10).filling.Has(0) })
			l := w.link(link10)
			l.config.Head = head
			l.config.Ver++
			w.apply()
			w.run(time.Second)
			if slices.Contains(w.asked, Proposal{Kind: Complain, Link: link10, Member: 2, By: 0, Ver: l.config.Ver}) {
				w.excludeMembers(l, l.filling) // the controller chooses the member that is incomplete
				w.apply()
			}
			w.opened()
			w.run(time.Second)
			w.want(w.head(old), old, 0, data)
		})
	}
}

// fourMembers is a link with four members. The head has got a list from the second, and the other two are out of sync without it.
type fourMembers struct {
	*world
	chunk   placement.Chunk // is on the list
	copying bool            // the members can copy missing blocks
}

func newFourMembers(t *testing.T) *fourMembers {
	w := &fourMembers{world: newWorld(t, 9, 4, placement.Mirror3)}
	w.opened()
	w.add(link10, 4)
	w.healed()
	w.chunk = w.failWithOneAhead()
	listing := false
	w.drop = func(_, to placement.NodeID, m *wire.Message) bool {
		return m.Link == link10 && (m.Kind == wire.Fetch && !w.copying || m.Kind == wire.Missing && to > 2 && !listing)
	}
	for _, n := range w.nodes {
		n.start()
	}
	w.awaitList(0)
	w.leave(w.nodes[2:])
	listing = true
	return w
}

func (w *fourMembers) leave(nodes []*node) {
	for _, n := range nodes {
		n.stop(false)
		w.excludeMembers(w.link(link10), w.link(link10).on(n.id))
	}
	w.apply()
	w.run(time.Second)
}

func (w *fourMembers) awaitList(m placement.Member) {
	w.until("a member has its list", 10*time.Second, func() bool { return w.link(link10).filling.Has(m) })
	w.run(50 * time.Millisecond)
}

// TestListReachesFourthMember lets a member get the head's list while it rejoins, and then become the head of a fourth that lacks the same
// records. The fourth must not keep its older blocks, and the list's source must keep its own.
func TestListReachesFourthMember(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	w := newFourMembers(t)
	w.nodes[2].start()
	w.awaitList(2)
	w.leave(w.nodes[:2])
	w.ok(w.write(w.nodes[2], w.chunk+100*placement.Buckets, 0, pattern(7, bs)))
	w.nodes[3].start()
	w.awaitList(3)
	w.copying = true
	w.run(time.Second)
	w.nodes[0].start()
	w.nodes[1].start()
	w.healed()
	w.same()
	w.want(w.head(w.chunk), w.chunk, 0, pattern(2, bs))
}

// TestListCarriesEarlierVersions checks the history of a member that gets a list in place of records of two versions, all of which are
// in doubt on the sender. If the history lacked the first version's end, a member that returns with that record would seem to have diverged.
func TestListCarriesEarlierVersions(t *testing.T) {
	testenv.Long(t)
	testenv.NoRace(t)
	w, c, _ := written(t)
	head, other, bucket := w.nodes[0], w.nodes[1], placement.BucketOf(testFamily, c)
	image := other.disk.Crash(1)
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool { return m.Link != link10 && m.Kind == wire.Ack }
	w.write(other, w.chunkOf(1, 0), 0, pattern(2, 4096)) // it stays in doubt, so the journal does not show later records as committed
	w.run(time.Millisecond)
	w.ok(w.write(head, c, 0, pattern(3, 4096)))
	want := placement.Stamp{Ver: w.link(link10).config.Ver, Seq: 2}
	w.link(link10).config.Ver++
	w.apply()
	w.opened()
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool { return m.Kind == wire.Replicate }
	for i := range rangeMax {
		w.write(head, c+placement.Chunk(i*placement.Buckets), 0, pattern(byte(i), 4096))
	}
	w.run(50 * time.Millisecond)
	head.stop(true)
	other.back(image)
	w.drop = nil
	head.start()
	if ends := head.brick.History(link10, bucket).Ends; slices.Contains(ends, want) {
		t.Fatalf("the sender knows that %v is committed: the test shows nothing", want)
	}
	w.restartAll()
	if ends := other.brick.History(link10, bucket).Ends; !slices.Contains(ends, want) {
		t.Errorf("the history is %v, and lacks %v", ends, want)
	}
}

// TestListOfAnUnfinishedOpening gives one of three members a list, which commits a record that was never acknowledged. The third member
// then continues without that record. The first must start over when it returns, and must not report a loss.
func TestListOfAnUnfinishedOpening(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	w := newWorld(t, 1, 3, placement.Mirror3)
	w.release = uint32(change.DivergedCopies)
	w.apply()
	w.opened()
	c := w.chunkOf(0, 0)
	head, listed, third := w.nodes[0], w.nodes[1], w.nodes[2]
	w.ok(w.write(head, c, 0, pattern(1, 4096)))
	w.drop = func(_, to placement.NodeID, m *wire.Message) bool { return m.Kind == wire.Replicate && to == third.id }
	w.write(head, c, 0, pattern(2, 4096))
	w.run(10 * time.Millisecond)
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool { return m.Kind == wire.Replicate }
	for i := range rangeMax + 1 {
		w.write(head, c+placement.Chunk((i+1)*placement.Buckets), 0, pattern(byte(i), 4096))
	}
	w.run(50 * time.Millisecond)
	w.drop = func(_, to placement.NodeID, m *wire.Message) bool {
		return to == third.id && m.Link == link10 && m.Kind != wire.LinkControl
	}
	w.link(link10).config.Ver++
	w.apply()
	w.until("the list is stored", time.Second, func() bool { return w.link(link10).filling != 0 })
	head.stop(true)
	listed.stop(true)
	w.drop = nil
	w.exclude(head.id)
	w.exclude(listed.id)
	w.opened()
	listed.start()
	head.start()
	w.healed()
	if !slices.ContainsFunc(w.asked, func(p Proposal) bool { return p.Kind == Diverged }) {
		t.Error("no member has started over")
	}
	w.same()
}
