package brick

import (
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"

	"petal/cluster/brick/pmap"
	"petal/cluster/slab"
	"petal/journal"
	"petal/placement"
)

// State flags of a record on its way from the journal to the map. Each is set once, in any order.
const (
	stateDurable   = 1 << iota // the record is durable in the journal
	stateSettled               // its extent, if it has one, is complete
	stateCommitted             // visible to readers

	// A record may be destaged when it has all the flags of stateReady.
	stateReady = stateDurable | stateSettled | stateCommitted
)

// pendingRecord is a record that is not in the map yet. From Commit until it is destaged, it is in its
// chunk's list of committed records.
type pendingRecord struct {
	key       placement.Key
	lsn       atomic.Uint64 // current position in the journal
	originLSN atomic.Uint64 // LSN before any relocation, which orders the record; zero until the record is durable
	stamp     placement.Stamp
	progress  *bucketProgress // progress of the record's bucket
	pos       journal.Position
	extent    uint64 // typeExtent, typeFillExtent: the extent; typeDropEpoch: the last chunk
	buf       *slab.Buf
	older     *pendingRecord
	twin      *pendingRecord // the other half of a move; nil for other records
	moreSums  *[placement.BlocksPerChunk]uint32
	fewSums   [4]uint32
	created   int64 // nanoseconds of Options.Now
	retryAt   int64 // a read error has prevented its relocation, which is not tried again before this time
	state     atomic.Uint32
	staleAt   int32 // position in progress.staleRecords + 1, or 0; under progressTable.mu
	mask      placement.Mask
	typ       recordType

	viaJournal bool              // its data goes through the journal, even if it is a whole chunk
	merge      bool              // see Record.Merge; recovery does not restore it
	excluded   placement.Members // members that lack the record
	relocating bool              // a copy is being appended to the journal; under the shard's lock
	pinned     bool              // must not be relocated; under the shard's lock
	abandoned  bool              // under the shard's lock
	op         OpID
	seals      *placement.Seals // typeSeal, typeFillSeal
	buckets    *BucketSet       // typeDiscard
	onDestaged pieceFunc        // control records: called after the destage; nil for a replayed record
}

// LSN returns the record's number in the journal, or zero until it is durable. Relocation changes the number.
func (p *pendingRecord) LSN() journal.LSN { return journal.LSN(p.lsn.Load()) }

// origin returns the LSN that orders the record among others, or zero until it is durable.
func (p *pendingRecord) origin() journal.LSN { return journal.LSN(p.originLSN.Load()) }

// setLSN records the LSN at which the record is durable. ord is the record's original LSN, which differs from
// lsn if the record was relocated.
func (p *pendingRecord) setLSN(lsn, ord journal.LSN) {
	p.lsn.Store(uint64(lsn))
	p.originLSN.Store(uint64(ord))
	if p.typ == typeMove && p.twin != nil {
		p.twin.setLSN(lsn, ord)
	}
}

// isAfter reports whether the record is ordered after the durable record with LSN x. A record that is not
// durable yet is ordered after all durable records.
func (p *pendingRecord) isAfter(x journal.LSN) bool { l := p.origin(); return l == 0 || l > x }

// dataBytes returns the size of the record's data in the journal.
func (p *pendingRecord) dataBytes() int {
	if !p.typ.data() {
		return 0
	}
	return blocks(p.mask) * placement.BlockSize
}

// sums returns the checksums of the blocks of mask, in order.
func (p *pendingRecord) sums() []uint32 {
	n := bits.OnesCount16(uint16(p.mask))
	if n <= len(p.fewSums) {
		return p.fewSums[:n]
	}
	return p.moreSums[:n]
}

func (p *pendingRecord) setSums(s []uint32) {
	if len(s) > len(p.fewSums) && p.moreSums == nil {
		p.moreSums = new([placement.BlocksPerChunk]uint32)
	}
	copy(p.sums(), s)
}

// rank returns the index of block i among the blocks of the mask.
func rank(m placement.Mask, i int) int {
	return bits.OnesCount16(uint16(m) & (1<<i - 1))
}

