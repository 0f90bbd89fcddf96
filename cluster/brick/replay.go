package brick

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"

	"petal/cluster/brick/defect"
	"petal/cluster/brick/extent"
	"petal/cluster/brick/pmap"
	"petal/journal"
	"petal/placement"
)

// loggedRecord is a record that was found in the journal.
type loggedRecord struct {
	header        header
	lsn           journal.LSN
	origin        journal.LSN // first LSN, which orders the record
	pos           journal.Position
	crc           []uint32
	superseded    bool // it was relocated, and the copy replaces it
	aborted       bool // an abort record names it
	destaged      bool // its effect is in the map
	committed     bool // it is known to be committed
	void          bool // it has no effect, or a later record has removed its effect
	covered       bool // it is void because later records have replaced all its blocks, or its family or epoch was dropped
	linkDiscarded bool // its link was discarded later, so neither the record nor its marks are kept
	corrupt       bool // its data is lost

	torn placement.Mask // for a partly written typeFillExtent, the blocks that were not written
}

// replay adds the journal records that are not in the map to the pending index.
//
// It checks the records from the newest to the oldest, because an extent-write can be verified only in the
// blocks that later records have not replaced. Such replaced blocks are called "covered" here. For each
// record, the first matching row of this table applies. The rows that begin with "..." are for the
// extent-writes that no earlier row matches.
//
//	record                                 valid?
//	------------------------------------------------------------------------------------
//	named by an abort                      no
//	bucket discarded                       no: its extent may have been reused
//	family or epoch dropped, record        no, for the same reason; but its stamp counts, or the
//	  committed                              bucket's next record would seem to follow a gap (R3)
//	link discarded                         as in the rows below, but its marks are void
//	before a move that is in the map       no: the map has its effect (see skipBeforeMoves)
//	write, zero, move                      yes: the journal has all of it
//	extent-write, all blocks covered       no: its extent may have been reused; its marks
//	  by later records                       are valid
//	..., not above the Settled watermark   yes: its extent was complete
//	..., the map has its extent            yes: only complete extents enter the map
//	..., every uncovered block matches     yes
//	  its CRC
//	..., those that can be read match      unknown: Open fails, unless AcceptLoss is set
//	..., otherwise                         no: it is torn and was never acknowledged
//	in doubt, after a torn or lost         no: it was never acknowledged (R3), or other
//	  record of its bucket                   members have it (but see Recovery.GivenUp)
//	missing, marks, fill, repair           yes: they take effect once durable
//	extent-fill                            like a committed extent-write, but checked block by
//	                                         block, even if records in doubt overwrite it
//
// replay then writes an abort record for each record that is torn or follows a torn one. The extents of these
// records stay in use until the aborts are durable. If an extent were reused earlier, recovery after another
// crash could mistake its new contents for those of the torn record.
//
// A record is in doubt unless it is known to be committed, either from a later record's watermark or from its
// bucket's progress in the map. All records are treated as committed if HoldPrepared is false, and records of
// version 1 always are.
//
// Every record that is in the map is known to be committed, and so is every record that caused an extent to
// be freed (see saveProgressAhead). The extent of an extent-write therefore cannot have been reused while the
// extent-write, or the records that cover it, are in doubt. So recovery voids a covered extent-write only if it
// and the covering records are all known to be committed.
//
// A later write may already have been destaged into the extent, even if that write is in doubt after the
// crash. The blocks that it covers are therefore not verified. If later writes cover the whole chunk, the
// extent-write is kept without any verification. That is safe because those writes are committed or abandoned
// together with the extent-write, and because reads verify checksums.
func (b *Brick) replay(applied journal.LSN, jr *journal.Recovery, rec *Recovery) error {
	known, err := b.pmap.LoadLSN(keyProgressLSN) // the stored progress includes all records up to this LSN
	if err != nil {
		return err
	}
	if err := errors.Join(b.loadProgress(), b.loadVoidMarks()); err != nil {
		return err
	}
	log, settled, err := b.readLog(applied, rec)
	if err != nil {
		return err
	}
	limits := newLimits()
	if err := b.findLost(applied, jr, log, limits, rec); err != nil {
		return err
	}
	var torn []*loggedRecord
	for more := true; more; {
		// markVoid does not verify blocks that a later record may have overwritten. If undoBehindTorn then
		// undoes that later record, the record was never destaged and has overwritten nothing. markVoid must
		// then run again to verify those blocks.
		found, err := b.markVoid(log, settled, rec)
		if err != nil {
			return err
		}
		undone := b.undoBehindTorn(log, found, limits)
		torn, more = append(torn, undone...), len(undone) > len(found)
	}
	limits.commitGivenUp(log)
	for l := applied + 1; l <= jr.Last; l++ {
		*b.order.at(l) = doneRecord
	}
	for i := range log {
		if err := b.restoreRecord(&log[i], known, rec); err != nil {
			return err
		}
	}
	limits.apply(b)
	if len(jr.Rotten) > 0 && len(rec.Lost)+len(jr.Gone) == 0 {
		b.bridgeDestaged(rec.Prepared)
	}
	b.order.refresh()
	if err := b.abortAll(torn); err != nil {
		return err
	}
	b.closeGaps(limits)
	return b.alloc.BackReserved(!b.o.Manual)
}

