package brick

import (
	"math/bits"
	"sync/atomic"
	"syscall"

	"petal/cluster/brick/pmap"
	"petal/cluster/share"
	"petal/cluster/slab"
	"petal/journal"
	"petal/placement"
)

// Kind is the effect of a Record on its blocks.
type Kind uint8

const (
	Write  Kind = iota // the blocks take the contents of Buf
	Zero               // the blocks read as zeros; their space is freed if possible
	Absent             // the blocks are removed from this epoch, so reads continue at its parent
	Seal               // the blocks are read from shards; their local space is freed
	Move               // transfers the blocks from the epoch Child, and erases the chunk there (move.go)
)

// OpID identifies an initiator's command. It stays the same when the command is retried (R12).
type OpID = placement.OpID

// Record is one ordered write within one chunk. The head of the bucket's link creates the record, and the
// caller passes it to Append and then to Commit. After that the struct may be reused.
//
//	        Append                  Done(nil)             Commit
//	idle ------------> in flight ------------> prepared ------------> committed
//	                       |                  durable here            readable
//	                       '---- Done(err): the brick has failed
//
// Abandon undoes a prepared record. A lazy record (a write to a write-back disk) may be committed before
// Done.
type Record struct {
	journal.Record

	Kind     Kind
	Key      placement.Key
	Mask     placement.Mask                   // affected blocks, at least one
	Buf      *slab.Buf                        // Write: the blocks of Mask, packed in order; must not be modified before Done
	Sum      [placement.BlocksPerChunk]uint32 // Write: CRC32C of the blocks of Mask, in order
	Seals    *placement.Seals                 // Seal: the seals of the blocks of Mask; must never be modified
	Child    placement.Epoch                  // Move: a younger epoch than that of Key
	Link     LinkID
	Bucket   placement.Bucket
	Ver, Seq uint64 // the record's stamp; if zero, BucketProgress ignores the record
	Op       OpID
	Excluded placement.Members // members of the link that are out of sync and lack this record (R8)

	// Merge is set if the record belongs to a merge, which copies blocks from an epoch to its parent. The
	// same amount of space is freed shortly afterwards, so the record may use the brick's reserve (see
	// MergeRoom).
	Merge bool

	// Job is set if the record is for a background job, not for a host (see Brick.Share). Fills and shards always are.
	Job bool

	// Ahead is the number of whole chunks that directly follow this whole chunk in the same command, and are about
	// to be appended too. They get adjacent extents if possible (extent/rows.go). Ahead is only a hint, and is not stored.
	Ahead int

	// Done is called once for each record that Append accepted. A nil error means that the record is durable
	// on this brick; any other means that the brick has failed. Done runs in a different goroutine from
	// Append (in Step for a Manual brick). It must not block, and may call Commit.
	Done func(*Record, error)

	// Owner is for the caller's use.
	Owner any

	b       *Brick
	p       *pendingRecord
	ownType recordType // type of a record that the brick creates itself; zero for a record ordered by the link's head
	use     share.Use
	inSlice bool
	backlog int64        // bytes that the record adds to the brick's Backlog
	parts   atomic.Int32 // number of unfinished writes: the journal record and possibly the extent
	err     atomic.Pointer[error]
	enc     [headerMax]byte
	vec     [1][]byte

	followers []*Record // while the record is queued for an extentWriter: further records for the same batch
}

// Stamp returns the record's position in the order of its bucket.
func (r *Record) Stamp() placement.Stamp { return placement.Stamp{Ver: r.Ver, Seq: r.Seq} }

func (r *Record) forJob() bool { return r.Job || r.ownType != 0 || r.Key.Family.IsShards() }

// valid reports whether the record is well-formed.
func (r *Record) valid() bool {
	k := r.Key
	if r.Mask == 0 || k.Family == 0 || k.Node == 0 || k.Chunk > pmap.MaxChunk || r.Bucket >= placement.Buckets || r.Done == nil {
		return false
	}
	n := bits.OnesCount16(uint16(r.Mask)) * placement.BlockSize
	if r.Kind == Write {
		return r.Buf != nil && r.Buf.Len() == n
	}
	if r.Kind == Seal {
		return r.Seals != nil && r.Seals.Mask == r.Mask
	}
	if r.Kind == Move {
		return r.Child > k.Node && !k.Family.IsShards() && !r.Lazy
	}
	return r.Kind == Zero || r.Kind == Absent && !root(k) || r.ownType != 0
}