// pendingChunk holds the pending records of a chunk in one epoch.
type pendingChunk struct {
	newest       *pendingRecord // committed records by LSN, newest first
	open         *pendingRecord // records that are neither committed nor abandoned, newest first
	extentWrites int            // number of extent-writes in both lists
	reserved     bool           // an extent is reserved for the destage
}

// idle reports whether the chunk has no records left.
func (c *pendingChunk) idle() bool { return c.newest == nil && c.open == nil }

func (c *pendingChunk) addOpen(p *pendingRecord) { p.older, c.open = c.open, p }

func (c *pendingChunk) removeOpen(p *pendingRecord) {
	for at := &c.open; *at != nil; at = &(*at).older {
		if *at == p {
			*at, p.older = p.older, nil
			return
		}
	}
	panic("brick: a record was committed or undone twice")
}

// commit moves a record from the open list to the committed list, and reports whether it is the newest there.
// The list is sorted by LSN, so that readers see the same data that recovery would produce.
func (c *pendingChunk) commit(p *pendingRecord) (newest bool) {
	c.removeOpen(p)
	at := &c.newest
	if l := p.origin(); l != 0 {
		for *at != nil && (*at).isAfter(l) {
			at = &(*at).older
		}
	}
	p.older, *at = *at, p
	return at == &c.newest
}

// conflicts reports whether an open, ordered record touches any block of m.
func (c *pendingChunk) conflicts(m placement.Mask) bool {
	for p := c.open; p != nil; p = p.older {
		if p.mask&m != 0 && p.typ.ordered() {
			return true
		}
	}
	return false
}

// keepsSlots reports whether the chunk's pending records leave its blocks allocated. Moving blocks from slots
// to an extent does not count as freeing them.
func (c *pendingChunk) keepsSlots() bool {
	for _, list := range []*pendingRecord{c.open, c.newest} {
		for p := list; p != nil; p = p.older {
			if !p.typ.stores() && p.typ != typeMarks {
				return false
			}
		}
	}
	return true
}

type recordPool struct{ pool sync.Pool }

func (x *recordPool) get() *pendingRecord {
	if p, ok := x.pool.Get().(*pendingRecord); ok {
		return p
	}
	return &pendingRecord{}
}

func (x *recordPool) put(p *pendingRecord) {
	more := p.moreSums
	*p = pendingRecord{moreSums: more}
	x.pool.Put(p)
}

// pendingIndex indexes the records that are not in the map yet by chunk, so that reads can find data that is
// only in the journal.
type pendingIndex struct {
	shards [64]pendingShard
	bytes  atomic.Int64 // memory held by buffers
	zeros  atomic.Int64 // number of committed records that may free space
}

// countZero and uncountZero maintain x.zeros.
func (x *pendingIndex) countZero(p *pendingRecord) {
	if p.typ.frees() {
		x.zeros.Add(1)
	}
}

func (x *pendingIndex) uncountZero(p *pendingRecord) {
	if p.typ.frees() {
		x.zeros.Add(-1)
	}
}

type pendingShard struct {
	mu       sync.Mutex
	chunks   map[placement.Key]*pendingChunk
	destages uint64   // number of destages begun in this shard; see Brick.find
	finished uint64   // number of times that destaged records were removed; see findMoved
	_        [24]byte // keeps shards in different cache lines
}

func (x *pendingIndex) init() {
	for i := range x.shards {
		x.shards[i].chunks = map[placement.Key]*pendingChunk{}
	}
}

// shard returns the shard of the index that holds a chunk. It is the same for all epochs of the chunk.
func (x *pendingIndex) shard(k placement.Key) *pendingShard {
	k.Node = 0
	return &x.shards[pmap.HashKey(k)>>58]
}

// get returns the chunk's entry, creating it if necessary. The caller holds s.mu.
func (s *pendingShard) get(k placement.Key) *pendingChunk {
	c := s.chunks[k]
	if c == nil {
		c = &pendingChunk{}
		s.chunks[k] = c
	}
	return c
}

