package brick

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"petal/cluster/brick/pmap"
	"petal/placement"
)

// Links returns the links that have missing blocks, or for which BucketProgress reports at least one bucket.
func (b *Brick) Links() (known []LinkID) {
	b.progress.mu.Lock()
	for id := range b.progress.links {
		known = append(known, id)
	}
	b.progress.mu.Unlock()
	b.usageMu.Lock()
	known = slices.AppendSeq(known, maps.Keys(b.missingBlocks))
	b.usageMu.Unlock()
	slices.SortFunc(known, LinkID.Compare)
	return slices.DeleteFunc(slices.Compact(known), func(id LinkID) bool {
		none := b.MissingCount(id) <= 0
		b.BucketProgress(id, func(placement.Bucket, Progress) { none = false })
		return none
	})
}

// Discard erases everything that the brick stores for a link: the given families' data in the link's buckets,
// the link's marks and missing blocks, and the progress of its buckets. done is called when all of this is
// durable, which takes several destage batches. done must not block, and may be called before Discard returns
// if the brick has failed. The link's progress is erased last. If a crash interrupts the discard, Links
// therefore still returns the link. Until done is called, the link must have no prepared records and no
// records or reads in flight.
//
// Discard works in pieces so that other work can continue. It may wait for the drive.
func (b *Brick) Discard(link LinkID, buckets func(placement.Bucket) bool, families []placement.Family, done func(error)) {
	x := &discardCall{b: b, link: link, set: new(BucketSet), done: done}
	for i := range placement.Bucket(placement.Buckets) {
		if buckets(i) {
			x.set.Add(i)
		}
	}
	pending := b.pending.families()
	for _, f := range families {
		has := pending[f]
		if !has {
			err := b.scanBuckets(placement.Key{Family: f}, x.set, func(*pebble.Iterator, placement.Key) error { return errStop })
			if has = err == errStop; !has && err != nil {
				done(err)
				return
			}
		}
		if has && f != 0 {
			x.families = append(x.families, placement.Key{Family: f})
		}
	}
	x.journalNext()
}

// families returns the families that have records in the index.
func (x *pendingIndex) families() map[placement.Family]bool {
	found := map[placement.Family]bool{}
	for i := range x.shards {
		s := &x.shards[i]
		s.mu.Lock()
		for k := range s.chunks {
			found[k.Family] = true
		}
		s.mu.Unlock()
	}
	return found
}

type discardCall struct {
	b    *Brick
	link LinkID
	set  *BucketSet
	done func(error)

	mu       sync.Mutex
	families []placement.Key // families that may still have data, each with the chunk at which its next piece begins
	inFlight int
	failed   bool
}

const discardFamilies = 64 // families erased concurrently

// journalNext journals the next pieces. When no family is left, it journals the last piece, which
// erases the link itself.
func (x *discardCall) journalNext() {
	x.mu.Lock()
	n := min(len(x.families), discardFamilies)
	now := x.families[:n:n]
	x.families = x.families[n:]
	x.inFlight = n
	x.mu.Unlock()
	for _, from := range now {
		h := header{Type: typeDiscard, Key: from, Link: x.link, Seq: uint64(pieceEntries), Buckets: x.set}
		x.b.appendControl(h, func(rest *placement.Key, err error) { x.pieceDone(from.Family, rest, err) })
	}
	if n == 0 {
		x.b.appendControl(header{Type: typeDiscard, Link: x.link, Buckets: x.set}, func(_ *placement.Key, err error) {
			if err == nil {
				x.b.forgetProgress(x.link)
			}
			x.done(err)
		})
	}
}

// pieceDone is the pieceFunc for a piece of a family.
func (x *discardCall) pieceDone(f placement.Family, rest *placement.Key, err error) {
	if c := x.b.o.Cache; c != nil && err == nil && rest == nil {
		c.DropFamily(f)
	}
	x.mu.Lock()
	if rest != nil {
		x.families = append(x.families, *rest)
	}
	x.inFlight--
	first := err != nil && !x.failed
	x.failed = x.failed || err != nil
	over := x.inFlight == 0 && !x.failed
	x.mu.Unlock()
	if first {
		x.done(err)
	}
	if over {
		x.journalNext()
	}
}

// scanBuckets calls the function "do", in key order, for each of a family's map entries from the chunk from.Chunk on
// whose bucket is in the set. It stops when that function returns an error. It seeks past the other buckets.
func (b *Brick) scanBuckets(from placement.Key, set *BucketSet, do func(*pebble.Iterator, placement.Key) error) error {
	f := from.Family
	lo, hi := pmap.FamilyBounds(f)
	return b.pmap.Iterate(lo, hi, func(it *pebble.Iterator) error {
		for ok := it.SeekGE(binary.BigEndian.AppendUint64(lo[:5:5], uint64(set.Next(f, from.Chunk)))); ok; {
			k, err := pmap.ParseKey(it.Key())
			if err != nil {
				return err
			}
			at := set.Next(f, k.Chunk)
			if at > pmap.MaxChunk {
				break
			} else if at != k.Chunk {
				ok = it.SeekGE(binary.BigEndian.AppendUint64(lo[:5:5], uint64(at)))
				continue
			}
			if err := do(it, k); err != nil {
				return err
			}
			ok = it.Next()
		}
		return nil
	})
}

