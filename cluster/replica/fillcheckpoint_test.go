package replica

import (
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/placement"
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