// readLog reads the headers of all records that are still in the journal. It also returns the highest settled
// watermark in those headers.
func (b *Brick) readLog(applied journal.LSN, rec *Recovery) (log []loggedRecord, settled journal.LSN, err error) {
	var committed journal.LSN
	destaged, err := b.loadRelocated()
	if err != nil {
		return nil, 0, err
	}
	err = b.journal.Replay(1, func(e journal.Entry) error {
		r := loggedRecord{lsn: e.LSN, origin: e.LSN, pos: e.Position, corrupt: e.Rotten, destaged: e.LSN <= applied || destaged[e.LSN]}
		if err := parseHeader(e.Head, &r.header); err != nil {
			if e.LSN <= applied {
				return nil // the map has its effect already
			}
			return fmt.Errorf("record %d: %w", e.LSN, err)
		}
		if r.header.Type.data() && e.LSN > applied {
			r.crc = append([]uint32(nil), e.CRC...)
			if len(r.crc) != blocks(r.header.Mask) {
				return defect.Corrupt("journal", "record %d has %d blocks for mask %#x", e.LSN, len(r.crc), r.header.Mask)
			}
		}
		committed, settled = max(committed, r.header.Committed), max(settled, r.header.Settled)
		if e.LSN > applied {
			rec.Replayed++
		}
		log = append(log, r)
		return nil
	})
	if errors.Is(err, journal.ErrUnreadable) {
		err = journalError(err)
	}
	log = sortByOrigin(log)
	markAborted(log)
	skipBeforeMoves(log)
	b.markCommitted(log, max(committed, applied))
	return log, settled, err
}

// markAborted marks the records that an abort record undoes completely.
func markAborted(log []loggedRecord) {
	aborted := map[journal.LSN]bool{}
	for i := range log {
		if h := &log[i].header; h.Type == typeAbort && h.Mask == 0 {
			aborted[journal.LSN(h.Target)] = true
		}
	}
	for i := range log {
		log[i].aborted = aborted[log[i].origin]
	}
}

// markCommitted marks the records that are known to be committed. If a record is committed, so are the
// earlier records of its bucket, even if the watermark has not passed them because they were relocated.
// Records before a sync point are considered committed too.
func (b *Brick) markCommitted(log []loggedRecord, watermark journal.LSN) {
	greatest := map[bucketID]placement.Stamp{}
	inDoubt := 0
	for i := range log {
		r := &log[i]
		h := &r.header
		r.committed = !b.o.HoldPrepared || h.v1 || h.Key.Family.IsShards() || !h.Type.ordered() || r.lsn <= watermark || r.destaged
		if s := h.stamp(); !r.committed && s != (placement.Stamp{}) {
			l := b.progress.find(h.Link, h.Bucket)
			r.committed = l != nil && !l.Committed.Before(s)
		}
		id := bucketID{h.Link, h.Bucket}
		switch {
		case !r.committed:
			inDoubt++
		case h.Type == typeSyncPoint && greatest[id].Before(h.stamp()):
			greatest[id] = h.stamp()
		case h.Type.ordered() && !r.superseded && !r.aborted && greatest[id].Before(h.stamp()):
			greatest[id] = h.stamp()
		}
	}
	for i := range log {
		r := &log[i]
		h := &r.header
		if s := h.stamp(); inDoubt > 0 && !r.committed && s != (placement.Stamp{}) {
			r.committed = !greatest[bucketID{h.Link, h.Bucket}].Before(s)
		}
	}
	// A relocated record that was already destaged must be replayed after all if an older record of its chunk
	// is replayed. Otherwise the older record would overwrite it.
	again := map[placement.Key]bool{}
	for i := range log {
		r := &log[i]
		if r.superseded || r.aborted || r.header.Mask == 0 {
			continue
		}
		if r.destaged && r.header.Origin != 0 && again[r.header.Key] {
			r.destaged = false
		}
		if !r.destaged {
			again[r.header.Key] = true
		}
	}
}

