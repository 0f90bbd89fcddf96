package brick

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"petal/cluster/brick/defect"
	"petal/journal"
	"petal/placement"
)

// Progress is this brick's position in the order of a bucket (R10).
type Progress struct {
	Durable   placement.Stamp // stamp of the last durable record, committed or prepared
	Committed placement.Stamp // stamp of the last committed record; never after Durable
}

// bucketProgress is the brick's state for one bucket of a link.
type bucketProgress struct {
	link   LinkID
	bucket placement.Bucket

	Progress         // under order.mu
	history  History // under order.mu
	dirty    bool    // the map does not have the latest state yet; under order.mu

	staleRecords []*pendingRecord // pending records with marks or missing blocks; under progressTable.mu
	mayMiss      int              // number of those that may leave blocks missing
}

// blank reports whether the bucket is like one that has never been used. order.mu is held.
func (l *bucketProgress) blank() bool {
	return l.Progress == Progress{} && l.history.From == 0 && len(l.history.Ends) == 0
}

// progressTable finds the progress of a bucket.
type progressTable struct {
	mu    sync.Mutex
	links map[LinkID]*[placement.Buckets]*bucketProgress

	voidMarks map[memberKey]uint64 // for each member: its marks from link versions below this one are void

	// These count the records in all lists staleRecords, so that nothing has to walk the lists under the mutex.
	pendingMarks   map[memberKey]int64 // records that exclude a member
	pendingMissing map[LinkID]int64    // blocks of the records of typeMissing
	missingRecords int
}

func (x *progressTable) init() {
	x.pendingMarks, x.pendingMissing = map[memberKey]int64{}, map[LinkID]int64{}
	x.links, x.voidMarks = map[LinkID]*[placement.Buckets]*bucketProgress{}, map[memberKey]uint64{}
}

// get returns the progress of a bucket, creating it if necessary.
func (x *progressTable) get(link LinkID, bucket placement.Bucket) *bucketProgress {
	x.mu.Lock()
	defer x.mu.Unlock()
	t := x.links[link]
	if t == nil {
		t = new([placement.Buckets]*bucketProgress)
		x.links[link] = t
	}
	l := t[bucket]
	if l == nil {
		l = &bucketProgress{link: link, bucket: bucket}
		t[bucket] = l
	}
	return l
}

// buckets returns the buckets of a link that have progress, ascending.
func (x *progressTable) buckets(link LinkID) (all []*bucketProgress) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if t := x.links[link]; t != nil {
		for _, l := range t {
			if l != nil {
				all = append(all, l)
			}
		}
	}
	return all
}

// BucketProgress calls f, in ascending order, for each bucket of a link that has had a durable, stamped
// record since the brick was created or the link was discarded. Progress survives destaging, trimming and
// crashes. f must not call the brick.
//
// After Open, the brick has every record up to Durable. If a record was torn or is corrupt, Open undoes the
// bucket's later records that are in doubt. The records after a torn one were never acknowledged, because a
// member acknowledges records in stamp order (R3). The records after a corrupt one are resent by the other
// members (but see Recovery.GivenUp).
//
// While records are in flight, Durable is the stamp of the last record that is Done.
func (b *Brick) BucketProgress(link LinkID, f func(placement.Bucket, Progress)) {
	for _, l := range b.progress.buckets(link) {
		b.order.mu.Lock()
		now := l.Progress
		b.order.mu.Unlock()
		if now != (Progress{}) {
			f(l.bucket, now)
		}
	}
}

// inOrder reports whether the record has a place in its bucket's order.
func (p *pendingRecord) inOrder() bool { return p.typ.ordered() && p.stamp != (placement.Stamp{}) }