// Append starts to make a record durable, and calls Done when it is. The record is not readable until Commit.
// Append takes its own reference to Buf. The records of one bucket of a link must be appended sequentially,
// in stamp order; other records may be appended concurrently. Append waits for the drive only when space is
// nearly exhausted, to consult the map and ask the file system for more.
//
// If Append returns an error, the record has no effect. The error is syscall.ENOSPC if there is no space for
// the record, syscall.EINVAL if it is malformed (neither is wrapped), and otherwise the cause of the brick's
// failure.
func (b *Brick) Append(r *Record) error {
	if err := b.Failed(); err != nil {
		return err
	}
	if r.ownType = 0; !r.valid() {
		return syscall.EINVAL
	}
	p, err := b.accept(r, false)
	if err != nil {
		return err
	}
	b.submit(r, p)
	return nil
}

// accept reserves space for a record and adds it to the indexes. If journalled is true, the data goes through
// the journal even if it is a whole chunk.
func (b *Brick) accept(r *Record, journalled bool) (*pendingRecord, error) {
	p := b.newPendingRecord(r, journalled)
	if err := b.reserveSpace(p, r.Ahead); err != nil {
		b.recordPool.put(p)
		return nil, err
	}
	b.progress.addStale(p)
	if p.typ == typeMove {
		b.addTwin(p, r.Child)
	}
	if r.Kind == Write {
		b.pending.holdBuffer(p, r.Buf)
	}
	return p, nil
}

func (b *Brick) newPendingRecord(r *Record, journalled bool) *pendingRecord {
	if !b.written.Load() {
		b.written.Store(true)
	}
	p := b.recordPool.get()
	p.key, p.mask, p.seals, p.created, p.viaJournal = r.Key, r.Mask, r.Seals, b.now(), journalled
	p.stamp, p.op, p.excluded, p.progress = r.Stamp(), r.Op, r.Excluded, b.progress.get(r.Link, r.Bucket)
	p.merge = r.Merge
	switch {
	case r.ownType != 0:
		p.typ, p.stamp, p.excluded = r.ownType, placement.Stamp{}, 0
		if p.typ == typeMarks {
			p.excluded, p.stamp.Ver = r.Excluded, r.Ver
		}
	case r.Kind == Zero:
		p.typ = typeZero
	case r.Kind == Seal:
		p.typ = typeSeal
	case r.Kind == Absent:
		p.typ = typeErase
	case r.Kind == Move && b.moves.enter(b, r.Key, r.ChildKey()):
		p.typ = typeMove
	case r.Kind == Move: // one of the two epochs is being dropped, so the merge is over and the parent needs nothing from the child
		p.typ, p.key, p.mask = typeErase, r.ChildKey(), placement.Full
	default:
		p.typ = typeWrite
	}
	if r.Kind == Write {
		p.setSums(r.Sum[:bits.OnesCount16(uint16(r.Mask))])
	}
	return p
}

// TakeWritten reports whether the brick has accepted a Record since the previous call.
func (b *Brick) TakeWritten() bool { return b.written.Swap(false) }

// submit passes the record to the journal, and its extent, if any, to a writer.
func (b *Brick) submit(r *Record, p *pendingRecord) {
	extent := p.typ.extent() // any other record may be done and reused as soon as it is appended
	b.encode(r, p)
	writeJournal := false
	if r.Lazy && r.Kind == Write {
		r.backlog = int64(r.Buf.Len())
		writeJournal = b.backlog.add(r.backlog)
	}
	b.journal.Append(&r.Record)
	if extent {
		if writeJournal {
			b.journal.Release(r.LSN)
		}
		b.queueWrites(r)
	}
}

func (b *Brick) encode(r *Record, p *pendingRecord) {
	h := header{Type: p.typ, Mask: p.mask, Key: p.key, Link: r.Link, Bucket: r.Bucket,
		Ver: p.stamp.Ver, Seq: p.stamp.Seq, Op: r.Op, Excluded: p.excluded, Seals: p.seals}
	b.setWatermarks(&h)
	r.b, r.p = b, p
	r.Record.Data, r.Record.CRC, r.Held, r.backlog = nil, nil, false, 0
	r.err.Store(nil)
	r.parts.Store(1)
	bytes := placement.BlockSize
	switch {
	case p.typ.extent():
		h.Target, h.Sum = p.extent, r.Sum
		r.parts.Store(2)
		r.inSlice = r.forJob() && b.o.Share.Contended()
		r.Held = !r.Lazy && (r.inSlice || b.writes.len() >= batchMax) // see extentWriter
	case p.typ == typeMove:
		h.Target = uint64(r.Child)
	case p.typ.data():
		r.vec[0] = r.Buf.Bytes()
		r.Record.Data, r.Record.CRC, bytes = r.vec[:], p.sums(), r.Buf.Len()
	}
	if r.use = (share.Use{}); b.o.journalAt.Path == "" { // the records in flight share their requests
		r.use = b.o.Share.Begin(r.user(), 0, bytes)
	}
	r.Record.Head = h.append(r.enc[:0])
	if r.Record.Done == nil {
		r.Record.Done = r.journalDone
	}
	if !p.typ.extent() {
		p.state.Store(stateSettled)
	}
}

