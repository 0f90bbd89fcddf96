package brick

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"petal/cluster/brick/defect"
	"petal/journal"
	"petal/placement"
)

// bucketID identifies a bucket of a link.
type bucketID struct {
	link   LinkID
	bucket placement.Bucket
}

// limits holds a limit for each bucket that has a torn or lost record. The limit is the stamp of the first
// such record, and the bucket's progress must stay below it.
type limits struct {
	at      map[bucketID]placement.Stamp
	givenUp map[bucketID]*GivenUp // buckets whose lost records no other member has; see Recovery.GivenUp
}

func newLimits() *limits { return &limits{map[bucketID]placement.Stamp{}, map[bucketID]*GivenUp{}} }

func (x *limits) add(id bucketID, s placement.Stamp) {
	if s == (placement.Stamp{}) {
		return
	}
	if was, ok := x.at[id]; !ok || s.Before(was) {
		x.at[id] = s
	}
}

// beyond reports whether a stamp is at or after the bucket's limit.
func (x *limits) beyond(id bucketID, s placement.Stamp) bool {
	at, ok := x.at[id]
	return ok && s != (placement.Stamp{}) && !s.Before(at)
}

// apply rolls the progress of each bucket back to before its limit, and has the change written to the map. If
// the map kept the old progress, a later Open would consider the bucket complete once the torn or lost record
// had been trimmed from the journal.
func (x *limits) apply(b *Brick) {
	for id, at := range x.at {
		l := b.progress.get(id.link, id.bucket)
		before := placement.Stamp{Ver: at.Ver, Seq: at.Seq - 1}
		if at.Seq <= 1 { // the last record of the previous version is not known
			before = placement.Stamp{}
		}
		if l.Committed.Before(at) && before.Before(l.Committed) {
			before = l.Committed
		}
		if !l.Durable.Before(at) {
			l.Durable = before
		}
		if !l.Committed.Before(at) {
			l.Committed = before
			b.order.markDirty(l)
		}
	}
}

// undoBehindTorn voids the records in doubt that follow a torn or lost record of their bucket. It appends
// them to the list "torn", and returns that list.
func (b *Brick) undoBehindTorn(log []loggedRecord, torn []*loggedRecord, x *limits) []*loggedRecord {
	if !b.o.HoldPrepared {
		return torn
	}
	for _, r := range torn {
		x.add(bucketID{r.header.Link, r.header.Bucket}, r.header.stamp())
	}
	for i := range log {
		r := &log[i]
		h := &r.header
		if r.void || r.committed || r.destaged || !h.Type.ordered() || !x.beyond(bucketID{h.Link, h.Bucket}, h.stamp()) {
			continue
		}
		r.void = true
		torn = append(torn, r)
	}
	return torn
}

// bridgeDestaged is called if the journal has corrupt records, but the map has the effects of all of them. Their stamps may be
// lost all the same, because the map stores them only at a flush. A record in doubt would then seem to follow a gap, and be undone.
// The predecessor of a bucket's first record in doubt is therefore taken as committed.
func (b *Brick) bridgeDestaged(prepared []*Record) {
	seen := map[bucketID]bool{}
	for _, r := range prepared {
		id, before := bucketID{r.Link, r.Bucket}, placement.Stamp{Ver: r.Ver, Seq: r.Seq - 1}
		if l := b.progress.get(r.Link, r.Bucket); !seen[id] && r.Seq > 1 && l.Committed.Before(before) {
			b.order.setSyncPoint(l, before)
		}
		seen[id] = true
	}
}

// findLost finds the acknowledged records whose headers are lost, so that it is unknown which blocks they
// wrote. The brick must not serve the older contents of those blocks unless Options.OnLost allows it or the
// administrator accepts the loss.
//
// A record with an intact header is not lost in this sense: its blocks are known, and reading them returns a
// medium error.
func (b *Brick) findLost(applied journal.LSN, jr *journal.Recovery, log []loggedRecord, x *limits, rec *Recovery) error {
	known := make(map[journal.LSN]bool, len(log))
	for i := range log {
		known[log[i].lsn] = true
	}
	count, destaged := 0, 0
	for _, r := range jr.Rotten {
		for l := r.From; l <= r.To; l++ {
			if known[l] {
				continue
			}
			if l <= applied {
				destaged++
				continue
			}
			count++
			if n := len(rec.Lost); n > 0 && rec.Lost[n-1].To+1 == l {
				rec.Lost[n-1].To = l
			} else {
				rec.Lost = append(rec.Lost, LostRange{l, l})
			}
		}
	}
	if count == 0 && len(jr.Gone) == 0 {
		return nil
	}
	rec.LostIn = jr.Where
	b.o.Log.Error("acknowledged writes are lost because their journal records are corrupt",
		"records", count, "ranges", rec.Lost, "in", jr.Where, "gone", jr.Gone, "accepted", b.o.AcceptLoss)
	if b.o.HoldPrepared {
		// Destaged records, which are not lost, leave gaps too, and a lost sync point leaves a large one. Such gaps could hide a record
		// that has left none, so the numbers must agree exactly.
		unexplained := count + destaged - b.findGaps(log, rec)
		rec.LostUnknown = min(count, max(unexplained, -unexplained)) + len(jr.Gone)
		if len(jr.Gone) == 0 { // otherwise the journal has asked before it opened
			if err := b.askOnLost(rec); err != nil {
				return err
			}
		}
		b.limitGaps(rec, log, x)
		return nil
	}
	if b.o.AcceptLoss {
		return nil
	}
	return &defect.Error{Kind: ErrCorrupt, Thing: "journal",
		Why: fmt.Sprintf("%d acknowledged writes are lost because the journal is corrupt (records %d to %d, in %s); "+
			"petal cannot tell which blocks they were for",
			count, rec.Lost[0].From, rec.Lost[len(rec.Lost)-1].To, strings.Join(jr.Where, ", ")),
		Advice: HintLoss}
}

