package journal

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"petal/journal/record"
)

// analysis holds the conclusions that recovery draws from the scans.
type analysis struct {
	Recovery
	groups        []group // groups with records that are kept and not trimmed, in order
	tail          *scan   // the segment in which the log continues, at the offset seg.end; nil if it continues in a new segment
	opening       uint64  // highest opening number in any header
	generation    uint64  // highest generation in any header
	known         LSN     // the highest LSN that is known to have been durable
	last          *scan   // the segment with the last group kept; nil if there is none
	endsBefore    LSN     // if not 0, the first LSN that the log lacks at its end; only Options.Known shows how far the log went
	headless      LSN     // the highest LSN that was durable and whose group was not found
	files         int     // number of segments according to the headers
	headerOpening uint64  // highest opening number in a segment header
	groupOpening  uint64  // highest opening number in a group header
}

// analyze applies the table in the package comment to the scans, and sets the fields "end" and "last" of each
// segment. The argument "known" is Options.Known.
func analyze(scans []*scan, known LSN) (*analysis, error) {
	a := &analysis{}
	a.readHeaders(scans, markDiscarded(scans))
	recorded := a.known
	a.known = max(recorded, known)
	discardFrom, err := a.findDiscardPoint(scans)
	if err != nil {
		return nil, err
	}
	err = a.findEnd(scans, discardFrom)
	if known <= recorded { // a header proves that all missing records were durable, so they are in Rotten
		a.endsBefore = 0
	}
	return a, err
}

// markDiscarded marks the records that a later opening has discarded, which are those at or above the base of
// the later opening. It returns a map from each opening to the first of its LSNs that was discarded.
func markDiscarded(scans []*scan) map[uint64]LSN {
	bases := map[uint64]LSN{}
	for _, sc := range scans {
		if sc.header != nil {
			bases[sc.header.Opening] = LSN(sc.header.Base)
		}
		for i := range sc.groups {
			bases[sc.groups[i].opening] = sc.groups[i].base
		}
	}
	openings := slices.Sorted(maps.Keys(bases))
	limits := make(map[uint64]LSN, len(bases))
	limit := LSN(math.MaxUint64)
	for _, o := range slices.Backward(openings) {
		limits[o] = limit
		limit = min(limit, bases[o])
	}
	for _, sc := range scans {
		for i := range sc.groups {
			g := &sc.groups[i]
			g.from, g.to = g.first, min(g.end, limits[g.opening])
			g.discarded = g.to < g.from || g.to == g.from && !g.empty
		}
	}
	return limits
}

// readHeaders collects journal-wide information from the headers. limits is the result of markDiscarded. A
// header may claim that a record was durable although a later opening has discarded that record. Such a claim
// is ignored.
func (a *analysis) readHeaders(scans []*scan, limits map[uint64]LSN) {
	a.First = 1
	for _, sc := range scans {
		a.generation = max(a.generation, sc.generation)
		a.Unreadable += len(sc.unreadable)
		if h := sc.header; h != nil {
			a.files, a.headerOpening = max(a.files, int(h.Files)), max(a.headerOpening, h.Opening)
			a.observe(h.Opening, LSN(h.Trim), min(LSN(h.Base), limits[h.Opening])-1)
		}
		for i := range sc.groups {
			g := &sc.groups[i]
			a.files, a.groupOpening = max(a.files, g.files), max(a.groupOpening, g.opening)
			a.observe(g.opening, g.trim, min(g.durable, limits[g.opening]-1))
		}
	}
	a.known = max(a.known, a.First-1)
}

func (a *analysis) observe(opening uint64, trim, durable LSN) {
	a.opening = max(a.opening, opening)
	a.First = max(a.First, trim)
	a.known = max(a.known, durable)
}

// findDiscardPoint walks the records in order and classifies each missing one as corrupt or torn. It returns
// the first LSN that is not kept.
func (a *analysis) findDiscardPoint(scans []*scan) (discardFrom LSN, err error) {
	next := a.First
	var before *scan
	for _, sc := range scans {
		for i := range sc.groups {
			g := &sc.groups[i]
			if g.discarded || g.to <= next {
				continue
			}
			if g.from > next {
				if !a.reportMissing(next, g.from-1) {
					return a.discardAt(next), nil
				}
				a.headless = g.from - 1
				if before == nil || len(sc.damagedHeaders) > 0 {
					before = sc
				}
				a.addDamaged(before)
			}
			before = sc
			g.from = max(g.from, next)
			for _, x := range g.badIn(g.from, g.to) {
				if x.first <= a.known { // the first record of x's AppendAll was durable, so all records of that call were
					a.known = max(a.known, x.last)
				}
				if a.reportMissing(x.lsn, x.lsn) {
					a.addDamaged(sc)
					continue
				}
				if sc.unreadableIn(g.block, g.block+g.header+g.data) {
					return 0, sc.fail(fmt.Errorf("%w: the last group, at block %d", ErrUnreadable, g.block))
				}
				return a.discardAt(x.first), nil
			}
			next = g.to
		}
	}
	if a.known >= next {
		a.reportMissing(next, a.known)
		a.addDamaged(before)
		a.endsBefore, a.headless, next = next, a.known, a.known+1
	}
	return next, nil
}

