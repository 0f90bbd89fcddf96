package journal

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
)

// ErrGone means that a part of the journal is lost, and that this part may have held the last records. Open
// returns it in these cases:
//   - A segment file is missing. Open detects this because a file with a higher number exists, or because a
//     header records a greater number of segments.
//   - A segment file has no header, and its size is not a valid segment size.
//   - A segment file is truncated at or before the end of the log.
//   - The log ends before a record that the owner knows to have been durable (Options.Known).
//   - A segment header comes from a later opening than every group, and the last segment has room for another
//     group. If there is such room, an opening writes an empty group there before it writes any segment
//     header. That group must therefore have been lost.
//
// The loss of an earlier part of the journal is not an error, because later groups show which records that
// part held (see Recovery.Rotten). A crash cannot cause any of the cases in the list. A segment file gets its
// name only when it has its full size, and it is resized only while it holds nothing that is needed.
var ErrGone = errors.New("part of the journal is lost, and it is unknown which records it held")

// unreadableRecords is the error for durable records whose groups may lie in unreadable blocks.
type unreadableRecords struct {
	blocks int
	where  []string
}

func (e unreadableRecords) Error() string {
	return fmt.Sprintf("%v: the drive fails to read %d blocks, and records in %s were not found", ErrUnreadable, e.blocks, strings.Join(e.where, ", "))
}

func (unreadableRecords) Unwrap() []error { return []error{ErrUnreadable, ErrGone} }

// gone detects the cases of ErrGone. It returns a message for each lost part, and the segments that must be
// recreated.
func (j *Journal) gone(scans []*scan, a *analysis) (losses []string, broken []*segment) {
	report := func(slot uint32, format string, a ...any) {
		losses = append(losses, path.Join(j.opts.Dir, segmentName(slot))+" "+fmt.Sprintf(format, a...))
	}
	top := a.files
	for i := range j.slots {
		if j.slots[i].Load() != nil {
			top = max(top, i)
		}
	}
	for i := range min(top, len(j.slots)) {
		if j.slots[i].Load() == nil {
			report(uint32(i), "is missing")
			broken = append(broken, &segment{slot: uint32(i), size: j.opts.Segment})
		}
	}
	for _, sc := range scans {
		switch size := sc.seg.size; {
		case sc.header == nil && (size < segmentMin || size%BlockSize != 0):
			report(sc.seg.slot, "is truncated: it has %d bytes", size)
			if sc.seg.last == 0 {
				broken = append(broken, sc.seg)
			}
		case size < sc.size && (a.last == nil || sc.generation >= a.last.generation) && sc.mayContinue():
			report(sc.seg.slot, "is truncated: it has %d of %d bytes", size, sc.size)
		}
	}
	if len(losses) > 0 || a.last != nil && slices.Contains(a.last.damagedHeaders, a.CutAt.Block) {
		return losses, broken // a damaged last group explains why the log ends early
	}
	switch t := a.tail; {
	case a.endsBefore > 0:
		report(a.CutAt.Segment, "ends with record %d, but record %d was written: the file is damaged or is an old copy", a.endsBefore-1, j.opts.Known)
	case t != nil && t.seg.end+BlockSize <= t.seg.size && a.headerOpening > a.groupOpening:
		report(t.seg.slot, "ends with record %d, before the journal was last opened: the file is damaged or is an old copy", a.Last)
	}
	return losses, broken
}

// mayContinue reports whether the log may have continued beyond the end of the file.
func (sc *scan) mayContinue() bool {
	end := uint32(sc.seg.end / BlockSize)
	return sc.seg.end+BlockSize > sc.seg.size || slices.Contains(sc.damagedHeaders, end) ||
		slices.ContainsFunc(sc.groups, func(g group) bool { return g.block == end })
}

// accept returns ErrGone if part of the journal is lost, unless Options.AcceptLoss is set. If read errors may be the
// only reason why the owner would lack some records, the error is ErrUnreadable too. The next Open may find those records, so their
// segments must not be reused.
func (j *Journal) accept(scans []*scan, a *analysis) error {
	if a.Unreadable > 0 && a.headless > j.opts.Known && !j.opts.AcceptLoss {
		return unreadableRecords{a.Unreadable, a.Where}
	}
	losses, broken := j.gone(scans, a)
	if len(losses) > 0 && !j.opts.AcceptLoss {
		return fmt.Errorf("%w: %s", ErrGone, strings.Join(losses, "; "))
	}
	a.Gone, j.broken = losses, broken
	if len(losses) > 0 && j.opts.OnGone != nil {
		return j.opts.OnGone()
	}
	return nil
}

// rebuildBroken schedules the recreation of the segments that are missing or have no header. Trim calls it.
// Until the first Trim these segments are left untouched, so that every Open reports them.
func (j *Journal) rebuildBroken() (did bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.broken) == 0 {
		return false
	}
	j.free = append(slices.Clone(j.broken), j.free...)
	j.toRebuild, j.broken = len(j.broken), nil
	return true
}

func (j *Journal) mustRebuild() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.toRebuild > 0
}
