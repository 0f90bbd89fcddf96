package brick

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync/atomic"
	"time"

	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/journal"
	"petal/journal/vfs"
	"petal/placement"
)

// A read error proves nothing about the data, because a cable or a controller may fail for a moment. A brick therefore
// does not free or overwrite what it has failed to read (docs/internals/storage.md, Read errors):
//
//	the block is in    the destager
//	a data file        leaves it there, and continues (leaveInPlace)
//	the journal        postpones its chunk, and continues with the others (journalWaits)
//
// The journal must be trimmed at some time, so a block in it is given up once it has been failing for
// Options.GiveUpAfter. That is meant for bad sectors. A drive that reads nothing fails the brick sooner (readWatch).

// leaveInPlace changes a plan so that the blocks which it could not copy into its extent stay where they are. The chunk is
// then stored in slots, and each extent that it was to fill or to free is divided into slots.
func (x *reread) leaveInPlace(b *Brick) {
	p, e := x.plan, &x.plan.after
	for i := range e.Valid.All() {
		if e.Slot[i] = e.Place(i); x.bad>>i&1 != 0 {
			e.Slot[i] = p.from(i).slot
		}
	}
	number := e.Extent
	e.Kind, e.Extent, p.divided = pmap.KindFrags, 0, true
	p.divide(b, number, e)
	for _, q := range [...]*chunkPlan{p, p.child} {
		if q == nil {
			continue
		}
		q.slots = slices.DeleteFunc(q.slots, e.Uses)
		if at := slices.IndexFunc(q.freed, func(r extent.Freed) bool { return q.before.In(r.Extent) }); at >= 0 {
			q.freed = slices.Delete(q.freed, at, at+1)
			q.divide(b, q.before.Extent, e)
		}
	}
	b.reportBad(p.key, x.bad, x.cause)
	b.o.OnBad(p.key, x.bad)
}

// divide turns a used extent into a frag extent, and frees the slots that e does not use.
func (p *chunkPlan) divide(b *Brick, number uint64, e *pmap.Entry) {
	b.alloc.TakeAllSlots(number)
	for s := extent.Slot(number << 4); s.Extent() == number; s++ {
		if !e.Uses(s) {
			p.slots = append(p.slots, s)
		}
	}
}

// journalWaits holds the chunks whose records the destager could not read from the journal. The records stay pending, so
// reads still look for the data there, and a repair or a newer write ends the wait. Only the destager uses it.
type journalWaits map[placement.Key]journalWait

type journalWait struct {
	blocks      placement.Mask // they have failed in every attempt
	since, next int64          // times of the first attempt and of the next one, in nanoseconds of Options.Now
}

// holds reports whether a record must wait for the next attempt at its chunk.
func (w journalWaits) holds(p *pendingRecord, now int64) bool {
	waits := func(k placement.Key) bool { x, ok := w[k]; return ok && now < x.next }
	return len(w) > 0 && (waits(p.key) || p.twin != nil && waits(p.twin.key))
}

// failed decides whether a plan with bad blocks in the journal is postponed, or destaged without them. In the second case the map
// gets the checksums that the blocks should have, so a read returns a medium error and never older data.
func (w journalWaits) failed(b *Brick, x *reread) {
	p, now := x.plan, b.now()
	wait := w[p.key]
	if wait.blocks != x.bad {
		wait = journalWait{blocks: x.bad, since: now}
		b.reportBad(p.key, x.bad, x.cause)
	}
	b.o.OnBad(p.key, x.bad)
	lasted := time.Duration(now - wait.since)
	if x.cause == nil || lasted >= b.o.GiveUpAfter() {
		p.lost = x.bad
		return
	}
	wait.next = now + max(destageTick, lasted/8).Nanoseconds() // an attempt at a bad sector can take seconds
	w[p.key], p.postponed = wait, true
}

// reportLost reports the blocks that the batch has given up.
func (d *destager) reportLost(b *Brick) {
	var lost []Mark
	for _, p := range d.batch {
		if p.lost != 0 {
			lost = append(lost, Mark{Key: p.key, Mask: p.lost})
			b.stats.lostBlocks.Add(uint64(p.lost.Len()))
			b.o.Log.Error("blocks are lost because they could not be read back from the journal", "key", fmt.Sprint(p.key), "blocks", p.lost)
		}
	}
	if lost != nil {
		b.o.OnGiveUp(lost)
	}
}

// readWatch distinguishes bad sectors from a drive that reads nothing.
type readWatch struct {
	failed atomic.Pointer[place] // where a read has failed; nil once the drive has read something else
	since  time.Time             // when check first found that the drive reads nothing; used only by the destager
}

// note records a read error. A missing file or a lack of resources says nothing about the drive.
func (w *readWatch) note(at place, err error) {
	if !errors.Is(err, ErrCorrupt) && !errors.Is(err, fs.ErrNotExist) && !vfs.Full(err) {
		w.failed.Store(&at)
	}
}

// check probes the drive after a read error. It returns an error if the drive has read nothing for half of
// Options.GiveUpAfter. The brick is thus out of service before it or any of its readers gives up a block.
func (w *readWatch) check(b *Brick) error {
	at := w.failed.Load()
	if at == nil {
		return nil
	}
	switch err := b.probeReads(at); {
	case err == nil:
		w.since = time.Time{}
		w.failed.CompareAndSwap(at, nil)
	case w.since.IsZero():
		w.since = b.o.Now()
	case b.o.Now().Sub(w.since) >= b.o.GiveUpAfter()/2:
		return fmt.Errorf("brick: all reads have been failing for %v: %w", b.o.Now().Sub(w.since).Round(time.Second), err)
	}
	return nil
}

// probeReads reads a few scattered blocks from files of the same kind as a place, and returns nil if one of them is
// readable. A data file may have holes there, which are read without the drive, so the superblock must be readable too.
func (b *Brick) probeReads(at *place) error {
	buf := b.o.Pool.Get(placement.BlockSize)
	defer buf.Release()
	var err error
	for i := range superCopies {
		segment, file := at.pos.Segment, at.slot.Extent()/extent.PerFile
		if i%2 == 1 { // the error may be confined to one file, so try the first too
			segment, file = 0, 0
		}
		if at.kind == placeJournal {
			err = b.journal.ReadBlocks(journal.Position{Segment: segment}, 5*i, buf.Bytes()) // a segment has at least 16 blocks
		} else if err = b.readExtents(extent.Slot((file*extent.PerFile+uint64(i)*64)<<4), buf.Bytes()); err == nil || errors.Is(err, io.EOF) {
			_, err = b.superFile.ReadAt(buf.Bytes(), int64(i)*superStride)
		}
		if err == nil {
			break
		}
	}
	return err
}
