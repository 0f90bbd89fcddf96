package brick

import (
	"math"
	"slices"

	"petal/placement"
)

// History identifies the records of a bucket that were ever committed. For each version of the link it holds
// the stamp of the last committed record. All earlier records of that version were committed too, and no later
// record of that version was ever committed. A returning member uses the history to learn which of its last
// records are valid (R9).
//
// A committed record is committed on all members, so histories agree wherever they overlap. Any histories of
// a bucket can therefore be joined, in any order and any number of times.
type History struct {
	From uint64            // nothing is known of versions below this one
	Ends []placement.Stamp // the last committed record of each version, ascending
}

// historyEnds is the number of versions that a history keeps.
const historyEnds = 32

// Common returns the stamp of the last committed record at or before s. It returns false if the history does
// not reach back that far.
func (h *History) Common(s placement.Stamp) (placement.Stamp, bool) {
	for i := len(h.Ends) - 1; i >= 0; i-- {
		switch e := h.Ends[i]; {
		case e.Ver == s.Ver && s.Seq < e.Seq:
			return s, true
		case e.Ver <= s.Ver:
			return e, true
		}
	}
	return placement.Stamp{}, h.From == 0
}

// Lacks returns another history's last record of the versions below ver, and reports whether h does not contain it. The result
// is false if h does not reach back that far.
func (h *History) Lacks(other History, ver uint64) (last placement.Stamp, lacks bool) {
	last, _ = other.Common(placement.Stamp{Ver: ver - 1, Seq: math.MaxUint64})
	common, known := h.Common(last)
	return last, known && common != last
}

// Add adds a committed record. It reports whether it has added a version, or advanced a version other than the newest.
func (h *History) Add(s placement.Stamp) (news bool) {
	if s.Ver < h.From || s == (placement.Stamp{}) {
		return false
	}
	i := len(h.Ends)
	for i > 0 && h.Ends[i-1].Ver >= s.Ver {
		i--
	}
	if i < len(h.Ends) && h.Ends[i].Ver == s.Ver {
		news = i < len(h.Ends)-1 && h.Ends[i].Seq < s.Seq
		h.Ends[i].Seq = max(h.Ends[i].Seq, s.Seq)
		return news
	}
	h.Ends = slices.Insert(h.Ends, i, s)
	if len(h.Ends) > historyEnds {
		h.begin(h.Ends[1].Ver)
	}
	return true
}

// begin forgets the versions below from.
func (h *History) begin(from uint64) (news bool) {
	if from <= h.From {
		return false
	}
	h.From = from
	n := 0
	for n < len(h.Ends) && h.Ends[n].Ver < from {
		n++
	}
	h.Ends = append(h.Ends[:0], h.Ends[n:]...)
	return true
}

func (h *History) clone() History { return History{h.From, slices.Clone(h.Ends)} }

// History returns a bucket's known history: the records that are committed and durable on this brick, joined
// with the histories passed to AddHistory.
func (b *Brick) History(link LinkID, bucket placement.Bucket) History {
	l := b.progress.find(link, bucket)
	if l == nil {
		return History{}
	}
	b.order.mu.Lock()
	defer b.order.mu.Unlock()
	return l.history.clone()
}

// AddHistory joins another member's history of a bucket with the local one. The result is durable once any
// record appended later is durable.
func (b *Brick) AddHistory(link LinkID, bucket placement.Bucket, h History) {
	h.Ends = h.Ends[max(0, len(h.Ends)-historyEnds):]
	for _, s := range h.Ends {
		b.appendOwn(header{Type: typeHistory, Link: link, Bucket: bucket, Ver: s.Ver, Seq: s.Seq, Target: h.From}, func(error) {})
	}
}

// joinHistory applies a record of AddHistory. order.mu must not be held.
func (o *order) joinHistory(l *bucketProgress, s placement.Stamp, from uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	l.history.begin(from)
	l.history.Add(s)
	o.markDirty(l)
}