// recordProgress updates the progress of a record's bucket after the record's state has changed.
// order.mu is held.
func (o *order) recordProgress(p *pendingRecord, state uint32) {
	l := p.progress
	if state&(stateDurable|stateSettled) != stateDurable|stateSettled || !p.inOrder() {
		return
	}
	if l.Durable.Before(p.stamp) {
		l.Durable = p.stamp
	}
	if state&stateCommitted == 0 {
		return
	}
	news := l.history.Add(p.stamp)
	if l.Committed.Before(p.stamp) {
		l.Committed, news = p.stamp, true
	}
	if news {
		o.markDirty(l)
	}
}

// markDirty remembers that the map does not have the bucket's latest progress. order.mu is held.
func (o *order) markDirty(l *bucketProgress) {
	if !l.dirty {
		l.dirty = true
		o.dirty = append(o.dirty, l)
	}
}

// setSyncPoint sets a bucket's sync point: everything up to that stamp is committed here, or known
// to be missing.
func (o *order) setSyncPoint(l *bucketProgress, s placement.Stamp) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if l.Durable.Before(s) {
		l.Durable = s
	}
	l.history.Add(s)
	if l.Committed.Before(s) {
		l.Committed = s
		o.markDirty(l)
	}
}

// undoDurable rolls a bucket's progress back when its last record is abandoned. The previous record has the
// previous sequence number. The predecessor of a version's first record is unknown, so the last committed
// record is used instead.
func (o *order) undoDurable(p *pendingRecord) {
	o.mu.Lock()
	defer o.mu.Unlock()
	l := p.progress
	if !p.inOrder() || l.Durable.Before(p.stamp) {
		return
	}
	before := placement.Stamp{Ver: p.stamp.Ver, Seq: p.stamp.Seq - 1}
	if p.stamp.Seq <= 1 || before.Before(l.Committed) {
		before = l.Committed
	}
	l.Durable = before
}

// The map stores the progress of buckets as follows:
//
//	'l' | gmap u32 | position u32 | bucket u16, big-endian
//	    -> ver u64, seq u64, little-endian; then the history: from u64, and ver u64, seq u64
//	       of each of History.Ends except the last, which equals the first stamp. Older maps have no history.
//	"mlasts"
//	    -> u64: the stored progress includes all records up to this LSN
const (
	keyProgress     = 'l'
	progressKeySize = 1 + 4 + 4 + 2
)

var keyProgressLSN = []byte("mlasts")

func appendLink(b []byte, prefix byte, link LinkID) []byte {
	b = append(b, prefix)
	b = binary.BigEndian.AppendUint32(b, link.GMap)
	return binary.BigEndian.AppendUint32(b, link.Position)
}

// linkBounds returns the range [lo, hi) of a link's keys under a prefix.
func linkBounds(prefix byte, link LinkID) (lo, hi []byte) {
	lo = appendLink(nil, prefix, link)
	return lo, keyAfter(lo)
}

// keyAfter returns the smallest key that is greater than all keys with the prefix k, or nil if there is none.
func keyAfter(k []byte) []byte {
	k = slices.Clone(k)
	for i := len(k) - 1; i >= 0; i-- {
		if k[i]++; k[i] != 0 {
			return k[:i+1]
		}
	}
	return nil
}

func (l *bucketProgress) set(batch *pebble.Batch, value []byte) error {
	k := appendLink(make([]byte, 0, progressKeySize), keyProgress, l.link)
	k = binary.BigEndian.AppendUint16(k, uint16(l.bucket))
	return batch.Set(k, value, nil)
}

// value encodes a bucket's progress for the map. order.mu is held.
func (l *bucketProgress) value() []byte {
	le := binary.LittleEndian
	v := make([]byte, 0, 24+16*len(l.history.Ends))
	v = le.AppendUint64(le.AppendUint64(v, l.Committed.Ver), l.Committed.Seq)
	v = le.AppendUint64(v, l.history.From)
	for _, s := range l.history.Ends {
		if s != l.Committed {
			v = le.AppendUint64(le.AppendUint64(v, s.Ver), s.Seq)
		}
	}
	return v
}

