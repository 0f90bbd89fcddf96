package replica

import (
	"slices"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/placement"
)

// While a link opens, a member may get a list of blocks in place of records (R10). It then has the records' stamp, but neither their
// data nor a memory of them. If a third member lacks these records too, it gets the whole bucket from this one, and keeps the blocks
// that are missing here. That would include the listed blocks, of which it has older versions.
//
// The member therefore stores the list as marks under its own slot, which has no other marks, until it has copied the blocks.

// storeOpeningList stores the marks of a sync point, if a third member may need them. They precede the sync point in the
// journal. The mutex is held.
func (l *linkMember) storeOpeningList(marks []brick.Mark) {
	if l.m.State() != link.Opening || l.slots().Len() < 3 {
		return
	}
	for part := range slices.Chunk(marks, marksMax) {
		l.store.AddMarks(l.id, placement.Members(0).With(l.self), part, l.ver, func(error) {}) // an error fails the sync point too
	}
}

// appendOpeningList appends the stored marks of a sync point's bucket, if its receiver lacks some of their records. Any other receiver
// may have the only copy of these blocks. It may wait for the drive.
func (l *linkMember) appendOpeningList(marks []brick.Mark, e *link.Effect) ([]brick.Mark, error) {
	// A list ends with the last record before the version under which it was stored. The receiver therefore needs exactly the
	// lists from after the version of the first record that it lacks.
	ends := l.store.History(l.id, e.Bucket).Ends
	lacked := slices.IndexFunc(ends, e.Prev.Before)
	if lacked < 0 || l.store.MarkCount(l.id, l.self) == 0 {
		return marks, nil
	}
	return appendPages(marks, placement.Key{}, func(from placement.Key, dst []brick.Mark) ([]brick.Mark, error) {
		return l.store.MarksSince(ends[lacked].Ver+1, l.id, l.self, e.Bucket, from, dst)
	})
}

// dropOpeningList drops the stored marks. No block may be missing here. The mutex is held.
func (l *linkMember) dropOpeningList() {
	if l.m.State() == link.Open && l.store.MarkCount(l.id, l.self) > 0 {
		l.store.DropMarks(l.id, l.self, l.ver+1, func(error) {}) // an error stops this member
	}
}
