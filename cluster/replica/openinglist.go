package replica

import (
	"encoding/binary"
	"slices"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/cluster/wire"
	"petal/placement"
)

// While a link opens, a member may get a list of blocks in place of records (R10). It then has the records' stamp, but neither their
// data nor a memory of them. If a third member lacks these records too, it gets the whole bucket from this one, and keeps the blocks
// that are missing here. That would include the listed blocks, of which it has older versions.
//
// The member therefore stores the list as marks under its own slot, which has no other marks, until it has copied the blocks. A member
// that rejoins meanwhile stores the list too, because it may become the head of a fourth. It gets the list before its sync point:
//
//	LinkControl, codeList   the link version under which to store it u64, then marks as in wire.Missing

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

// lackedLists returns the versions of the lists that the receiver of a sync point needs, if any exist, in ascending order. Any other
// list may name blocks of which the receiver has the only copy.
func (l *linkMember) lackedLists(e *link.Effect) (versions []uint64) {
	if l.store.MarkCount(l.id, l.self) == 0 {
		return nil
	}
	// A list ends with the last record before the version under which it was stored. The receiver therefore needs exactly the
	// lists from after the versions of the records that it lacks.
	for _, end := range l.store.History(l.id, e.Bucket).Ends {
		if e.Prev.Before(end) {
			versions = append(versions, end.Ver+1)
		}
	}
	return versions
}

// appendOpeningList appends the stored marks that the receiver of a sync point needs. It may wait for the drive.
func (l *linkMember) appendOpeningList(marks []brick.Mark, e *link.Effect) ([]brick.Mark, error) {
	versions := l.lackedLists(e)
	if len(versions) == 0 {
		return marks, nil
	}
	return l.marksSince(versions[0], placement.Key{}, l.self, e.Bucket, marks)
}

// sendOpeningList sends these marks for the receiver to store. It begins with the latest version, and omits what it has sent. The mutex is not held.
func (l *linkMember) sendOpeningList(e *link.Effect) bool {
	sent := map[placement.Key]placement.Mask{}
	for _, ver := range slices.Backward(l.lackedLists(e)) {
		marks, err := l.marksSince(ver, placement.Key{}, l.self, e.Bucket, nil)
		marks = slices.DeleteFunc(marks, func(m brick.Mark) bool { return m.Mask&^sent[m.Key] == 0 })
		if err != nil || !l.sendParts(e, codeList, binary.LittleEndian.AppendUint64(nil, ver), marks) {
			return false
		}
		for _, m := range marks {
			sent[m.Key] |= m.Mask
		}
	}
	return true
}

// receiveOpeningList handles the message from sendOpeningList.
func (l *linkMember) receiveOpeningList(from placement.Member, m *wire.Message) {
	marks, ok := parseMarks(m, 8)
	l.lock()
	defer l.unlockAndRun()
	if !ok || !l.acceptsHandover(from, m) {
		return
	}
	ver := binary.LittleEndian.Uint64(m.Body)
	l.store.AddMarks(l.id, placement.Members(0).With(l.self), marks, ver, func(error) {}) // an error fails the sync point too
}

// dropOpeningList drops the stored marks. No block may be missing here. The mutex is held.
func (l *linkMember) dropOpeningList() {
	if l.m.State() == link.Open && l.store.MarkCount(l.id, l.self) > 0 {
		l.store.DropMarks(l.id, l.self, l.ver+1, func(error) {}) // an error stops this member
	}
}