// askOnLost calls Options.OnLost, if that applies.
func (b *Brick) askOnLost(rec *Recovery) error {
	if !b.o.HoldPrepared || b.o.OnLost == nil {
		return nil
	}
	return b.o.OnLost(rec)
}

// findGaps deduces the stamps of lost records from the records that remain, and returns the number of
// these stamps. It relies on two facts:
//   - The sequence numbers of a link version start at 1 and are consecutive.
//   - The map stores each bucket's last committed stamp, which may be later than the stamps left in the
//     journal.
func (b *Brick) findGaps(log []loggedRecord, rec *Recovery) (count int) {
	seen := map[bucketID]placement.Stamp{}
	gap := func(id bucketID, from, to placement.Stamp) {
		first := placement.Stamp{Ver: to.Ver, Seq: 1}
		if from.Ver == to.Ver {
			first.Seq = from.Seq + 1
		}
		if from.Ver > to.Ver || to.Seq < first.Seq {
			return
		}
		rec.Gaps = append(rec.Gaps, Gap{Link: id.link, Bucket: id.bucket, First: first, Last: to})
		count += int(to.Seq - first.Seq + 1)
	}
	var order []bucketID
	for i := range log {
		h := &log[i].header
		s := h.stamp()
		if !h.Type.ordered() && h.Type != typeSyncPoint || s == (placement.Stamp{}) || log[i].superseded || log[i].destaged && h.Origin != 0 {
			continue // skip; in particular, a relocated record reveals nothing about the records next to its original
		}
		id := bucketID{h.Link, h.Bucket}
		was, ok := seen[id]
		if l := b.progress.find(id.link, id.bucket); !ok {
			order = append(order, id)
			if l != nil {
				was = l.Committed
			}
		}
		if h.Type != typeSyncPoint {
			gap(id, was, placement.Stamp{Ver: s.Ver, Seq: s.Seq - 1})
		}
		seen[id] = s
	}
	for _, id := range order {
		if l := b.progress.find(id.link, id.bucket); l != nil {
			gap(id, seen[id], l.Committed)
		}
	}
	return count
}

// limitGaps sets the limit of each bucket that has lost records. Normally the limit is the first lost record,
// so that the later records in doubt are undone.
//
// For a link in rec.GivenUp, this brick must keep the records that all other members lack. The limit of such a
// bucket is therefore the first record in doubt that follows the last of those records.
func (b *Brick) limitGaps(rec *Recovery, log []loggedRecord, x *limits) {
	links := map[LinkID]*GivenUp{}
	for i := range rec.GivenUp {
		links[rec.GivenUp[i].Link] = &rec.GivenUp[i]
	}
	for _, g := range rec.Gaps {
		if id := (bucketID{g.Link, g.Bucket}); links[g.Link] == nil {
			x.add(id, g.First)
		} else {
			x.givenUp[id] = links[g.Link]
		}
	}
	if rec.LostUnknown > 0 {
		for i := range rec.GivenUp {
			for _, l := range b.progress.buckets(rec.GivenUp[i].Link) {
				x.givenUp[bucketID{l.link, l.bucket}] = &rec.GivenUp[i]
			}
		}
		for i := range log {
			if h := &log[i].header; h.Type.ordered() && links[h.Link] != nil {
				x.givenUp[bucketID{h.Link, h.Bucket}] = links[h.Link]
			}
		}
	}
	own := map[bucketID]placement.Stamp{} // the last record that all other members lack
	for i := range log {
		h := &log[i].header
		id := bucketID{h.Link, h.Bucket}
		if g := x.givenUp[id]; g != nil && log[i].inDoubt() && h.Excluded&g.Lacking == g.Lacking && own[id].Before(h.stamp()) {
			own[id] = h.stamp()
		}
	}
	for i := range log {
		h := &log[i].header
		if id := (bucketID{h.Link, h.Bucket}); x.givenUp[id] != nil && log[i].inDoubt() && own[id].Before(h.stamp()) {
			x.add(id, h.stamp())
		}
	}
}

// inDoubt reports whether it is unknown if the record was committed.
func (r *loggedRecord) inDoubt() bool {
	return r.header.Type.ordered() && r.header.stamp() != (placement.Stamp{}) && !r.void && !r.committed && !r.destaged
}

// commitGivenUp commits the records that are still in doubt in the buckets of x.givenUp.
func (x *limits) commitGivenUp(log []loggedRecord) {
	for i := range log {
		if h := &log[i].header; x.givenUp[bucketID{h.Link, h.Bucket}] != nil && log[i].inDoubt() {
			log[i].committed = true
		}
	}
}

// closeGaps sets a sync point in each bucket of x.givenUp, and journals it for the next Open.
func (b *Brick) closeGaps(x *limits) {
	var all []header
	for id, g := range x.givenUp {
		all = append(all, header{Type: typeSyncPoint, Link: id.link, Bucket: id.bucket, Ver: g.Ver, Seq: 1})
	}
	slices.SortFunc(all, func(x, y header) int {
		return cmp.Or(x.Link.Compare(y.Link), cmp.Compare(x.Bucket, y.Bucket))
	})
	for i := range all {
		b.applyOwn(&all[i])
		b.appendOwn(all[i], func(error) {})
	}
}
