package replica

import (
	"fmt"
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

// slowLister is a brick whose listings take longer than a join may pause, as those of a bucket with many gigabytes do.
type slowLister struct{ lister }

func (d *slowLister) wait() {
	if d.lists < 20 { // otherwise attempts that keep timing out would never return to the test
		d.n.w.run(d.n.s.c.Times.Current().Complain * 3 / 2)
	}
}

func (d *slowLister) Keys(f placement.Family, b placement.Bucket, from placement.Key, dst []placement.Key) ([]placement.Key, error) {
	defer d.wait()
	return d.lister.Keys(f, b, from, dst)
}

func (d *slowLister) List(f placement.Family, next func(placement.Chunk) placement.Chunk, from placement.Key, most int) ([]brick.Listed, error) {
	defer d.wait()
	return d.lister.List(f, next, from, most)
}

// forgotten is a mirror whose second node is down, and has lost writes to one bucket. Its head has neither marks nor a memory of them.
type forgotten struct {
	*world
	chunks []placement.Chunk // of that bucket
	data   [][]byte
}

func newForgotten(t *testing.T, release change.Feature) *forgotten {
	return newForgottenOf(t, release, placement.Mirror)
}

func newForgottenOf(t *testing.T, release change.Feature, scheme placement.Scheme) *forgotten {
	withEarlyPages(t, 4)
	w := &forgotten{world: newWorld(t, 1, scheme.Copies(), scheme), data: make([][]byte, 9)}
	w.release = uint32(release)
	w.apply()
	w.opened()
	head, late := w.nodes[0], w.nodes[1]
	for i := range w.data {
		if w.chunks = append(w.chunks, w.chunkOf(0, 0)+placement.Chunk(i)*placement.Buckets); i > 0 && i < 8 {
			w.put(i, byte(i))
		}
	}
	w.ok(w.write(head, w.chunkOf(0, 1), 0, pattern(9, bs))) // this bucket needs no copy
	w.run(100 * time.Millisecond)
	late.destage()
	w.put(8, 8) // the member will have this chunk only in its tail
	image := late.disk.Crash(1)
	w.put(0, 20) // a new chunk
	copy(w.data[1], pattern(21, bs))
	w.ok(w.write(head, w.chunks[1], 0, w.data[1][:bs]))
	for i := 7; i <= 8; i++ { // these leave nothing on the head, and are not in the member's first page
		z := w.op(head, Zero, w.chunks[i], 0, placement.ChunkSize)
		head.s.Do(&z.Op)
		w.ok(z)
		clear(w.data[i])
	}
	w.run(100 * time.Millisecond)
	head.destage()
	late.back(image)
	w.exclude(late.id)
	w.opened()
	w.forget()
	return w
}

func (w *forgotten) put(i int, tag byte) {
	w.data[i] = pattern(tag, placement.ChunkSize)
	w.ok(w.write(w.nodes[0], w.chunks[i], 0, w.data[i]))
}

func (w *forgotten) forget() {
	for h := &w.nodes[0].s.stores[0].history; h.first < h.next; {
		h.forget()
	}
}

func (w *forgotten) verify() {
	w.t.Helper()
	w.healed()
	for i, c := range w.chunks {
		w.want(w.nodes[1], c, 0, w.data[i])
	}
}

// TestLargeBucketIsCopiedInFull checks that a member rejoins although the listings are slow, and that no write waits for one.
func TestLargeBucketIsCopiedInFull(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	w := newForgotten(t, change.PacedMarks)
	w.nodes[1].start()
	head, late := w.nodes[0].s.stores[0], w.nodes[1].s.stores[0]
	slow := &slowLister{lister{spy: head.Store.(spy)}}
	head.Store, late.Store = slow, keyless{late.Store.(spy)} // only the connection's reader would call Keys
	w.verify()
	if slow.lists == 0 || slow.held > 0 {
		t.Errorf("%d of %d listings have held writes", slow.held, slow.lists)
	}
	if got, most := w.nodes[1].status(link10).Copied, uint64(len(w.chunks)*placement.BlocksPerChunk); got > most {
		t.Errorf("%d blocks were copied, but the bucket has only %d", got, most)
	}
}

// TestWholeBucketKeepsTheOnlyCopy checks that a member keeps a block that the head is missing, but no outdated block of the same chunk.
func TestWholeBucketKeepsTheOnlyCopy(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	for _, release := range []change.Feature{change.EarlyMarks, change.PacedMarks} {
		t.Run(fmt.Sprint("release ", release), func(t *testing.T) {
			w := newForgotten(t, release)
			head, key := w.nodes[0], placement.Key{Family: testFamily, Node: testEpoch, Chunk: w.chunks[1]}
			head.brick.AddMissing(link10, placement.BucketOf(testFamily, key.Chunk), []brick.Mark{{Key: key, Mask: 2}}, placement.Stamp{}, func(error) {})
			w.run(100 * time.Millisecond)
			d := &lister{spy: head.s.stores[0].Store.(spy)}
			head.s.stores[0].Store = d
			w.nodes[1].start()
			if w.verify(); release == change.PacedMarks && d.held > 0 {
				t.Errorf("%d listings have held writes", d.held)
			}
		})
	}
}

// TestKnownBucketStaysKnown writes to a bucket that was current when the member asked to rejoin, at a head that cannot rely on its marks.
func TestKnownBucketStaysKnown(t *testing.T) {
	testenv.SlowRace(t)
	w := newForgotten(t, change.PacedMarks)
	head, c := w.nodes[0], w.chunkOf(0, 1)
	head.stop(true)
	head.start()
	w.opened()
	head.s.member(link10).resyncBound.lost = true
	d := &lister{spy: head.s.stores[0].Store.(spy)}
	head.s.stores[0].Store = d
	w.nodes[1].start()
	w.until("the head lists", 10*time.Second, func() bool { return d.lists > 0 })
	w.ok(w.write(head, c, 0, pattern(40, bs)))
	lists := head.s.member(link10).earlyMarks[1]
	w.nodes[1].s.member(link10).postEvent(link.Event{Kind: link.EventRepaired}) // the member repeats its request
	if w.run(50 * time.Millisecond); head.s.member(link10).earlyMarks[1] != lists {
		t.Error("the lists have started over")
	}
	w.verify()
	if w.want(w.nodes[1], c, 0, pattern(40, bs)); d.held > 0 {
		t.Errorf("%d listings have held writes", d.held)
	}
}

// fillingLister is a slowLister that at first misses too many chunks to spare them.
type fillingLister struct{ slowLister }

func (d *fillingLister) MissingInBucket(id placement.LinkID, from brick.Mark, dst []brick.Mark) ([]brick.Mark, error) {
	if d.held == 0 && cap(dst) == marksMax {
		return dst[:marksMax], nil
	}
	return d.spy.MissingInBucket(id, from, dst)
}

// TestBucketIsListedOnceTheHeadIsComplete checks that the next attempt reconsiders a bucket that the pages had to omit.
func TestBucketIsListedOnceTheHeadIsComplete(t *testing.T) {
	testenv.SlowRace(t)
	w := newForgotten(t, change.PacedMarks)
	head := w.nodes[0].s.stores[0]
	d := &fillingLister{slowLister{lister{spy: head.Store.(spy)}}}
	head.Store = d
	w.nodes[1].start()
	if w.verify(); d.held != 1 {
		t.Errorf("%d listings have held writes, want only that of the first attempt", d.held)
	}
}

// TestHidingIsInterrupted disturbs a member that has hidden only the first page of its chunks.
func TestHidingIsInterrupted(t *testing.T) {
	testenv.SlowRace(t)
	for name, disturb := range map[string]func(*forgotten){
		"hosts write":           func(w *forgotten) { w.put(2, 30) },
		"the head forgets":      func(w *forgotten) { w.put(2, 30); w.forget() },
		"the connection breaks": func(w *forgotten) { w.partition(1, 2); w.put(2, 30); w.heal(1, 2) },
		"the member restarts":   func(w *forgotten) { w.nodes[1].stop(true); w.nodes[1].start() },
		"the head restarts":     func(w *forgotten) { w.nodes[0].stop(true); w.nodes[0].start() },
		"the member cannot read its map": func(w *forgotten) {
			st := w.nodes[1].s.stores[0]
			st.Store = &unlistable{spy: st.Store.(spy)}
			if w.run(10 * time.Second); w.link(link10).config.InSync.Has(1) {
				w.t.Error("the member has joined with an incomplete list of missing blocks")
			}
			w.nodes[1].stop(false)
			w.nodes[1].start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newForgotten(t, change.PacedMarks)
			w.hideOnePage()
			disturb(w)
			w.verify()
		})
	}
}

