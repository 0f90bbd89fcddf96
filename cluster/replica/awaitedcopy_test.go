package replica

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/meta/change"
	"petal/cluster/wire"
	"petal/placement"
	"petal/tools/testenv"
)

// damagedChunk is the index of the chunk that the method damage corrupts. It is not in the first page of the bucket.
const damagedChunk = 6

// damage corrupts a block on the head of which the absent member has a good copy. No scrub has seen that.
func (w *forgotten) damage() {
	w.nodes[0].corrupt(w.t.(*testing.T), w.data[damagedChunk][2*bs:3*bs])
}

func isDiverged(p Proposal) bool { return p.Kind == Diverged }

// TestAwaitedMemberIsKept checks when a member that must copy a whole bucket becomes a kept copy. It must have hidden no block by then.
func TestAwaitedMemberIsKept(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	for _, c := range []struct {
		name    string
		release change.Feature
		prepare func(*forgotten)
	}{
		{"damage in the bucket", change.LastingRepairs, func(*forgotten) {}},
		{"during an upgrade", change.DivergedCopies, func(*forgotten) {}},
		{"the head forgets during the join", change.LastingRepairs, func(w *forgotten) {
			l, passed := w.nodes[0].s.member(link10), false
			w.drop = func(_, _ placement.NodeID, m *wire.Message) bool {
				if m.Kind == wire.Rejoin && m.Link == link10 && !passed { // pass it on as if all buckets had been known
					passed = true
					var part link.Msg
					l.runLocked(func() { l.parse(m, &part); l.passRejoin(1, []link.Msg{part}) })
					return true
				}
				return false
			}
		}},
		{"the head is filling", change.LastingRepairs, func(w *forgotten) {
			key := placement.Key{Family: testFamily, Node: testEpoch, Chunk: w.chunks[damagedChunk]}
			w.nodes[0].brick.AddMissing(link10, placement.BucketOf(testFamily, key.Chunk), []brick.Mark{{Key: key, Mask: 1}}, placement.Stamp{}, func(error) {})
			w.link(link10).filling = placement.Members(0).With(0)
			w.apply()
			w.run(100 * time.Millisecond)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newForgotten(t, c.release)
			w.damage()
			c.prepare(w)
			w.auto = false
			w.nodes[1].start()
			w.run(10 * time.Second)
			asked := slices.Contains(w.asked, Proposal{Kind: Diverged, Link: link10, Member: 1, By: 1, Ver: w.link(link10).config.Ver})
			if hidden := w.nodes[1].brick.MissingCount(link10); !asked || hidden > 0 {
				t.Fatalf("the member has asked to be kept: %t; it has hidden %d blocks", asked, hidden)
			}
			w.put(damagedChunk, 50)
			w.auto, w.drop = true, nil // the member must repeat its proposal
			w.verify()
		})
	}
}

// TestHarmlessDamageKeepsNoCopy checks that a member rejoins if its whole bucket cannot hold the only good copy of a block.
func TestHarmlessDamageKeepsNoCopy(t *testing.T) {
	testenv.SlowRace(t)
	rejoins := func(w *forgotten) {
		w.nodes[1].start()
		if w.verify(); slices.ContainsFunc(w.asked, isDiverged) {
			w.t.Error("the copy was kept")
		}
	}
	t.Run("in another bucket", func(t *testing.T) {
		w := newForgotten(t, change.LastingRepairs)
		w.nodes[0].corrupt(t, pattern(9, bs))
		rejoins(w)
	})
	t.Run("a read error passes", func(t *testing.T) {
		w := newForgotten(t, change.LastingRepairs)
		st := w.nodes[0].s.stores[0]
		st.Store = &unreachable{st.Store.(spy), w.now + 5*time.Second}
		rejoins(w)
	})
	t.Run("a third member has the block", func(t *testing.T) {
		w := newForgottenOf(t, change.LastingRepairs, placement.Mirror3)
		w.damage()
		rejoins(w)
	})
}

// TestBadSectorKeepsCopy checks that a member is kept once the head's read errors have lasted.
func TestBadSectorKeepsCopy(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	w := newForgotten(t, change.LastingRepairs)
	st := w.nodes[0].s.stores[0]
	st.Store = &unreachable{st.Store.(spy), w.now + time.Hour}
	w.auto = false
	w.nodes[1].start()
	w.until("the member is kept", 2*st.s.c.Times.Current().GiveUp(), func() bool { return slices.ContainsFunc(w.asked, isDiverged) })
	if hidden := w.nodes[1].brick.MissingCount(link10); hidden > 0 {
		t.Errorf("the member has hidden %d blocks", hidden)
	}
}

// TestAwaitedMemberReportsLostWrites checks that a member that becomes a kept copy still reveals committed records that the head lacks.
func TestAwaitedMemberReportsLostWrites(t *testing.T) {
	testenv.PastLoss(t)
	w := newForgotten(t, change.LastingRepairs)
	w.damage()
	w.auto = false
	late, b := w.nodes[1], placement.BucketOf(testFamily, w.chunkOf(0, 1))
	late.start()
	h := w.nodes[0].brick.History(link10, b)
	last := h.Ends[len(h.Ends)-1]
	late.brick.AddHistory(link10, b, brick.History{Ends: []placement.Stamp{{Ver: last.Ver, Seq: last.Seq + 1}}})
	lost := false
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool { // the first history of that bucket gets lost
		first := !lost && m.Kind == wire.LinkControl && m.Code == codeCompare && m.Link == link10 && m.Bucket == b
		lost = lost || first
		return first
	}
	w.until("the member refuses to rejoin", 10*time.Second, func() bool { return slices.ContainsFunc(w.asked, isDiverged) })
	if p := w.asked[slices.IndexFunc(w.asked, isDiverged)]; !p.Lost {
		t.Errorf("%+v reports no loss", p)
	}
}