// collect returns the chunk's records that may be destaged, oldest first. It stops at the first record that
// cannot be destaged yet, because a record must never reach the map before an older record of its chunk or an
// older control record. It also stops at a move, which collectMoves handles. The caller holds the shard's lock.
//
// There is one exception to that order: a record that commutes may overtake an uncommitted record. A link that is
// opening writes marks for its records in doubt. If those marks waited for the commit, they would keep the journal
// from being trimmed, and a link cannot open once the journal is full (see relocate).
func (c *pendingChunk) collect(dst []*pendingRecord, before journal.LSN) []*pendingRecord {
	inDoubt, move := before, before // the oldest uncommitted record, and the oldest uncommitted move
	for p := c.open; p != nil; p = p.older {
		switch l := p.origin(); {
		case l == 0:
		case p.twin != nil:
			inDoubt, move = min(inDoubt, l), min(move, l)
		case p.typ.ordered():
			inDoubt = min(inDoubt, l)
		default:
			before = min(before, l)
		}
	}
	for p := c.newest; p != nil; p = p.older {
		dst = append(dst, p)
	}
	slices.Reverse(dst)
	for i, p := range dst {
		if p.state.Load()&stateReady != stateReady || p.relocating || p.origin() >= before || p.twin != nil ||
			p.origin() >= inDoubt && !p.typ.commutes() || p.origin() >= move && !p.typ.keepsContents() {
			return dst[:i]
		}
	}
	return dst
}

// beforeErase cuts a chunk's list of records short at the first erase that must not be destaged yet. A merge
// copies blocks to an older epoch, and then erases them in the epoch from which it copied them. The erase must
// wait until the copy is destaged, because a map lookup must always find the blocks in one of the two epochs.
// The caller holds s.mu.
func (s *pendingShard) beforeErase(records []*pendingRecord) []*pendingRecord {
	for i, p := range records {
		if p.typ != typeErase && p.typ != typeFillAbsent {
			continue
		}
		for k, c := range s.chunks {
			if k.Family != p.key.Family || k.Chunk != p.key.Chunk || k.Node >= p.key.Node {
				continue
			}
			for q := c.newest; q != nil; q = q.older {
				if !q.isAfter(p.origin()) {
					return records[:i]
				}
			}
		}
	}
	return records
}

// remove unlinks committed records from the chunk, and releases their buffers. The records must be sorted oldest
// first. The caller holds the shard's lock.
func (x *pendingIndex) remove(c *pendingChunk, records []*pendingRecord) {
	at := &c.newest
	for _, p := range slices.Backward(records) {
		for *at != p {
			at = &(*at).older
		}
		*at = p.older
		if p.typ.extent() {
			c.extentWrites--
		}
		x.uncountZero(p)
		x.dropBuffer(p)
	}
}

// hasOnly reports whether the chunk has exactly n records, all of them committed.
func (c *pendingChunk) hasOnly(n int) bool {
	for p := c.newest; p != nil; p = p.older {
		n--
	}
	return c.open == nil && n == 0
}

// holdBuffer and dropBuffer retain and release a record's buffer, and account for its memory. The caller
// holds the shard's lock, or the record is not shared yet.
func (x *pendingIndex) holdBuffer(p *pendingRecord, b *slab.Buf) {
	p.buf = b.Retain()
	x.bytes.Add(int64(b.Size()))
}

func (x *pendingIndex) dropBuffer(p *pendingRecord) {
	if p.buf != nil {
		x.bytes.Add(-int64(p.buf.Size()))
		p.buf.Release()
		p.buf = nil
	}
}

// releaseBuffers releases the buffers of the records that remain when the brick is closed. Most of those
// records are in doubt.
func (x *pendingIndex) releaseBuffers() {
	for i := range x.shards {
		s := &x.shards[i]
		s.mu.Lock()
		for _, c := range s.chunks {
			for _, list := range []*pendingRecord{c.open, c.newest} {
				for p := list; p != nil; p = p.older {
					x.dropBuffer(p)
				}
			}
		}
		s.mu.Unlock()
	}
}
