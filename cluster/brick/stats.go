package brick

import "sync/atomic"

// Stats counts what a brick has done since it was opened.
type Stats struct {
	Reads          uint64 // read requests to extents and journal segments
	ExtentWrites   uint64 // whole chunks written directly to their extents
	DestageWrites  uint64 // write requests of the destager
	DestageBlocks  uint64 // blocks in those requests
	Batches        uint64 // destage batches
	MapFlushes     uint64
	MediumErrors   uint64 // reads that failed with a MediumError
	BadBlocks      uint64 // bad blocks, counted each time they are read
	ReadErrors     uint64 // those of BadBlocks whose read had an error of the drive, and not just a wrong checksum
	Relocated      uint64 // records copied to the end of the journal because they were not committed
	LostBlocks     uint64 // blocks in the journal that the destager has given up
	PendingBytes   int64  // memory of data that is not destaged yet
	MapSteps       uint64 // keys that scans of the map have visited or passed over
	PendingChunks  int
	PendingMissing int  // chunks from AddMissing and AddMarks that are not destaged yet
	PendingMoves   int  // records of kind Move that are not destaged yet
	WaitsForSpace  bool // the destager or the map cannot continue until space is freed in the file system
}

type counters struct {
	reads, extentWrites, destageWrites, destageBlocks, batches, mapFlushes atomic.Uint64
	mediumErrors, badBlocks, readErrors, lostBlocks, relocated             atomic.Uint64
}

// Stats returns the current counters.
func (b *Brick) Stats() Stats {
	c := &b.stats
	s := Stats{
		Reads: c.reads.Load(), ExtentWrites: c.extentWrites.Load(), DestageWrites: c.destageWrites.Load(), DestageBlocks: c.destageBlocks.Load(),
		Batches: c.batches.Load(), MapFlushes: c.mapFlushes.Load(), MediumErrors: c.mediumErrors.Load(), BadBlocks: c.badBlocks.Load(),
		LostBlocks: c.lostBlocks.Load(), Relocated: c.relocated.Load(), PendingBytes: b.pending.bytes.Load(), PendingMoves: b.moves.len(),
		WaitsForSpace: b.destager.starved.waits(), ReadErrors: c.readErrors.Load(), MapSteps: b.pmap.Steps(),
	}
	b.progress.mu.Lock()
	s.PendingMissing = b.progress.missingRecords
	b.progress.mu.Unlock()
	for i := range b.pending.shards {
		p := &b.pending.shards[i]
		p.mu.Lock()
		s.PendingChunks += len(p.chunks)
		p.mu.Unlock()
	}
	return s
}

// JournalFill returns how much of the journal is taken, in bytes.
func (b *Brick) JournalFill() (used, capacity int64) { return b.journal.Fill() }
