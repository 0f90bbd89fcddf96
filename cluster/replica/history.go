package replica

import (
	"maps"
	"sync"
	"time"

	"petal/cluster/brick"
	"petal/cluster/times"
	"petal/placement"
)

// history is an index of the records that were recently committed on one brick, for all its links. The node
// uses it to list the blocks that a lagging member lacks (R11), and to recognize an operation that is sent a
// second time (R12). Package link calls it "the index". It is not the history of a bucket (brick.History),
// which holds only the last stamp of each link version.
//
//	      floor of each bucket
//	        v
//	... | 12/7 | 12/8 | 12/9 | 13/1     per bucket, linked from newest to oldest
//	dropped \______ retained ________/
//
// The history is an in-memory queue made of pages. After a restart it begins with the records that are still
// in the journal. Normal operation only appends to it; the index by operation ID is built on demand, when an
// operation is sent again.
type history struct {
	times times.Source

	mu    sync.Mutex // guards the fields below; locked last
	pages []*[historyPage]committedRecord
	spare *[historyPage]committedRecord
	first uint64 // position of the oldest entry
	next  uint64 // position of the next entry
	gmaps map[uint32]*bucketHistories

	opIndex map[placement.OpID]uint64 // position of each operation's entry, for the positions below indexed; nil until the first lookup
	indexed uint64

	// operations that took effect but have no entry, such as those from before a rejoin, with their expiry
	// times
	knownOps map[placement.OpID]time.Duration
	sweepAt  time.Duration // earliest time of the next search for expired entries in knownOps
}

// bucketHistories locates the history of each bucket of a gmap.
type bucketHistories [placement.Buckets]struct {
	last  uint64          // position of the bucket's newest entry + 1; 0 if none
	from  uint64          // entries before this position date from an earlier membership of the brick in the link, and are ignored
	floor placement.Stamp // records up to this stamp are not in the history
}

type committedRecord struct {
	stamp  placement.Stamp
	op     placement.OpID
	key    placement.Key
	prev   uint64        // position of the bucket's previous entry + 1; 0 if none
	at     time.Duration // commit time; 0 if committed before this process started
	gmap   uint32
	bucket placement.Bucket
	mask   placement.Mask
}

// historyMax is the normal capacity of the history, and equals the number of records that a journal of 1 GiB
// can hold. Every record that one member can lose from its journal is therefore still in the history of the
// others (R11). The history also holds the operations of the last few seconds (R12). An entry takes 72 bytes. If
// a record is needed after it has been dropped, the bucket's floor shows that, and the whole bucket is copied
// instead.
const (
	historyPage = 1 << 12
	historyMax  = 1 << 18
	// historyLimit is the hard limit on entries. The history grows beyond historyMax if that is necessary to
	// remember operations for keepOpsFor. At 400,000 records per second, which is more than a brick can destage,
	// the limit still covers the 5 s within which an operation can arrive again (R13).
	historyLimit = 1 << 21

	// keepOpsFor is the minimum time for which operations are remembered, unless the history reaches
	// historyLimit. If the cluster's time scale is raised, history.keep may return a longer time. No coordinator
	// resends an operation after that time (R13).
	keepOpsFor = 10 * time.Second

	// sweepEvery is the minimum time between two searches for expired entries in history.knownOps. A search takes
	// milliseconds, during which the brick commits no record.
	sweepEvery = time.Second

	// opsMax is the maximum number of a bucket's recent operations that are sent to a rejoining member.
	opsMax = 4096
)

func (h *history) init(t times.Source) {
	h.times = t
	h.gmaps = map[uint32]*bucketHistories{}
}

// keep returns how long operations are remembered. Four lease times are enough, because a coordinator sends
// no command that is older than two lease times, and a head admits the command within one more.
func (h *history) keep() time.Duration { return max(keepOpsFor, 4*h.times.Longest().Lease) }

func (h *history) at(pos uint64) *committedRecord {
	return &h.pages[pos/historyPage-h.first/historyPage][pos%historyPage]
}

// of returns the histories of a gmap's buckets. mu is held.
func (h *history) of(gmap uint32) *bucketHistories {
	t := h.gmaps[gmap]
	if t == nil {
		t = new(bucketHistories)
		h.gmaps[gmap] = t
	}
	return t
}

// setFloor records that a bucket's records up to s are on the brick but not in the history.
func (h *history) setFloor(gmap uint32, b placement.Bucket, s placement.Stamp) {
	h.mu.Lock()
	h.of(gmap)[b].floor = s
	h.mu.Unlock()
}

// setFloorIfNew is like setFloor, but only for a bucket without entries.
func (h *history) setFloorIfNew(gmap uint32, b placement.Bucket, s placement.Stamp) {
	h.mu.Lock()
	if x := &h.of(gmap)[b]; x.last == 0 {
		x.floor = s
	}
	h.mu.Unlock()
}

// drop removes the history of the given buckets, or of the whole gmap if buckets is nil.
func (h *history) drop(gmap uint32, buckets func(placement.Bucket) bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if buckets == nil {
		delete(h.gmaps, gmap)
		return
	}
	t := h.of(gmap)
	for b := range t {
		if buckets(placement.Bucket(b)) {
			t[b].last, t[b].from, t[b].floor = 0, h.next, placement.Stamp{}
		}
	}
}

// add appends a record that has just been committed. The records of a bucket must be added in stamp order.
func (h *history) add(r *brick.Record, now time.Duration) {
	h.mu.Lock()
	h.put(committedRecord{stamp: r.Stamp(), op: r.Op, key: r.Key, mask: r.Mask, gmap: r.Link.GMap, bucket: r.Bucket, at: now})
	if r.Kind == brick.Move { // a second entry with the same stamp lists the child's blocks
		h.put(committedRecord{stamp: r.Stamp(), op: r.Op, key: r.ChildKey(), mask: placement.Full, gmap: r.Link.GMap, bucket: r.Bucket, at: now})
	}
	h.mu.Unlock()
}