// scarceExtents is a threshold for Allocator.Slack. While the slack is above it, every write simply reserves
// an extent. Below it, a write first consults the map to see whether it needs one, unless it is a whole chunk
// and more extents are about to be allocated (see grower).
const scarceExtents = 1024

func (b *Brick) setWatermarks(h *header) {
	h.Committed, h.Settled = b.order.watermarks()
}

// reserveSpace reserves space so that the record can always be destaged once it is acknowledged. It also adds
// the record to its chunk's list of open (uncommitted) records in the pending index.
func (b *Brick) reserveSpace(p *pendingRecord, ahead int) error {
	tight := b.alloc.Slack() < scarceExtents
	if tight {
		b.kickDestage() // destaging releases unneeded reservations
		tight = !p.mayBypassJournal() || !b.alloc.Ample()
	}
	s := b.pending.shard(p.key)
	s.mu.Lock()
	c := s.get(p.key)
	c.addOpen(p) // while the record is open, the chunk stays in the index and keeps its reservation
	if !p.typ.stores() || !tight && b.tryReserveSpace(p, c, ahead) {
		s.mu.Unlock()
		return nil
	}
	kept := c.keepsSlots()
	s.mu.Unlock()
	reserved, err := b.reserveScarceSpace(p, kept, ahead)
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case p.typ == typeExtent:
		c.extentWrites++
	case reserved && c.reserved:
		b.alloc.Unreserve(1)
	case reserved:
		c.reserved = true
	}
	if err != nil && !c.reserved && c.extentWrites == 0 {
		c.removeOpen(p)
		if c.idle() {
			delete(s.chunks, p.key)
		}
		return err
	}
	return nil
}

// mayBypassJournal reports whether the record's data may go straight to an extent.
func (p *pendingRecord) mayBypassJournal() bool {
	return p.mask == placement.Full && p.typ == typeWrite && !p.viaJournal
}

// tryReserveSpace takes or reserves an extent if that needs no waiting. The caller holds the shard's lock.
func (b *Brick) tryReserveSpace(p *pendingRecord, c *pendingChunk, ahead int) bool {
	if p.mayBypassJournal() {
		e, ok := b.alloc.TakeFor(p.key, ahead, false)
		if ok {
			p.typ, p.extent = typeExtent, e
			c.extentWrites++
		}
		return ok
	}
	if c.reserved || c.extentWrites > 0 {
		return true
	}
	c.reserved = b.alloc.TryReserve(1)
	return c.reserved
}

// reserveScarceSpace reserves space for a record when little is left. It consults the map, and reserves an
// extent only if the record cannot overwrite its blocks in place. It asks the file system for more space if
// necessary. The argument "kept" is true if no pending record frees the chunk's slots. The call may wait for
// the drive, so the caller must hold no lock.
func (b *Brick) reserveScarceSpace(p *pendingRecord, kept bool, ahead int) (reserved bool, err error) {
	var e pmap.Entry
	if err := b.pmap.Lookup(p.key, &e); err != nil {
		return false, err
	}
	if e.Kind == pmap.KindExtent || kept && e.Kind == pmap.KindFrags && p.mask&^e.Valid == 0 {
		return false, nil
	}
	if err = b.alloc.Reserve(1); err == syscall.ENOSPC && p.merge {
		err = b.alloc.Borrow()
	}
	if err != nil {
		return false, err
	}
	if p.mayBypassJournal() {
		if x, ok := b.alloc.TakeFor(p.key, ahead, true); ok {
			p.typ, p.extent = typeExtent, x
			return false, nil
		}
	}
	return true, nil
}

// journalDone is the journal's completion callback for the record.
func (r *Record) journalDone(_ *journal.Record, err error) {
	b, p := r.b, r.p
	if !p.typ.extent() {
		b.backlog.remove(r.backlog)
	}
	if err != nil {
		b.fail(err)
		r.partDone(err)
		return
	}
	p.pos = r.Position
	b.updateState(p, stateDurable, r.LSN)
	b.marker.wake()
	r.partDone(nil)
}

