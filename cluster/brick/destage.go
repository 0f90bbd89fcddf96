package brick

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/cluster/cache"
	"petal/journal"
	"petal/journal/vfs"
	"petal/placement"
)

// destager moves committed records from the journal to their extents and the map. It works in batches:
//
//  1. Choose records that are ready and old enough, keeping the records of a chunk together.
//  2. Plan each chunk by applying its records to its map entry. Blocks that a later record overwrites are
//     never written.
//  3. Write the blocks to their extents, sorted and coalesced.
//  4. Sync the data files that were written.
//  5. Commit one Pebble batch with the entries and the applied mark (the LSN up to which the map is complete).
//  6. Remove the records from the pending index, and mark freed extents as resting (see package extent).
//
// Several workers share the lookups of step 2 and the writes of step 3 (workers.go).
//
// The destager periodically flushes the map, and then releases the resting extents and trims the journal. A
// crash leaves one of these states:
//
//	before 4     blocks in extents may be torn, and the map has their old checksums;
//	             the data is read from the journal
//	before 5 is flushed
//	             the blocks in extents are new, but the map is old; the data is read
//	             from the journal
//	later        nothing is lost; replaying the records above the mark changes nothing
//
// This order gives three guarantees. The map never references data that is not on the drive. An extent is
// never reused while a crash could restore an entry that references it. No record is trimmed before its
// effect is durable in the map.
type destager struct {
	kick    chan struct{}
	batch   []*chunkPlan // plans in the slice's spare capacity are reused
	writes  []blockWrite
	rereads []reread
	runs    []vfs.Request
	parts   [][]byte       // memory of the runs
	dirty   []*extent.File // the files that the runs are written to
	writers int            // number of workers that write the next runs
	marked  journal.LSN    // the applied mark in the map
	flushed journal.LSN    // the applied mark at the last map flush
	flushAt time.Time
	value   []byte
	refs    cache.Refs             // scratch space for cached
	chosen  map[placement.Key]bool // the chunks that are in the batch

	unmarking map[memberKey]unmarking
	unlisting map[placement.Key][]byte // for each epoch that is being dropped, the key at which unlistEpoch continues
	moves     []*pendingRecord         // the moves that chooseChunks has found
	done      []*pendingRecord         // the records of the batch

	starved starvation
	waits   journalWaits

	checkpoint checkpoint

	extentWrites uint64 // value of the extent-write counter when dueAge last returned zero
	gaveBackAt   int64  // time of the last GiveBack, in nanoseconds of Options.Now
}

// Limits of a batch.
const (
	batchRecords  = 4096
	batchBytes    = 16 << 20
	writePartsMax = 256
	writeFilesMax = 256 // files written concurrently
)

// batchLimit returns the bytes at which a batch is full. A batch must be smaller than a segment of the journal, because
// no segment is freed before the batch ends (see throttle).
func batchLimit(o *Options) int {
	return int(min(batchBytes, max(o.SegmentBytes/4, 1<<20)))
}

// flushMap makes the map durable. It then frees the resting extents and trims the journal, because recovery
// does not need them any more.
func (b *Brick) flushMap() error {
	d := &b.destager
	if err := b.finishScan(); err != nil {
		return err
	}
	extents, slots := b.alloc.Resting()
	applied := b.order.finish(nil) // also advances past markers at the end of the journal, which belong to no batch
	if err := b.checkpointProgress(applied); err != nil {
		return err
	}
	if err := b.pmap.Flush(b.stop); err != nil {
		return err
	}
	b.stats.mapFlushes.Add(1)
	d.flushed, d.flushAt = applied, b.o.Now()
	d.checkpoint.reached.Store(uint64(applied))
	defer b.moves.flushed()
	if err := b.alloc.Release(extents, slots); err != nil {
		return err
	}
	b.journal.Trim(applied + 1)
	if b.o.OnCheckpoint != nil {
		b.o.OnCheckpoint(applied)
	}
	return b.o.checkJournalExists()
}

// flushAndGiveBack flushes the map and returns unneeded space to the file system.
func (b *Brick) flushAndGiveBack() error {
	if err := b.flushMap(); err != nil {
		return err
	}
	return b.alloc.GiveBack()
}

