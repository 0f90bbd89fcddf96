package brick

import (
	"cmp"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2"

	"petal/cluster/brick/defect"
	"petal/cluster/brick/pmap"
	"petal/placement"
)

// Mark identifies blocks of a chunk, in one epoch, that a copy lacks.
type Mark struct {
	Bucket placement.Bucket
	Key    placement.Key
	Mask   placement.Mask
}

// MarksMax is the maximum number of marks in one call of AddMarks or AddMissing.
const MarksMax = 4096

// The stale index records which blocks a copy lacks. It has two parts. Both start in the journal and reach
// the map when their chunk is destaged:
//
//	marks    blocks that another member lacks; kept by the surviving member (R8)
//	         's' | gmap | position | member u8 | bucket u16 | family, chunk, ^epoch -> mask u16, ver u64
//	         'u' | gmap | position | member u8 -> ver u64: marks of a lower version are void
//	missing  blocks that this copy lacks; kept by the rejoining member (R9). The mask in
//	         the chunk's entry is authoritative; this list only finds the chunk.
//	         'i' | gmap | position | bucket u16 | family, chunk, ^epoch -> mask u16
//
// Keys are big-endian and values little-endian. A mark's version is the highest under which any of its blocks
// was marked.
const (
	keyMarks         = 's'
	keyVoidMarks     = 'u'
	keyMissing       = 'i'
	chunkSuffixSize  = 4 + 8 + 4
	marksKeySize     = 1 + 8 + 1 + 2 + chunkSuffixSize
	missingKeySize   = 1 + 8 + 2 + chunkSuffixSize
	voidMarksKeySize = 1 + 8 + 1
)

// memberKey identifies a member of a link for which this brick keeps marks.
type memberKey struct {
	link   LinkID
	member placement.Member
}

func (s memberKey) key(prefix byte) []byte {
	return append(appendLink(make([]byte, 0, 32), prefix, s.link), byte(s.member))
}

func marksPrefix(s memberKey, bucket placement.Bucket) []byte {
	return binary.BigEndian.AppendUint16(s.key(keyMarks), uint16(bucket))
}

func missingPrefix(link LinkID, bucket placement.Bucket) []byte {
	return binary.BigEndian.AppendUint16(appendLink(make([]byte, 0, 32), keyMissing, link), uint16(bucket))
}

// appendChunkSuffix appends the last part of a stale index key, which sorts like the keys of entries.
func appendChunkSuffix(b []byte, k placement.Key) []byte {
	return append(b, pmap.AppendKey(make([]byte, 0, pmap.KeySize), k)[1:]...)
}

// parseStale decodes the chunk suffix of a stale index key, and its value. The value for missing blocks has no
// version. For such a value parseStale returns the highest possible version, so that the entry is never void.
func parseStale(tail, v []byte) (k placement.Key, m placement.Mask, ver uint64, err error) {
	if len(tail) != chunkSuffixSize || len(v) != 2 && len(v) != 10 {
		return k, 0, 0, defect.Corrupt("map", "has a malformed stale index entry %x of %d bytes", tail, len(v))
	}
	ver = 1<<64 - 1
	if len(v) == 10 {
		ver = binary.LittleEndian.Uint64(v[2:])
	}
	k, err = pmap.ParseKey(append([]byte{pmap.KeyData}, tail...))
	return k, placement.Mask(binary.LittleEndian.Uint16(v)), ver, err
}

func missingValue(m placement.Mask) []byte { return binary.LittleEndian.AppendUint16(nil, uint16(m)) }

func markValue(m placement.Mask, ver uint64) []byte {
	return binary.LittleEndian.AppendUint64(missingValue(m), ver)
}

type staleCall struct {
	mu   sync.Mutex
	left int
	err  error
	end  func(error)
}

func (g *staleCall) recordDone(_ *Record, err error) {
	g.mu.Lock()
	g.left--
	g.err = cmp.Or(g.err, err)
	over := g.left == 0
	err = g.err
	g.mu.Unlock()
	if over {
		g.end(err)
	}
}

