package replica

import (
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/placement"
	"petal/tools/testenv"
)

// setCheckpoints is a brick whose checkpoint the test sets.
type setCheckpoints struct {
	spy
	safe, last uint64
	asked      bool
}

func (s *setCheckpoints) Checkpoint() (safe, last uint64) {
	s.asked = true
	return s.safe, s.last
}

// TestFilledAwaitsLaterCheckpoint checks that the new member of a link with one copy needs another checkpoint if it
// stores a sync point or copies a block while it waits for the first. The writes of hosts do not extend the wait.
func TestFilledAwaitsLaterCheckpoint(t *testing.T) {
	testenv.PastLoss(t)
	for name, meanwhile := range map[string]func(*world, *linkMember, brick.Mark){
		"sync point": func(_ *world, l *linkMember, m brick.Mark) {
			l.runLocked(func() { l.addMissing(m.Bucket, nil) })
		},
		"copied block": func(w *world, l *linkMember, m brick.Mark) {
			before := l.backfill.copied
			l.store.AddMissing(l.id, m.Bucket, []brick.Mark{m}, placement.Stamp{}, func(error) {})
			w.until("the block is copied", 5*time.Second, func() bool { return l.backfill.copied > before })
		},
	} {
		t.Run(name, func(t *testing.T) {
			g := mirrored(t)
			g.Scheme = placement.Stripe
			w := newWorldOf(t, 1, 2, g, func(uint32) []placement.NodeID { return []placement.NodeID{1} })
			n, store := w.nodes[1], &setCheckpoints{last: 10}
			n.stop(false)
			n.startOn(func(s spy) Store { store.spy = s; return store })
			w.opened()
			cs, _ := w.chunks(0, 1)
			w.add(link10, n.id)
			w.until("the member waits for a checkpoint", 10*time.Second, func() bool { return store.asked })

			store.last = 20
			key := placement.Key{Family: testFamily, Node: testEpoch, Chunk: cs[0]}
			meanwhile(w, n.s.membersOf(link10)[0], brick.Mark{Key: key, Bucket: placement.BucketOf(key.Family, key.Chunk), Mask: 1})
			store.safe = 10
			w.run(4 * backfillRetry)
			if w.link(link10).filling == 0 {
				t.Fatal("the member is complete, although its last records are only in the journal")
			}
			store.safe, store.last = 20, 30
			w.healed()
		})
	}
}

// TestSparedFamilyIsListedAgain discards a link except for one family, while a chunk of it is missing. When the chunk becomes missing
// again, it must be listed. Otherwise the member would count as complete without it.
func TestSparedFamilyIsListedAgain(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	n := w.nodes[0]
	st, id := n.s.stores[0], placement.LinkID{GMap: 9}
	m := brick.Mark{Key: placement.Key{Family: 77, Node: 1}, Bucket: placement.BucketOf(77, 0), Mask: placement.Full}
	await := func(begin func(done func(error))) {
		ended := false
		begin(func(err error) {
			if ended = true; err != nil {
				t.Error(err)
			}
		})
		w.until("the brick has finished", time.Minute, func() bool {
			for n.brick.StepDestage(0) || n.brick.Step() {
			}
			return ended
		})
	}
	mark := func(done func(error)) { st.AddMissing(id, m.Bucket, []brick.Mark{m}, placement.Stamp{}, done) }
	await(mark)
	await(func(done func(error)) { st.Discard(id, func(placement.Bucket) bool { return true }, nil, done) })
	await(mark)
	if found, err := st.Missing(id, brick.Mark{}, make([]brick.Mark, 0, 2)); len(found) != 1 || err != nil || st.MissingCount(id) != placement.BlocksPerChunk {
		t.Errorf("%d blocks are missing, in the chunks %v; error %v", st.MissingCount(id), found, err)
	}
}