// partDone completes one of the record's writes. After the last one it calls Done.
func (r *Record) partDone(err error) {
	if err != nil {
		r.err.CompareAndSwap(nil, &err)
	}
	if r.parts.Add(-1) != 0 {
		return
	}
	r.b.o.Share.End(r.use)
	if e := r.err.Load(); e != nil {
		r.Done(r, *e)
		return
	}
	if r.ownType != 0 || r.Key.Family.IsShards() {
		r.b.Commit(r)
	}
	r.Done(r, nil)
}

// Commit makes the record readable. The records of one bucket must be committed once each, in stamp order,
// after Append has returned. Only a Lazy record may be committed before Done. Commit does not block. It may
// increase r.LSN, if the record was relocated in the journal after Done.
func (b *Brick) Commit(r *Record) {
	p := r.p
	s := b.pending.shard(p.key)
	s.mu.Lock()
	newest := s.chunks[p.key].commit(p)
	b.pending.countZero(p)
	if p.typ == typeMove {
		s.chunks[p.twin.key].commit(p.twin)
		b.pending.countZero(p.twin)
		if b.o.Cache != nil {
			b.o.Cache.Drop(p.twin.key, p.twin.mask)
		}
	}
	if l := p.LSN(); l != 0 {
		r.LSN = l
	}
	if b.o.Cache != nil { // under the lock, so that readers see the index and the cache change together
		switch {
		case p.typ == typeMarks || p.typ == typeRepair: // the contents do not change
		case p.key.Family.IsShards(): // shards are not expected to be read soon
			b.o.Cache.Drop(p.key, p.mask)
		case p.typ == typeZero && newest:
			b.o.Cache.Put(p.key, p.mask, b.o.Pool.Zero())
		case p.buf != nil && newest && p.typ.ordered():
			b.o.Cache.Put(p.key, p.mask, p.buf)
		default: // the record has no data in memory, is not the newest, or is a fill
			b.o.Cache.Drop(p.key, p.mask)
		}
	}
	s.mu.Unlock()
	b.updateState(p, stateCommitted, 0)
}

// updateState adds flags to a record's state. When the record becomes ready for destaging, updateState may release the
// record's buffer. The buffer of an extent-write is always released, because its data can be read from the extent.
// Other buffers are released only if memory is short, because without a buffer the data must be read back from the
// journal.
//
// The destager may destage a ready record and reuse the struct at any time. The buffer is therefore released
// under the shard's lock, which the destager must take first.
func (b *Brick) updateState(p *pendingRecord, flags uint32, lsn journal.LSN) {
	if p.typ.extent() || b.pending.bytes.Load() > b.o.PendingBytes {
		s := b.pending.shard(p.key)
		s.mu.Lock()
		if b.order.setState(p, flags, lsn) {
			b.pending.dropBuffer(p)
		}
		s.mu.Unlock()
	} else {
		b.order.setState(p, flags, lsn)
	}
	b.wakeFlushes()
}

// Abandon undoes a record that is Done but not committed. The record may come from Append or from
// Recovery.Prepared. done is called when the undo is durable; from then on the record has no effect, even
// after a crash, and may be reused. done must not block, and may be called before Abandon returns if the
// brick has failed. The records of one bucket must be abandoned sequentially, newest first.
func (b *Brick) Abandon(r *Record, done func(error)) {
	p := r.p
	s := b.pending.shard(p.key)
	s.mu.Lock()
	p.pinned = true // forbid relocation, because a copy could stay in the journal after the abort record has been trimmed
	s.mu.Unlock()
	b.appendOwn(header{Type: typeAbort, Target: uint64(p.origin())}, func(err error) {
		if err == nil {
			b.removeAbandoned(p)
		}
		done(err)
	})
}

// removeAbandoned takes an abandoned record out of the indexes.
func (b *Brick) removeAbandoned(p *pendingRecord) {
	b.order.undoDurable(p)
	if p.typ == typeMove {
		b.removeOpen(p.twin)
		defer b.moves.leave(p)
	}
	b.removeOpen(p)
	if p.typ == typeExtent {
		b.alloc.Rest(p.extent, false)
	}
	b.order.skip(p.LSN())
}

// removeOpen takes an open record out of the pending index and the stale index.
func (b *Brick) removeOpen(p *pendingRecord) {
	b.progress.removeStale(p)
	s := b.pending.shard(p.key)
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.chunks[p.key]
	c.removeOpen(p)
	p.abandoned = true
	if p.typ == typeExtent {
		c.extentWrites--
	}
	b.pending.dropBuffer(p)
	if c.idle() {
		if c.reserved {
			b.alloc.Unreserve(1)
		}
		delete(s.chunks, p.key)
	}
}