// appendStale journals one internal record for each mark, followed by the record "last" if that is not nil.
func (b *Brick) appendStale(typ recordType, link LinkID, members placement.Members, marks []Mark, ver uint64, last *header, end func(error)) {
	if len(marks) > MarksMax {
		panic("brick: too many marks")
	}
	g := &staleCall{left: len(marks) + 1, end: end}
	records := make([]Record, len(marks))
	err := b.Failed()
	for i, m := range marks {
		records[i] = Record{Kind: Absent, Key: m.Key, Mask: m.Mask, Link: link, Bucket: m.Bucket, Ver: ver, Excluded: members, Done: g.recordDone, ownType: typ}
		if !records[i].valid() {
			err = cmp.Or(err, error(syscall.EINVAL))
		}
	}
	if err != nil {
		end(err)
		return
	}
	for i := range records {
		r := &records[i]
		p, err := b.accept(r, true)
		if err != nil {
			g.recordDone(r, err)
			continue
		}
		b.submit(r, p)
	}
	if last == nil {
		g.recordDone(nil, nil)
		return
	}
	b.appendOwn(*last, func(err error) { g.recordDone(nil, err) })
}

// isStale reports whether the record belongs in the stale index. The fields that decide this do not change after addStale.
func (p *pendingRecord) isStale() bool { return p.excluded != 0 || p.mayLeaveMissing() }

