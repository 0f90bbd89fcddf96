package journal

import (
	"fmt"

	"petal/journal/record"
)

// MaxAppendAll is the maximum total number of data blocks in one AppendAll. It is 1 MiB plus 64 KiB, which
// leaves room for a 1 MiB write that is not aligned to 64 KiB.
const MaxAppendAll = 272

// Fits reports whether AppendAll accepts these records. They must fit in one group: there may be at most
// 4,096 records, with at most MaxAppendAll data blocks in total, and their Head bytes must not exceed the
// header limit of a group. The group must also fit in a segment.
func (j *Journal) Fits(rs []*Record) bool {
	bytes, blocks := record.HeaderSize, 0
	for _, r := range rs {
		bytes += record.FrameBytes(len(r.Head), len(r.CRC))
		blocks += r.blocks()
	}
	return len(rs) <= record.MaxRecords && blocks <= MaxAppendAll && bytes <= record.MaxHeaderBytes &&
		int64(record.HeaderBlocks(bytes)+blocks)*BlockSize <= j.MaxRecord()
}

// AppendAll appends records atomically: after a crash, recovery finds all of them or none. The records get
// consecutive LSNs, and Done is called for each. They are treated as Lazy only if all of them are Lazy.
// AppendAll panics in the same cases as Append, and if Fits is false. It retains the records but not the
// slice.
func (j *Journal) AppendAll(rs []*Record) {
	if !j.Fits(rs) {
		panic(fmt.Sprintf("journal: %d records are too large for one atomic append", len(rs)))
	}
	for i, r := range rs {
		j.check(r)
		r.next, r.withNext = nil, i < len(rs)-1
	}
	j.mu.Lock()
	if j.closing {
		j.mu.Unlock()
		for _, r := range rs {
			r.Done(r, ErrClosed)
		}
		return
	}
	wake := false
	for _, r := range rs {
		j.enqueue(r)
		j.waiting.Add(r.diskBytes())
	}
	for _, r := range rs { // Schedule only after all are queued, because the committer must take them together.
		wake = j.schedule(r, r.diskBytes()) || wake
	}
	j.mu.Unlock()
	if wake {
		j.task.Wake()
	}
}

func (r *Record) flags() uint16 {
	if r.withNext {
		return record.WithNext
	}
	return 0
}