// TestHeadIsLostDuringHiding forces a member into service that has hidden a part of a bucket. Its hidden blocks must fail
// instead of reading as zeros, and it must still have the bucket in which it has missed nothing.
func TestHeadIsLostDuringHiding(t *testing.T) {
	w := newForgotten(t, change.PacedMarks)
	late := w.nodes[1]
	w.hideOnePage()
	w.nodes[0].stop(true)
	w.exclude(w.nodes[0].id)
	c := &w.link(link10).config
	c.InSync, c.Blank, c.Head, c.Ver = placement.Members(0).With(1), placement.Members(0).With(0), 1, c.Ver+1
	w.apply()
	w.run(time.Second)
	w.want(late, w.chunkOf(0, 1), 0, pattern(9, bs))
	for i, chunk := range w.chunks[:7] { // the head had listed these
		x := w.read(late, chunk, 0, bs)
		if w.done(x); x.Status != wire.Medium {
			t.Errorf("a read of chunk %d, which was never copied, ends with %v", i, x.Status)
		}
	}
}

// hideOnePage starts the member, and runs until it has hidden the first page of its chunks.
func (w *forgotten) hideOnePage() {
	w.nodes[1].start()
	w.until("a page is hidden", 10*time.Second, func() bool {
		l := w.nodes[1].s.member(link10)
		return l != nil && l.early.hiding != nil && l.early.hiding.listed > 0 && !l.early.hiding.done
	})
}

// TestRejoinInParts checks that a head judges a Rejoin by all its parts. A bucket whose position it ignored would be copied in full.
func TestRejoinInParts(t *testing.T) {
	testenv.SlowRace(t)
	w := &forgotten{world: newWorld(t, 1, 2, placement.Mirror)}
	w.release = uint32(change.PacedMarks)
	w.apply()
	w.opened()
	for i := range link.ListMax + 2 {
		w.ok(w.write(w.nodes[0], w.chunkOf(0, i), 0, pattern(1, bs)))
	}
	w.run(100 * time.Millisecond)
	w.continueAlone()
	w.ok(w.write(w.nodes[0], w.chunkOf(0, link.ListMax+1), 0, pattern(2, bs)))
	w.forget()
	var codes []uint8
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool {
		if m.Kind == wire.Rejoin && m.Link == link10 {
			codes = append(codes, m.Code)
		}
		return false
	}
	w.nodes[1].start()
	w.healed()
	if copied := w.nodes[1].status(link10).Copied; copied != 1 || !slices.Contains(codes, codeLast) {
		t.Errorf("%d blocks were copied after a Rejoin with the codes %v, but 1 was missed", copied, codes)
	}
	w.same()
}