// addStale adds a record to the stale index if it has marks or may leave blocks missing.
func (x *progressTable) addStale(p *pendingRecord) {
	if !p.isStale() {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	p.progress.staleRecords = append(p.progress.staleRecords, p)
	p.staleAt = int32(len(p.progress.staleRecords))
	x.countPending(p, 1)
}

// countPending adds a record to the counts if sign is 1, and subtracts it if sign is -1. x.mu is held.
func (x *progressTable) countPending(p *pendingRecord, sign int) {
	l := p.progress
	if p.mayLeaveMissing() {
		l.mayMiss += sign
	}
	if p.typ == typeMissing || p.typ == typeMarks {
		x.missingRecords += sign
	}
	if p.typ == typeMissing {
		x.pendingMissing[l.link] += int64(sign * blocks(p.mask))
	}
	for s := p.excluded; s != 0; s = s.Without(s.First()) {
		x.pendingMarks[memberKey{l.link, s.First()}] += int64(sign)
	}
}

// mayLeaveMissing reports whether the record can make blocks of its chunk missing. A move makes blocks missing in
// the parent epoch if they are missing in the child epoch.
func (p *pendingRecord) mayLeaveMissing() bool { return p.typ == typeMissing || p.typ == typeMove }

// removeStale removes a record from the stale index. It must be called before the struct is reused.
func (x *progressTable) removeStale(p *pendingRecord) {
	if !p.isStale() {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if p.staleAt == 0 {
		return
	}
	all := p.progress.staleRecords
	last := all[len(all)-1]
	all[p.staleAt-1], last.staleAt = last, p.staleAt
	all[len(all)-1], p.staleAt = nil, 0
	p.progress.staleRecords = all[:len(all)-1]
	x.countPending(p, -1)
}

// applyVoid applies the effect of a control record on which marks are void. The record is durable, and not in the map yet.
func (x *progressTable) applyVoid(h *header) {
	switch {
	case h.Type == typeDropMarks:
		for s := h.Excluded; s != 0; s = s.Without(s.First()) {
			x.voidBefore(memberKey{h.Link, s.First()}, h.Ver)
		}
	case h.Type == typeDiscard && h.Key.Family == 0: // the link's next member may be given marks of any version
		x.mu.Lock()
		maps.DeleteFunc(x.voidMarks, func(s memberKey, _ uint64) bool { return s.link == h.Link })
		x.mu.Unlock()
	}
}

// voidBefore invalidates the member's marks from link versions below ver.
func (x *progressTable) voidBefore(s memberKey, ver uint64) {
	x.mu.Lock()
	x.voidMarks[s] = max(x.voidMarks[s], ver)
	x.mu.Unlock()
}

// voidAt returns the version below which marks are void.
func (x *progressTable) voidAt(s memberKey) uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.voidMarks[s]
}

// marksMember reports whether the record marks blocks of a member and was made under link version ver or
// higher.
func (p *pendingRecord) marksMember(m placement.Member, ver uint64) bool {
	return p.excluded.Has(m) && p.stamp.Ver >= ver
}

// pendingStale returns a bucket's marks for member m from the link version since onward, or its missing blocks if missing is true, from the
// records that are not in the map yet, including prepared ones. The result is sorted by key, and has only
// keys greater than the key "after". A key may occur several times.
func (x *progressTable) pendingStale(l *bucketProgress, m placement.Member, since uint64, missing bool, after placement.Key) (marks []Mark) {
	x.mu.Lock()
	void := max(since, x.voidMarks[memberKey{l.link, m}])
	for _, p := range l.staleRecords {
		if missing && !p.mayLeaveMissing() || !missing && !p.marksMember(m, void) {
			continue
		}
		if after.Family == 0 || placement.CompareKeys(p.key, after) > 0 {
			marks = append(marks, Mark{l.bucket, p.key, p.mask})
		}
	}
	x.mu.Unlock() // every write needs the mutex, so it is not held for the sort
	slices.SortFunc(marks, func(x, y Mark) int { return placement.CompareKeys(x.Key, y.Key) })
	return marks
}

var errStop = errors.New("enough")

// mergeStale appends a bucket's stale index entries to dst. It merges the pending entries with those that the
// map has under prefix, except for marks from link versions below the argument "void". The entries are sorted
// by key and start after the key "after". mergeStale stops when dst is full.
func (b *Brick) mergeStale(dst []Mark, bucket placement.Bucket, prefix []byte, void uint64, after placement.Key, pending []Mark) ([]Mark, error) {
	add := func(k placement.Key, m placement.Mask) error {
		if n := len(dst); n > 0 && dst[n-1].Bucket == bucket && dst[n-1].Key == k {
			dst[n-1].Mask |= m
			return nil
		}
		if len(dst) == cap(dst) {
			return errStop
		}
		dst = append(dst, Mark{bucket, k, m})
		return nil
	}
	upTo := func(k *placement.Key) error {
		for len(pending) > 0 && (k == nil || placement.CompareKeys(pending[0].Key, *k) <= 0) {
			if err := add(pending[0].Key, pending[0].Mask); err != nil {
				return err
			}
			pending = pending[1:]
		}
		return nil
	}
	lo := prefix
	if after.Family != 0 {
		lo = append(appendChunkSuffix(slices.Clone(prefix), after), 0)
	}
	err := b.pmap.ScanRaw(lo, keyAfter(prefix), func(k, v []byte) error {
		key, m, ver, err := parseStale(k[len(prefix):], v)
		if err != nil || ver < void {
			return err
		}
		if err := upTo(&key); err != nil {
			return err
		}
		return add(key, m)
	})
	if err == nil {
		err = upTo(nil)
	}
	if err == errStop {
		err = nil
	}
	return dst, err
}

// staleBatch writes the changes that a batch's records make to the stale index.
type staleBatch struct {
	b       *Brick
	batch   *pebble.Batch
	missing map[LinkID]int64
	marks   map[memberKey]int64
}

func newStaleBatch(b *Brick, batch *pebble.Batch) *staleBatch {
	return &staleBatch{b: b, batch: batch}
}

func (n *staleBatch) add(p *chunkPlan) error {
	if err := n.addMissing(p); err != nil {
		return err
	}
	for i, r := range p.records {
		if r.excluded == 0 || p.dropped {
			continue
		}
		for s := r.excluded; s != 0; s = s.Without(s.First()) {
			if err := n.addMarks(p, i, s.First()); err != nil {
				return err
			}
		}
	}
	return nil
}

// addMissing keeps the list of missing blocks consistent with the chunk's entry. It does not assume that they were consistent before,
// because a Discard erases the whole list, but may spare the entries of some families.
func (n *staleBatch) addMissing(p *chunkPlan) error {
	marked := slices.ContainsFunc(p.records, func(r *pendingRecord) bool { return r.typ == typeMissing })
	if p.before.Missing == p.after.Missing && !marked {
		return nil
	}
	var l *bucketProgress
	for _, r := range p.records {
		if l == nil || r.typ == typeMissing {
			l = r.progress
		}
	}
	if n.missing == nil {
		n.missing = map[LinkID]int64{}
	}
	k := appendChunkSuffix(missingPrefix(l.link, l.bucket), p.key)
	if p.before.Missing != 0 {
		old, c, err := n.b.pmap.DB.Get(k)
		if err == nil {
			var listed placement.Mask
			_, listed, _, err = parseStale(k[len(k)-chunkSuffixSize:], old)
			n.missing[l.link] -= int64(blocks(listed))
			c.Close()
		}
		if err != nil && !errors.Is(err, pebble.ErrNotFound) {
			return err
		}
	}
	n.missing[l.link] += int64(blocks(p.after.Missing))
	if p.after.Missing == 0 {
		return n.batch.Delete(k, nil)
	}
	return n.batch.Set(k, missingValue(p.after.Missing), nil)
}

// addMarks adds to the batch the marks that a chunk's records make for member m. It is called for each record
// p.records[i] that excludes m. The first call for a bucket writes the marks of all its records, and the
// later calls do nothing.
func (n *staleBatch) addMarks(p *chunkPlan, i int, m placement.Member) error {
	l := p.records[i].progress
	space := memberKey{l.link, m}
	void := n.b.progress.voidAt(space)
	var add placement.Mask
	var ver uint64
	for j, r := range p.records {
		if r.progress != l || !r.excluded.Has(m) {
			continue
		}
		if j < i {
			return nil // an earlier record has added them
		}
		if r.marksMember(m, void) {
			add |= r.mask
			ver = max(ver, r.stamp.Ver)
		}
	}
	if add == 0 {
		return nil
	}
	k := appendChunkSuffix(marksPrefix(space, l.bucket), p.key)
	old, c, err := n.b.pmap.DB.Get(k)
	switch {
	case errors.Is(err, pebble.ErrNotFound):
		if n.marks == nil {
			n.marks = map[memberKey]int64{}
		}
		n.marks[space]++
	case err != nil:
		return err
	default:
		_, had, hadVer, err := parseStale(k[len(k)-chunkSuffixSize:], old)
		c.Close()
		if err != nil || had|add == had && ver <= hadVer {
			return err
		}
		if hadVer >= void {
			add, ver = add|had, max(ver, hadVer)
		}
	}
	return n.batch.Set(k, markValue(add, ver), nil)
}

// end adds the changes of the batch to the counts.
func (n *staleBatch) end() { n.b.addCounts(n.missing, n.marks) }

func (b *Brick) addCounts(lacking map[LinkID]int64, stale map[memberKey]int64) {
	if lacking == nil && stale == nil {
		return
	}
	b.usageMu.Lock()
	defer b.usageMu.Unlock()
	for l, n := range lacking {
		b.missingBlocks[l] += n
		if b.dirtyCounts[missingCount(l)] = b.missingBlocks[l]; b.missingBlocks[l] == 0 {
			delete(b.missingBlocks, l)
		}
	}
	for s, n := range stale {
		b.markedChunks[s] += n
		if b.dirtyCounts[marksCount(s)] = b.markedChunks[s]; b.markedChunks[s] == 0 {
			delete(b.markedChunks, s)
		}
	}
}

// countStale counts the entries of the stale index in the map, at open.
func (b *Brick) countStale() error {
	count := func(prefix byte, size int, f func(k []byte, m placement.Mask)) error {
		return b.pmap.ScanRaw([]byte{prefix}, []byte{prefix + 1}, func(k, v []byte) error {
			if len(k) != size {
				return defect.Corrupt("map", "has a malformed stale index key %x", k)
			}
			_, m, _, err := parseStale(k[size-chunkSuffixSize:], v)
			f(k, m)
			return err
		})
	}
	return errors.Join(
		count(keyMissing, missingKeySize, func(k []byte, m placement.Mask) { b.missingBlocks[parseLink(k)] += int64(blocks(m)) }),
		count(keyMarks, marksKeySize, func(k []byte, _ placement.Mask) { b.markedChunks[memberKey{parseLink(k), placement.Member(k[9])}]++ }))
}

// loadVoidMarks reads which marks are void, at open.
func (b *Brick) loadVoidMarks() error {
	return b.pmap.ScanRaw([]byte{keyVoidMarks}, []byte{keyVoidMarks + 1}, func(k, v []byte) error {
		if len(k) != voidMarksKeySize || len(v) != 8 {
			return defect.Corrupt("map", "has a malformed entry for dropped marks %x of %d bytes", k, len(v))
		}
		b.progress.voidBefore(memberKey{parseLink(k), placement.Member(k[9])}, binary.LittleEndian.Uint64(v))
		return nil
	})
}

// parseLink decodes the link of a key.
func parseLink(k []byte) LinkID {
	return LinkID{GMap: binary.BigEndian.Uint32(k[1:]), Position: binary.BigEndian.Uint32(k[5:])}
}
