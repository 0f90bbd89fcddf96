package replica

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/placement"
	"petal/tools/testenv"
)

// recording is a brick that records the chunks that are copied to it.
type recording struct {
	spy
	filled []placement.Chunk
}

func (d *recording) AppendFill(r *brick.Record) error {
	d.filled = append(d.filled, r.Key.Chunk)
	return d.spy.AppendFill(r)
}

// TestCopiesInAddressOrder checks that a member stores its missing chunks in the order of their addresses, although
// they are listed by bucket, and that the source reads them in runs.
func TestCopiesInAddressOrder(t *testing.T) {
	testenv.SlowRace(t)
	g, err := placement.NewUniform(1, placement.Mirror, []placement.Place{{Server: 1}, {Server: 2}}, 2)
	if err != nil {
		t.Fatal(err)
	}
	w := newWorldOf(t, 1, 2, g, g.Members)
	w.opened()
	w.nodes[1].stop(true)
	w.exclude(2)
	w.opened()
	var chunks []placement.Chunk
	for _, first := range []int{0, placement.Buckets / 2} { // the same buckets twice
		for i := range 3 * RunChunks {
			chunks = append(chunks, w.chunkOf(0, first+i))
			w.ok(w.write(w.nodes[0], chunks[len(chunks)-1], 0, pattern(byte(i+1), 65536)))
		}
	}
	w.nodes[0].destage()
	w.run(time.Second)
	before, d := w.nodes[0].brick.Stats().Reads, &recording{}
	w.nodes[1].startOn(func(s spy) Store { d.spy = s; return d })
	w.healed()
	if !slices.Equal(d.filled, chunks) {
		t.Errorf("copied %v, want %v", d.filled, chunks)
	}
	if reads := w.nodes[0].brick.Stats().Reads - before; reads == 0 || int(reads) > len(chunks)/4 {
		t.Errorf("the source read %d chunks with %d requests", len(chunks), reads)
	}
	w.same()
}

// listed is a brick that lacks the first chunks of a family, and counts the calls of Missing.
type listed struct {
	Store
	buckets, each int
	calls         int
}

func (d *listed) Missing(_ placement.LinkID, from brick.Mark, dst []brick.Mark) ([]brick.Mark, error) {
	d.calls++
	for b := from.Bucket; int(b) < d.buckets; b++ {
		for i := range d.each {
			k := placement.Key{Family: testFamily, Node: 1, Chunk: placement.Chunk(i*placement.Buckets + int(b))}
			if len(dst) < cap(dst) && (b > from.Bucket || placement.CompareKeys(k, from.Key) > 0) {
				dst = append(dst, brick.Mark{Bucket: b, Key: k, Mask: placement.Full})
			}
		}
	}
	return dst, nil
}

func (d *listed) MissingInBucket(id placement.LinkID, from brick.Mark, dst []brick.Mark) ([]brick.Mark, error) {
	dst, err := d.Missing(id, from, dst)
	return slices.DeleteFunc(dst, func(m brick.Mark) bool { return m.Bucket != from.Bucket }), err
}

// TestPassListsInBatches checks that a pass lists every chunk once and in order, with few calls of Missing.
func TestPassListsInBatches(t *testing.T) {
	for _, each := range []int{1, 2, 3, 4, 500} {
		d := &listed{buckets: 32, each: each}
		var got []placement.Chunk
		for x := new(missingPass); !x.begun || len(x.heads) > 0; {
			list, err := x.list(d, link10)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range list {
				got = append(got, m.Key.Chunk)
			}
		}
		if n := len(got); n != d.buckets*each || !slices.IsSorted(got) || len(slices.Compact(got)) != n {
			t.Errorf("%d in each bucket: listed %d chunks, or listed them out of order", each, n)
		}
		if most := d.buckets * (5 + each/8); d.calls > most {
			t.Errorf("%d in each bucket: %d calls of Missing, want at most %d", each, d.calls, most)
		}
	}
}

// overtaken is a brick whose first listing is empty, and is overtaken by a new version of the link.
type overtaken struct {
	Store
	l     *linkMember
	calls int
}

func (d *overtaken) Missing(placement.LinkID, brick.Mark, []brick.Mark) ([]brick.Mark, error) {
	if d.calls++; d.calls > 1 {
		return nil, syscall.EIO
	}
	d.l.ver++
	return nil, nil
}

// TestListingOfFormerVersion checks that an empty listing does not count for a later version, whose sync points may have
// made blocks missing.
func TestListingOfFormerVersion(t *testing.T) {
	testenv.PastLoss(t)
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	s := w.nodes[1].s
	l := s.member(link10)
	l.store.Store = &overtaken{Store: l.store.Store, l: l}
	s.c.Propose = func(p Proposal) { t.Errorf("proposed %+v", p) }
	l.lock()
	l.filling = l.filling.With(l.self)
	l.backfill.wake()
	l.unlockAndRun()
}

// fullFor is a brick that has no space for the copies of one link.
type fullFor struct {
	spy
	link    placement.LinkID
	refused int
	before  int // value of refused when a copy of another link was last stored
}

func (d *fullFor) AppendFill(r *brick.Record) error {
	if r.Link == d.link {
		d.refused++
		return syscall.ENOSPC
	}
	d.before = d.refused
	return d.spy.AppendFill(r)
}

// TestFullLinkCopiesLast checks that a link without space does not keep the others waiting with its lower addresses.
func TestFullLinkCopiesLast(t *testing.T) {
	testenv.SlowRace(t)
	const stuck = 8 * copiesFirst
	w := manyLinks(t, 2, 2, 2)
	w.opened()
	w.nodes[1].stop(true)
	w.exclude(2)
	w.opened()
	for i := range stuck {
		w.ok(w.write(w.nodes[0], w.chunkOf(0, i), 0, pattern(1, 4096)))
	}
	for i := range 2 * copiesFirst {
		w.ok(w.write(w.nodes[0], w.chunkOf(1, placement.Buckets+i), 0, pattern(2, 4096)))
	}
	w.run(time.Second)
	d := &fullFor{link: link10, before: -1}
	w.nodes[1].startOn(func(s spy) Store { d.spy = s; return d })
	queue := &w.nodes[1].s.stores[0].copyIn
	queue.in += copiesMax
	w.until("both links wait", 10*time.Second, func() bool { return len(queue.waiting) == 2 })
	queue.in -= copiesMax
	queue.next(copiesFirst)
	w.run(2 * time.Second)
	if d.refused < stuck || d.before < 0 || d.before >= stuck/2 {
		t.Errorf("the other link was complete after %d of %d refused copies", d.before, d.refused)
	}
	d.link = placement.LinkID{}
	w.healed()
	w.same()
}

// TestRebuildBeforeRebalance checks that a link with one complete copy goes before a link with two, whatever their addresses.
func TestRebuildBeforeRebalance(t *testing.T) {
	w := newWorld(t, 1, 3, placement.Mirror3)
	w.opened()
	l := w.nodes[0].s.member(link10)
	l.lock()
	defer l.unlockAndRun()
	turnAt := func(c placement.Chunk, filling placement.Members) turn {
		l.filling, l.backfill.list = filling.With(l.self), []brick.Mark{{Key: placement.Key{Family: testFamily, Chunk: c}}}
		return l.backfill.turn()
	}
	other := placement.Members(0).With(l.m.Config().InSync.Without(l.self).First())
	if rebuild, rebalance := turnAt(1000, other), turnAt(0, 0); rebuild.compare(rebalance) >= 0 {
		t.Errorf("the rebuild has the turn %v, and the rebalance %v", rebuild, rebalance)
	}
}