// drain destages all committed records and flushes the map. If the brick is closed before its map has been
// scanned, drain does nothing and the journal keeps all records.
func (b *Brick) drain() error {
	if b.alloc.ScanDeferred() && b.stopping() {
		return nil
	}
	for {
		n, err := b.destageBatch(1<<63 - 1)
		if err != nil {
			return err
		}
		if n == 0 {
			return b.flushAndGiveBack()
		}
	}
}

// destageBatch destages one batch of records created no later than upTo, and returns their number.
func (b *Brick) destageBatch(upTo int64) (n int, err error) {
	d := &b.destager
	if err := b.finishScan(); err != nil {
		return 0, err
	}
	if err := b.readWatch.check(b); err != nil {
		return 0, err
	}
	b.relocate()
	control := b.chooseChunks(upTo)
	if control != nil && len(d.batch) == 0 {
		return 1, b.destageControl(control)
	}
	if len(d.batch) == 0 {
		d.starved.postponed.Store(false)
		return 0, nil
	}
	b.throttle.beginBatch(b.now())
	defer func() {
		b.throttle.endBatch(b.now())
		for _, p := range d.batch {
			p.release()
		}
		d.batch = d.batch[:0]
		clear(d.writes)
		d.writes, d.rereads = d.writes[:0], d.rereads[:0]
	}()
	if err := d.planBatch(b); err != nil || len(d.batch) == 0 {
		return 0, err
	}
	d.queueWrites()
	d.reportLost(b)
	if err := b.writeBlocks(); err != nil {
		return 0, err
	}
	if err := b.applyBatch(); err != nil {
		return 0, err
	}
	b.stats.batches.Add(1)
	return len(d.done), nil
}

// chooseChunks fills the batch with the chunks of the oldest ready records. It stops at the first control
// record and returns it, unless an older record waits for unreadable data.
//
// All ready records of a chunk must go into one batch. After a crash, recovery may replay records whose
// effect is already in the map. If one of them is an extent-write, destaging only an older record of the
// chunk would overwrite the newer data in its extent.
func (b *Brick) chooseChunks(upTo int64) (control *pendingRecord) {
	d := &b.destager
	if clear(d.chosen); d.chosen == nil {
		d.chosen, d.waits = map[placement.Key]bool{}, journalWaits{}
	}
	now, skipped := b.now(), false
	records, bytes, limit := 0, 0, batchLimit(&b.o)
	// Destage no record that follows an unfinished extent-write in the journal. If a crash tears the
	// extent-write, recovery may have to undo those records too.
	before := journal.LSN(b.order.settled.Load()) + 1
	b.order.ready(func(p *pendingRecord) bool {
		if p.typ.control() {
			if p.LSN() < before && !skipped {
				control = p
			}
			return false
		}
		if d.waits.holds(p, now) {
			skipped = true
			return true
		}
		if p.created > upTo || records >= batchRecords || bytes >= limit {
			return false
		}
		records++
		bytes += p.dataBytes()
		if p.typ == typeMove {
			d.moves, bytes = append(d.moves, p), bytes+moveBytes
		} else if !d.chosen[p.key] {
			d.chosen[p.key] = true
			d.addPlan(p.key)
		}
		return true
	})
	d.collect(b, before)
	d.collectMoves(b, before)
	return control
}

// collect adds each chunk's ready records to its plan. There may be more of them than chooseChunks counted.
// If the batch becomes too large, its remaining chunks are left for the next batch.
func (d *destager) collect(b *Brick, before journal.LSN) {
	n, bytes := 0, 0
	for i, p := range d.batch {
		if bytes >= 2*batchLimit(&b.o) {
			break
		}
		s := b.pending.shard(p.key)
		s.mu.Lock()
		s.destages++
		p.records = s.beforeErase(s.chunks[p.key].collect(p.records, before))
		p.retainBuffers()
		s.mu.Unlock()
		for _, r := range p.records {
			bytes += r.dataBytes()
		}
		if len(p.records) > 0 { // empty if an older record of the chunk is not ready
			d.batch[n], d.batch[i] = p, d.batch[n]
			n++
		}
	}
	d.batch = d.batch[:n]
}

func (d *destager) addPlan(k placement.Key) *chunkPlan {
	n := len(d.batch)
	if d.batch = slices.Grow(d.batch, 1)[:n+1]; d.batch[n] == nil {
		d.batch[n] = new(chunkPlan)
	}
	p := d.batch[n]
	*p = chunkPlan{key: k, records: p.records[:0], bufs: p.bufs[:0], freed: p.freed[:0], slots: p.slots[:0], temp: p.temp[:0]}
	return p
}