// sortByOrigin moves relocated records to the positions of their originals, and voids the originals.
func sortByOrigin(log []loggedRecord) []loggedRecord {
	newest := map[journal.LSN]journal.LSN{} // the newest copy, by origin
	for i := range log {
		if h := &log[i].header; h.Origin != 0 {
			log[i].origin = h.Origin
			newest[h.Origin] = log[i].lsn
		}
	}
	if len(newest) == 0 {
		return log
	}
	for i := range log {
		r := &log[i]
		if l, ok := newest[r.origin]; ok && l != r.lsn {
			r.superseded, r.void = true, true
		}
	}
	slices.SortStableFunc(log, func(x, y loggedRecord) int { return cmp.Compare(x.origin, y.origin) })
	return log
}

// cover summarizes the effects of later records on a chunk.
type cover struct {
	known       placement.Mask // blocks replaced by records that are known to be committed; the extent with their older data may have been freed
	overwritten placement.Mask // blocks that the destage of a later record may have overwritten in the extent, although the map does not show it
	fills       placement.Mask // blocks for which a later fill exists; it has an effect only if an earlier record made them missing
}

// erased describes the data that control records have erased. Earlier records for that data are void.
type erased struct {
	dropped   map[placement.Key]bool // families and epochs, see epochOf
	discarded map[placement.Family]*BucketSet
	links     map[LinkID]bool // links whose marks and progress were discarded
}

func (x *erased) add(h *header) {
	f := h.Key.Family
	switch {
	case h.Type == typeDrop || h.Type == typeDropEpoch:
		if x.dropped == nil {
			x.dropped = map[placement.Key]bool{}
		}
		x.dropped[epochOf(h.Key)] = true
	case h.Type == typeDiscard && f == 0:
		if x.links == nil {
			x.links = map[LinkID]bool{}
		}
		x.links[h.Link] = true
	case h.Type == typeDiscard:
		if x.discarded == nil {
			x.discarded = map[placement.Family]*BucketSet{}
		}
		if x.discarded[f] == nil {
			x.discarded[f] = new(BucketSet)
		}
		for i, b := range h.Buckets {
			x.discarded[f][i] |= b
		}
	}
}

// hasDiscarded reports whether a chunk's bucket was discarded.
func (x *erased) hasDiscarded(k placement.Key) bool {
	s := x.discarded[k.Family]
	return s != nil && s.Has(placement.BucketOf(k.Family, k.Chunk))
}

// hasDropped reports whether a chunk's family or epoch was dropped.
func (x *erased) hasDropped(k placement.Key) bool {
	return x.dropped[placement.Key{Family: k.Family}] || x.dropped[epochOf(k)]
}