// redoDiscards completes, during Open, the discards that are in the journal but not in the map. It must do so
// before the brick serves, because a discarded link may since have been assigned to this brick again. The new
// member must not read data from before the discard, and a late discard must not erase the new member's marks.
// Erasing is safe at this point, because none of the link's later records is in the map yet.
func (b *Brick) redoDiscards() error {
	var all []*pendingRecord
	b.order.ready(func(p *pendingRecord) bool {
		if p.typ == typeDiscard {
			all = append(all, p)
		}
		return true
	})
	if len(all) == 0 {
		return nil
	}
	if err := b.finishScan(); err != nil {
		return err
	}
	for _, p := range all {
		for from := (&placement.Key{Family: p.key.Family}); from != nil; { // a crash may have restored entries before the record's chunk
			var err error
			if from, err = b.destageDiscard(p, *from); err != nil {
				return err
			}
		}
		b.discards.end(p)
	}
	return nil
}

// destageDiscard applies one record of a Discard to the map. The record erases either a piece of a family or
// the link's own state. A piece begins at the key "from". If the family has more entries, destageDiscard returns the next piece's key.
//
// During Open, the record is applied repeatedly until no entry remains, because applying it once may not be
// enough. A record that zeroes blocks can delete a map entry, and a crash can undo that deletion. The map may
// therefore hold more entries than it did when the discard's record was written.
func (b *Brick) destageDiscard(p *pendingRecord, from placement.Key) (rest *placement.Key, err error) {
	x := b.erase(p)
	defer x.batch.Close()
	for i := range b.pending.shards { // make reads in flight repeat their lookup
		s := &b.pending.shards[i]
		s.mu.Lock()
		s.destages++
		s.mu.Unlock()
	}
	if from.Family == 0 {
		err = b.eraseLink(x, p)
	} else {
		rest, err = x.buckets(from, p.buckets, p.stamp.Seq)
	}
	if rest != nil && p.onDestaged == nil {
		x.done = nil
	}
	if err == nil {
		err = x.apply()
	}
	return rest, err
}

// buckets erases a family's entries in a set of buckets, from the chunk from.Chunk on. The argument "most" limits their
// number; 0 means no limit. If entries remain, it returns the family and the chunk of the first.
func (x *erasure) buckets(from placement.Key, set *BucketSet, most uint64) (rest *placement.Key, err error) {
	n := uint64(0)
	var e pmap.Entry
	err = x.b.scanBuckets(from, set, func(it *pebble.Iterator, k placement.Key) error {
		if n++; n > most && most > 0 {
			rest = &placement.Key{Family: k.Family, Chunk: k.Chunk}
			return errStop
		}
		v, err := it.ValueAndErr()
		if err != nil {
			return pmap.WrapError(err)
		}
		if err := pmap.ParseEntry(v, &e); err != nil {
			return err
		}
		x.entry(k, &e)
		return errors.Join(x.batch.Delete(it.Key(), nil), listEntry(x.batch, k, true, false))
	})
	if err == errStop {
		return rest, nil
	}
	return nil, err
}

// eraseLink erases the link's marks, missing blocks and progress from the map. It keeps the progress of
// records that have been committed since the discard.
func (b *Brick) eraseLink(x *erasure, p *pendingRecord) error {
	link := p.progress.link
	b.usageMu.Lock()
	x.missing[link] = -b.missingBlocks[link]
	for space, n := range b.markedChunks {
		if space.link == link {
			x.marks[space] = -n
		}
	}
	b.usageMu.Unlock()
	for _, prefix := range []byte{keyMissing, keyMarks, keyVoidMarks, keyProgress} {
		lo, hi := linkBounds(prefix, link)
		if err := x.batch.DeleteRange(lo, hi, nil); err != nil {
			return err
		}
	}
	for _, l := range b.progress.buckets(link) {
		b.order.mu.Lock()
		none, value := l.Committed == placement.Stamp{}, l.value()
		b.order.mu.Unlock()
		if none {
			continue
		}
		if err := l.set(x.batch, value); err != nil {
			return err
		}
	}
	return nil
}

// resetProgress resets the progress of a link's buckets. It is called when the discard's record is durable.
func (b *Brick) resetProgress(link LinkID) {
	for _, l := range b.progress.buckets(link) {
		b.order.mu.Lock()
		l.Progress, l.history = Progress{}, History{}
		b.order.mu.Unlock()
	}
}

// forgetProgress frees the table of a link that has no progress, which takes 32 KiB. The destager calls it at the end of a Discard,
// when the map has no progress of the link, and all its earlier records are destaged.
func (b *Brick) forgetProgress(link LinkID) {
	all, o, x := b.progress.buckets(link), &b.order, &b.progress
	o.mu.Lock()
	used := slices.ContainsFunc(all, func(l *bucketProgress) bool { return !l.blank() })
	if !used {
		o.dirty = slices.DeleteFunc(o.dirty, func(l *bucketProgress) bool {
			l.dirty = l.link != link
			return !l.dirty
		})
	}
	o.mu.Unlock()
	x.mu.Lock()
	defer x.mu.Unlock()
	if !used && !slices.ContainsFunc(all, func(l *bucketProgress) bool { return len(l.staleRecords) > 0 }) {
		delete(x.links, link)
	}
}