// writeBlocks writes the queued blocks, sorted and coalesced, and syncs them.
func (b *Brick) writeBlocks() error {
	d := &b.destager
	slices.SortFunc(d.writes, func(x, y blockWrite) int {
		if x.to < y.to {
			return -1
		}
		return 1
	})
	for rest := d.writes; len(rest) > 0; {
		var err error
		if rest, err = b.buildRuns(rest); err == nil {
			err = b.writeRuns()
		}
		d.releaseRuns(&b.alloc.Files)
		if err != nil {
			return fmt.Errorf("brick: destage: %w", err)
		}
	}
	return nil
}

// writeMany writes to extents. Even an overwrite can hit a full file system or quota, because the file system
// may need space for its metadata. writeMany then waits for space, as the map does.
func (b *Brick) writeMany(runs []vfs.Request) error {
	for len(runs) > 0 {
		n, ticket := min(len(runs), watchedRuns), b.hangWatch.begin()
		err := vfs.WriteMany(runs[:n])
		b.hangWatch.end(ticket)
		if err == nil {
			runs = runs[n:]
		} else if !vfs.Full(err) || !b.awaitSpace() {
			return err
		}
	}
	return nil
}

// buildRuns groups a prefix of the sorted writes into runs of adjacent blocks, one request each, and opens
// their files. It returns the remaining writes. The runs may be written in any order, because they do not
// overlap and nothing depends on them before the sync.
func (b *Brick) buildRuns(w []blockWrite) (rest []blockWrite, err error) {
	d := &b.destager
	for len(w) > 0 {
		index := w[0].to.File()
		if n := len(d.dirty); n == 0 || d.dirty[n-1].Index() != index {
			f, err := b.tryFile(index, n)
			if f == nil {
				return w, err
			}
			d.dirty = append(d.dirty, f)
		}
		n := 1
		for n < len(w) && n < writePartsMax && w[n].to == w[n-1].to+1 && w[n].to.Extent()%extent.PerFile >= w[0].to.Extent()%extent.PerFile {
			n++
		}
		first := len(d.parts)
		d.addParts(w[:n])
		vec := d.parts[first:len(d.parts):len(d.parts)]
		d.runs = append(d.runs, vfs.Request{File: d.dirty[len(d.dirty)-1].File, Vec: vec, Off: w[0].to.Offset()})
		b.stats.destageWrites.Add(1)
		b.stats.destageBlocks.Add(uint64(n))
		w = w[n:]
	}
	return nil, nil
}

// tryFile opens a data file. The argument "others" is the number of files that the caller already holds.
// tryFile returns nil if the caller must release those files first.
func (b *Brick) tryFile(index, others int) (*extent.File, error) {
	if others == 0 {
		return b.awaitFile(index, vfs.Direct)
	}
	if others >= writeFilesMax {
		return nil, nil
	}
	f, err := b.alloc.Files.Get(index, vfs.Direct)
	if vfs.Full(err) {
		err = nil
	}
	return f, err
}

// addParts adds the memory of a run to the parts. Adjacent memory becomes one part.
func (d *destager) addParts(run []blockWrite) {
	first := len(d.parts)
	for _, x := range run {
		if n := len(d.parts); n > first {
			last := d.parts[n-1]
			if cap(last) >= len(last)+len(x.data) && &last[:len(last)+1][len(last)] == &x.data[0] {
				d.parts[n-1] = last[:len(last)+len(x.data)]
				continue
			}
		}
		d.parts = append(d.parts, x.data)
	}
}

func (d *destager) releaseRuns(x *extent.Files) {
	for _, f := range d.dirty {
		x.Put(f)
	}
	clear(d.dirty)
	clear(d.parts)
	clear(d.runs)
	d.dirty, d.parts, d.runs = d.dirty[:0], d.parts[:0], d.runs[:0]
}