// restore adds the records found in the journal. The records before those in the journal are unknown, so restore
// sets each bucket's floor to the bucket's first record in the journal. If the journal holds sync points of the
// bucket (entries with an empty mask), the floor is the last sync point instead, because the records before a
// sync point are unknown too.
func (h *history) restore(recent []brick.Recent) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range recent {
		r := &recent[i]
		if b := &h.of(r.Link.GMap)[r.Bucket]; b.last == 0 || r.Mask == 0 {
			b.floor = r.Stamp
		}
		if r.Mask != 0 {
			h.put(committedRecord{stamp: r.Stamp, op: r.Op, key: r.Key, mask: r.Mask, gmap: r.Link.GMap, bucket: r.Bucket})
		}
	}
}

// put makes room for an entry and appends it. It drops an operation that may still be resent only if the
// history has reached historyLimit.
func (h *history) put(p committedRecord) {
	for n := h.next - h.first; n == historyLimit || n >= historyMax && p.at-h.at(h.first).at > h.keep(); n = h.next - h.first {
		h.forget()
	}
	if h.next%historyPage == 0 {
		page := h.spare
		if h.spare = nil; page == nil {
			page = new([historyPage]committedRecord)
		}
		h.pages = append(h.pages, page)
	}
	b := &h.of(p.gmap)[p.bucket]
	p.prev = b.last
	h.next++
	*h.at(h.next - 1) = p
	b.last = h.next
}

// forget drops the oldest entry.
func (h *history) forget() {
	e := h.at(h.first)
	if t := h.gmaps[e.gmap]; t != nil && h.first >= t[e.bucket].from && t[e.bucket].floor.Before(e.stamp) {
		t[e.bucket].floor = e.stamp
	}
	if h.opIndex != nil && h.first < h.indexed && h.opIndex[e.op] == h.first {
		delete(h.opIndex, e.op)
	}
	if h.first++; h.first%historyPage == 0 {
		h.spare = h.pages[0]
		h.pages = append(h.pages[:0], h.pages[1:]...)
	}
}

// tookEffect reports whether the operation is known to have taken effect.
func (h *history) tookEffect(id placement.OpID) bool {
	for {
		h.mu.Lock()
		if done, over := h.lookUp(id); over {
			h.mu.Unlock()
			return done
		}
		h.mu.Unlock() // let other goroutines add records
	}
}

// lookUp adds at most one page of entries to opIndex, and looks up the operation. If "over" is false, the
// operation was not found but opIndex is still incomplete, so the caller must call lookUp again.
func (h *history) lookUp(id placement.OpID) (done, over bool) {
	if _, ok := h.knownOps[id]; ok {
		return true, true
	}
	if h.opIndex == nil {
		h.opIndex, h.indexed = make(map[placement.OpID]uint64), h.first
	}
	h.indexed = max(h.indexed, h.first)
	for end := min(h.next, h.indexed+historyPage); h.indexed < end; h.indexed++ {
		h.opIndex[h.at(h.indexed).op] = h.indexed
	}
	_, done = h.opIndex[id]
	return done, done || h.indexed == h.next
}

// since calls f for each record of a bucket whose stamp is after "prev" and not after "last", oldest first. If
// the history lacks some of these records, the result is false and f is not called. f must not use the history.
func (h *history) since(gmap uint32, b placement.Bucket, prev, last placement.Stamp, f func(*committedRecord)) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	t := h.of(gmap)
	if prev.Before(t[b].floor) {
		return false
	}
	var back []uint64
	for at := t[b].last; at > h.first; {
		e := h.at(at - 1)
		if !prev.Before(e.stamp) {
			break
		}
		if !last.Before(e.stamp) {
			back = append(back, at-1)
		}
		at = e.prev
	}
	for i := len(back) - 1; i >= 0; i-- {
		f(h.at(back[i]))
	}
	return true
}

// newest returns a stamp of a bucket such that all records up to it are committed, and all later ones will be added to the history.
func (h *history) newest(gmap uint32, b placement.Bucket) placement.Stamp {
	h.mu.Lock()
	defer h.mu.Unlock()
	x := &h.of(gmap)[b]
	if x.last > h.first && x.floor.Before(h.at(x.last-1).stamp) {
		return h.at(x.last - 1).stamp
	}
	return x.floor
}

// recentOps calls f for the operations of a bucket that may still be resent, newest first. f must not use the
// history.
func (h *history) recentOps(gmap uint32, b placement.Bucket, now time.Duration, f func(placement.OpID)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := 0
	for at := h.of(gmap)[b].last; at > h.first && n < opsMax; n++ {
		e := h.at(at - 1)
		if e.at != 0 && now-e.at > h.keep() {
			return
		}
		f(e.op)
		at = e.prev
	}
}

// addKnownOp remembers an operation that took effect before this member rejoined.
func (h *history) addKnownOp(id placement.OpID, now time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.knownOps == nil {
		h.knownOps = map[placement.OpID]time.Duration{}
	}
	if len(h.knownOps) >= historyMax && now >= h.sweepAt {
		h.sweepAt = now + sweepEvery
		maps.DeleteFunc(h.knownOps, func(_ placement.OpID, until time.Duration) bool { return until < now })
	}
	if len(h.knownOps) < historyLimit {
		h.knownOps[id] = now + h.keep()
	}
}