// markVoid marks the invalid records, from the newest to the oldest, and returns the torn ones.
func (b *Brick) markVoid(log []loggedRecord, settled journal.LSN, rec *Recovery) (torn []*loggedRecord, err error) {
	void := map[journal.LSN]placement.Mask{}
	var gone erased
	covered := map[placement.Key]cover{}
	for i := len(log) - 1; i >= 0; i-- {
		r := &log[i]
		h := &r.header
		if gone.links[h.Link] && !h.Type.control() {
			r.linkDiscarded, h.Excluded = true, 0
			r.committed = true // the link had no record in doubt then, and the progress that would show it is erased
		}
		switch {
		case r.superseded:
			continue
		case h.Type == typeAbort:
			void[journal.LSN(h.Target)] |= cmp.Or(h.Mask, placement.Full)
			r.void = true
			continue
		case h.Type == typeMarker || h.Type == typeSyncPoint || h.Type == typeHistory:
			r.void = true
			continue
		case h.Type.control():
			r.void = r.void || h.Type == typeDropMarks && gone.links[h.Link] // the discard has ended its effect, but may not be replayed
			gone.add(h)
			continue
		case void[r.origin] == placement.Full || gone.hasDiscarded(h.Key):
			r.void = true
			continue
		case r.destaged || r.void:
			continue
		case r.committed && gone.hasDropped(h.Key):
			r.void, r.covered, h.Excluded = true, true, 0
			continue
		}
		h.Mask &^= void[r.origin]
		above := covered[h.Key]
		if h.Type.extent() && r.torn == 0 {
			switch ok, err := b.extentComplete(r, above, settled, rec); {
			case err != nil:
				return nil, err
			case r.committed && above.known == placement.Full:
				r.void, r.covered = true, true
				continue
			case !ok:
				r.void = true
				rec.Torn++
				torn = append(torn, r)
				continue
			case r.torn != 0:
				torn = append(torn, r)
			}
		}
		if h.Type.hides() && r.committed {
			above.known |= h.Mask
		}
		switch h.Type {
		case typeWrite:
			above.overwritten |= h.Mask
		// The child's earlier records are kept, because the move needs them. They cannot be verified, because later
		// records of the parent may have been destaged into the extent that the move took over from the child.
		case typeMove:
			above.overwritten |= h.Mask
			covered[h.childKey()] = cover{overwritten: placement.Full}
		case typeFill: // a fill affects only missing blocks
			above.fills |= h.Mask
		case typeMissing:
			above.overwritten |= above.fills & h.Mask
		}
		covered[h.Key] = above
	}
	return torn, nil
}

// extentComplete reports whether the extent of an extent-write was written completely. For a fill, it removes
// the unwritten blocks from the record and reports whether any blocks remain.
//
// A fill's blocks are verified even if later records in doubt overwrite them, because those records may yet
// be abandoned. If such a record was already destaged, its blocks fail the verification and are removed from
// the fill. That is harmless: only committed records are destaged, so that record will not be abandoned, and
// it replaces these blocks anyway.
func (b *Brick) extentComplete(r *loggedRecord, above cover, settled journal.LSN, rec *Recovery) (bool, error) {
	over, h := above.overwritten, &r.header
	fill := h.Type == typeFillExtent
	if fill {
		over = 0
	}
	if r.committed {
		over |= above.known
	}
	if r.lsn <= settled || over == placement.Full {
		return true, nil
	}
	var e pmap.Entry
	if err := b.pmap.Lookup(h.Key, &e); err != nil {
		return false, err
	}
	if e.In(h.Target) && !fill {
		return true, nil
	}
	if !b.alloc.Exists(h.Target) {
		return false, nil // the file was created for this write and did not survive the crash
	}
	rec.Verified++
	buf := b.o.Pool.Get(extent.Size)
	defer buf.Release()
	whole := b.readExtents(extent.Slot(h.Target<<4), buf.Bytes())
	var bad placement.Mask
	var unread error
	for i := range (h.Mask &^ over).All() {
		var err error
		if whole != nil {
			err = b.readExtents(extent.Slot(h.Target<<4|uint64(i)), block(buf.Bytes(), i))
		}
		if err != nil && !errors.Is(err, io.EOF) {
			unread = err
		} else if err != nil || blockSum(block(buf.Bytes(), i)) != h.Sum[i] {
			bad |= 1 << i
		}
	}
	// Neither guess is safe. Undoing a complete write loses it, and keeping a torn one frees the data that it was to replace.
	if unread != nil && (bad == 0 || fill) && !b.o.AcceptLoss {
		return false, unreadableError{fmt.Errorf("brick: cannot check whether the last writes were completed: %w", unread),
			"run `petal node serve --accept-loss` on this brick; hosts then get a read error for the blocks that have no other copy"}
	}
	if !fill || bad == h.Mask {
		return bad == 0, nil
	}
	r.torn, h.Mask = bad, h.Mask&^bad
	return true, nil
}