// applyBatch writes the batch to the map and then removes its records from the pending index. Because of this
// order, a reader always finds a record's effect in the index, in the map, or in both.
func (b *Brick) applyBatch() error {
	d := &b.destager
	batch := b.pmap.DB.NewBatch()
	defer batch.Close()
	var key [pmap.KeySize]byte
	d.done = d.done[:0]
	stale := newStaleBatch(b, batch)
	for _, p := range d.batch {
		if !p.records[0].isTwin() {
			d.done = append(d.done, p.records...)
		}
		if err := stale.add(p); err != nil {
			return err
		}
		if err := listEntry(batch, p.key, !p.before.Empty(), !p.after.Empty()); err != nil {
			return err
		}
		k := pmap.AppendKey(key[:0], p.key)
		if p.after.Empty() {
			if p.before.Empty() {
				continue
			}
			if err := batch.Delete(k, nil); err != nil {
				return err
			}
			continue
		}
		d.value = p.after.Append(d.value[:0])
		if err := batch.Set(k, d.value, nil); err != nil {
			return err
		}
	}
	stale.end()
	for _, p := range slices.Backward(d.batch) { // go backwards, so that in a move the child gives up its space before the parent takes it
		b.addUsage(epochOf(p.key), p.after.Blocks()-p.before.Blocks())
		b.addUsage(sealsOf(p.key), p.after.SealedBlocks(p.key)-p.before.SealedBlocks(p.key))
		if !p.before.SamePlaces(&p.after) {
			b.alloc.Remap(p.before.Ref(), p.after.Ref())
		}
	}
	if err := b.commitDone(batch, d.done); err != nil {
		return err
	}
	for _, p := range d.batch {
		b.pmap.Changed(p.key, &p.after)
		if p.child != nil {
			b.moves.leave(p.records[0])
		}
		b.finishChunk(p)
	}
	b.coverage.note(d.batch)
	return nil
}

// commitDone commits the batch that holds the effects of the records in done.
func (b *Brick) commitDone(batch *pebble.Batch, done []*pendingRecord) error {
	applied := b.order.finish(done)
	b.doneOps.add(done, b.now())
	if err := b.saveProgressAhead(batch, done, applied); err != nil {
		return err
	}
	return b.commitBatch(batch, applied)
}

// commitBatch commits a batch together with the applied mark and the changes to the inventory. The caller
// must already have updated the counts for the batch.
func (b *Brick) commitBatch(batch *pebble.Batch, applied journal.LSN) error {
	_, err := b.writeInventory(batch, 1<<62)
	if err := errors.Join(err, b.setInventoryOwner(batch, applied), pmap.SetApplied(batch, applied)); err != nil {
		return err
	}
	if err := batch.Commit(pebble.NoSync); err != nil {
		return fmt.Errorf("brick: map: %w", err)
	}
	b.destager.marked = applied
	return nil
}

// checkpointProgress writes each bucket's progress, the recently completed operations and the applied mark to
// the map.
func (b *Brick) checkpointProgress(applied journal.LSN) error {
	batch := b.pmap.DB.NewBatch()
	defer batch.Close()
	if err := b.saveProgress(batch, applied); err != nil {
		return err
	}
	if err := b.doneOps.save(batch, b.now()); err != nil {
		return err
	}
	return b.commitBatch(batch, applied)
}

// finishChunk removes a plan's records from the pending index, and adjusts the chunk's reservation.
func (b *Brick) finishChunk(p *chunkPlan) {
	for _, f := range p.freed {
		b.alloc.Rest(f.Extent, f.Punch)
	}
	for _, x := range p.slots {
		b.alloc.RestSlot(x)
	}
	s := b.pending.shard(p.key)
	s.mu.Lock()
	c := s.chunks[p.key]
	b.pending.remove(c, p.records)
	s.finished++
	switch {
	case c.idle():
		if c.reserved {
			b.alloc.Unreserve(1)
		}
		delete(s.chunks, p.key)
	case p.after.Kind != pmap.KindExtent && (p.divided || len(p.freed)+len(p.slots) > 0 || p.after.Blocks() < p.before.Blocks()) && !c.reserved:
		// A later record of the chunk may have no reservation, because it was going to overwrite blocks in
		// place. This batch has freed the space of those blocks, so the record needs a reservation after all.
		c.reserved = true
		b.alloc.ForceReserve(1)
	}
	s.mu.Unlock()
	for _, r := range p.records {
		b.progress.removeStale(r)
		b.recordPool.put(r)
	}
}

// addUsage adds blocks, which may be negative, to the usage of an epoch.
func (b *Brick) addUsage(epoch placement.Key, blocks int64) {
	if blocks == 0 {
		return
	}
	b.usageMu.Lock()
	b.usage.add(epoch, blocks)
	b.dirtyCounts[epochCount(epoch)] = b.usage[epoch]
	b.usageMu.Unlock()
}