// addDamaged adds a segment to Recovery.Where.
func (a *analysis) addDamaged(sc *scan) {
	if sc != nil && !slices.Contains(a.Where, segmentName(sc.seg.slot)) {
		a.Where = append(a.Where, segmentName(sc.seg.slot))
	}
}

// reportMissing handles the missing records in the inclusive range [from, to]. It adds those that are known
// to have been durable to Recovery.Rotten, and reports whether that was true of all of them.
func (a *analysis) reportMissing(from, to LSN) (corrupt bool) {
	corrupt = to <= a.known
	to = min(to, a.known)
	if from > to {
		return corrupt
	}
	if n := len(a.Rotten); n > 0 && a.Rotten[n-1].To+1 == from {
		a.Rotten[n-1].To = to
	} else {
		a.Rotten = append(a.Rotten, Range{from, to})
	}
	return corrupt
}

// discardAt returns the first LSN to discard, given that record x is torn or belongs to a torn AppendAll.
// That is normally x. If x is the first of several missing records, however, some of them may be known to
// have been durable. These are reported as corrupt, and discarding starts after them.
func (a *analysis) discardAt(x LSN) LSN {
	a.Cut = true
	return max(x, a.known+1)
}

// badIn returns the records of [from, end) with damaged data.
func (g *group) badIn(from, end LSN) []badRecord {
	byLSN := func(b badRecord, x LSN) int { return cmp.Compare(b.lsn, x) }
	lo, _ := slices.BinarySearchFunc(g.bad, from, byLSN)
	hi, _ := slices.BinarySearchFunc(g.bad, end, byLSN)
	return g.bad[lo:max(lo, hi)]
}

// unreadableIn reports whether a block of [from, end) could not be read.
func (sc *scan) unreadableIn(from, end uint32) bool {
	return slices.ContainsFunc(sc.unreadable, func(b uint32) bool { return b >= from && b < end })
}

// findEnd keeps the groups below discardFrom and finds the position at which the log continues. That is
// normally directly after the last group kept. If the last records are corrupt, however, they are not
// overwritten, and the log continues in a new segment.
func (a *analysis) findEnd(scans []*scan, discardFrom LSN) error {
	a.Last = discardFrom - 1
	var last *scan
	for _, sc := range scans {
		for i := range sc.groups {
			g := &sc.groups[i]
			g.to = min(g.to, discardFrom)
			if g.discarded || g.to < g.from || g.to == g.from && !g.empty {
				continue
			}
			last = sc
			sc.seg.end = int64(g.block)*BlockSize + g.size()
			if !g.empty && g.to > a.First {
				sc.seg.last = g.to - 1
				a.groups = append(a.groups, *g)
				a.Bytes += g.size()
			}
		}
	}
	a.Groups, a.last = len(a.groups), last
	if err := checkEndReadable(scans, last); err != nil || last == nil {
		return err
	}
	end := uint32(last.seg.end / BlockSize)
	a.CutAt = Position{Segment: last.seg.slot, Block: end}
	a.Cut = a.Cut || slices.Contains(last.damagedHeaders, end)
	n := len(a.Rotten)
	corruptTail := n > 0 && a.Rotten[n-1].To == a.Last
	if !corruptTail && last.header != nil && last.size == last.seg.size {
		a.tail = last
	}
	return nil
}

// checkEndReadable returns an error if the drive cannot read a block where another group might start: the end
// of the last segment with groups, or the start of a later segment. If a header begins there and does not
// verify, its further blocks must be readable too.
func checkEndReadable(scans []*scan, last *scan) error {
	for _, sc := range scans {
		after := last == nil || sc.generation > last.generation
		block, span := uint32(sc.seg.end/BlockSize), uint32(1)
		if slices.Contains(sc.damagedHeaders, block) {
			span = record.MaxGroup / BlockSize
		}
		if (after || sc == last) && sc.unreadableIn(block, block+span) {
			return sc.fail(fmt.Errorf("%w: block %d, where the log ends", ErrUnreadable, block))
		}
	}
	return nil
}