// restoreRecord adds a valid record to the pending index in the state that the record had before the crash. It also
// updates the bucket's progress with the record's stamp.
func (b *Brick) restoreRecord(r *loggedRecord, known journal.LSN, rec *Recovery) error {
	h := &r.header
	if r.superseded {
		return nil
	}
	if r.lsn > known {
		b.restoreProgress(r)
	}
	if r.committed && !r.linkDiscarded && !h.Key.Family.IsShards() && (h.Type == typeSyncPoint || h.Type.ordered() && (!r.void || r.covered)) {
		rec.Recent = append(rec.Recent, r.recent())
		if child := r.recent(); h.Type == typeMove {
			child.Kind, child.Key, child.Mask = Absent, h.childKey(), placement.Full
			rec.Recent = append(rec.Recent, child)
		}
	}
	if r.corrupt && !r.destaged && !r.void {
		rec.Corrupt = append(rec.Corrupt, r.recent())
	}
	if r.destaged || r.void && (!r.covered || h.Excluded == 0 && h.Origin == 0) {
		return nil
	}
	if h.Type.control() {
		b.discards.begin(h)
		p := b.newControlRecord(h)
		p.setLSN(r.lsn, r.origin)
		b.progress.applyVoid(h)
		p.state.Store(stateReady)
		*b.order.at(r.lsn) = p
		return nil
	}
	p := &pendingRecord{key: h.Key, mask: h.Mask, typ: h.Type, pos: r.pos, extent: h.Target, created: b.now(),
		stamp: h.stamp(), op: h.Op, progress: b.progress.get(h.Link, h.Bucket), excluded: h.Excluded, seals: h.Seals}
	if r.covered { // the data is gone, but the record's marks and its entry in the list of relocated records must still reach the map
		p.typ, p.extent = typeMarks, 0
	}
	p.setLSN(r.lsn, r.origin)
	*b.order.at(r.lsn) = p
	c := b.pending.shard(h.Key).get(h.Key)
	switch {
	case p.typ.data():
		p.setSums(r.crc)
		if !c.reserved {
			c.reserved = true
			b.alloc.ForceReserve(1)
		}
	case p.typ.extent():
		p.setSums(h.sums())
		c.extentWrites++
		if err := b.claimExtent(p); err != nil {
			return err
		}
	}
	b.progress.addStale(p)
	p.state.Store(stateDurable | stateSettled)
	c.addOpen(p)
	if p.typ == typeMove {
		b.addTwin(p, h.childKey().Node)
		b.moves.restore(p)
	}
	if !r.committed {
		rec.Prepared = append(rec.Prepared, b.prepared(p, h))
		return nil
	}
	p.state.Store(stateReady)
	c.commit(p)
	b.pending.countZero(p)
	if p.typ == typeMove {
		b.pending.shard(p.key).chunks[p.twin.key].commit(p.twin)
		b.pending.countZero(p.twin)
	}
	return nil
}

// restoreProgress repeats the record's effect on the progress of its bucket.
func (b *Brick) restoreProgress(r *loggedRecord) {
	h := &r.header
	switch {
	case h.Type == typeSyncPoint || h.Type == typeHistory || h.Type == typeDiscard && h.Key.Family == 0:
		b.applyOwn(h)
	case h.Type.ordered() && (!r.void || r.covered) && h.stamp() != (placement.Stamp{}):
		l := b.progress.get(h.Link, h.Bucket)
		if l.Durable.Before(h.stamp()) {
			l.Durable = h.stamp()
		}
		if r.committed {
			l.history.Add(h.stamp())
			if l.Committed.Before(h.stamp()) {
				l.Committed = h.stamp()
			}
		}
		b.order.markDirty(l)
	}
}

func (r *loggedRecord) recent() Recent {
	h := &r.header
	return Recent{Link: h.Link, Bucket: h.Bucket, Stamp: h.stamp(), Op: h.Op, Kind: h.Type.kind(), Key: h.Key, Mask: h.Mask, Excluded: h.Excluded, LSN: r.lsn}
}

// claimExtent marks the extent of an extent-write as used, unless the map references it already.
func (b *Brick) claimExtent(p *pendingRecord) error {
	fresh, err := b.alloc.Claim(p.extent, p.key)
	if err != nil || fresh {
		return err
	}
	return b.sameExtent(p.key, p.extent)
}

// prepared makes the record that the caller has to commit or abandon.
func (b *Brick) prepared(p *pendingRecord, h *header) *Record {
	r := &Record{Kind: p.typ.kind(), Seals: p.seals, Key: p.key, Mask: p.mask,
		Link: h.Link, Ver: h.Ver, Seq: h.Seq, Bucket: h.Bucket, Op: h.Op, Excluded: h.Excluded, b: b, p: p}
	r.LSN, r.Position = p.LSN(), p.pos
	if r.Kind == Write {
		copy(r.Sum[:], p.sums())
	}
	if r.Kind == Move {
		r.Child = p.twin.key.Node
	}
	return r
}