// parse decodes a value of the map. It returns false if the value is malformed.
func (l *bucketProgress) parse(v []byte) bool {
	le := binary.LittleEndian
	if len(v) < 16 || len(v)%16 != 8 && len(v) != 16 || len(v) > 24+16*historyEnds {
		return false
	}
	l.Committed = placement.Stamp{Ver: le.Uint64(v), Seq: le.Uint64(v[8:])}
	l.Durable, l.history = l.Committed, History{From: l.Committed.Ver}
	if v = v[16:]; len(v) > 0 {
		l.history.From = le.Uint64(v)
		for v = v[8:]; len(v) > 0; v = v[16:] {
			l.history.Add(placement.Stamp{Ver: le.Uint64(v), Seq: le.Uint64(v[8:])})
		}
	}
	l.history.Add(l.Committed)
	return true
}

// saveProgressAhead handles the records of a batch whose LSNs are above the applied mark. A batch has such
// records when an older record is still pending and holds the mark back. After a crash, recovery replays these
// records although they are in the map, and it must know that they were committed. saveProgressAhead therefore
// adds the progress of their buckets to the batch. It also lists the records that recovery must not replay at
// all (see relocate).
//
// The progress of all other records is stored at the next map flush. Until then, recovery gets it from the
// journal.
func (b *Brick) saveProgressAhead(batch *pebble.Batch, done []*pendingRecord, applied journal.LSN) error {
	for _, p := range done {
		if p.LSN() <= applied {
			continue
		}
		if p.LSN() != p.origin() || p.typ == typeDiscard || p.typ == typeMove || !p.typ.control() && b.HasDropped(p.key) {
			if err := batch.Set(relocatedKey(p.LSN()), nil, nil); err != nil {
				return err
			}
		}
		if !p.inOrder() {
			continue
		}
		b.order.mu.Lock()
		value := p.progress.value()
		b.order.mu.Unlock()
		if err := p.progress.set(batch, value); err != nil {
			return err
		}
	}
	return nil
}

// saveProgress puts into a batch all progress that the map does not have yet.
func (b *Brick) saveProgress(batch *pebble.Batch, applied journal.LSN) error {
	type now struct {
		l     *bucketProgress
		value []byte
	}
	o := &b.order
	o.mu.Lock()
	all := make([]now, 0, len(o.dirty))
	for _, l := range o.dirty {
		l.dirty = false
		all = append(all, now{l, l.value()})
	}
	o.dirty = o.dirty[:0]
	o.mu.Unlock()
	slices.SortFunc(all, func(x, y now) int {
		return cmp.Or(x.l.link.Compare(y.l.link), cmp.Compare(x.l.bucket, y.l.bucket))
	})
	for _, x := range all {
		if err := x.l.set(batch, x.value); err != nil {
			return err
		}
	}
	if err := batch.DeleteRange([]byte{keyRelocated}, relocatedKey(applied+1), nil); err != nil {
		return err
	}
	return batch.Set(keyProgressLSN, binary.LittleEndian.AppendUint64(nil, uint64(applied)), nil)
}

// loadProgress reads the progress of all buckets from the map, at open.
func (b *Brick) loadProgress() error {
	blank := new(bucketProgress).value()
	return b.pmap.ScanRaw([]byte{keyProgress}, []byte{keyProgress + 1}, func(k, v []byte) error {
		if len(k) != progressKeySize || binary.BigEndian.Uint16(k[9:]) >= placement.Buckets {
			return defect.Corrupt("map", "has a malformed progress key %x", k)
		}
		if bytes.Equal(v, blank) { // a discard has left it, and the link may be gone
			return nil
		}
		link := parseLink(k)
		l := b.progress.get(link, placement.Bucket(binary.BigEndian.Uint16(k[9:])))
		if !l.parse(v) {
			return defect.Corrupt("map", "has a malformed progress value of %d bytes", len(v))
		}
		return nil
	})
}
