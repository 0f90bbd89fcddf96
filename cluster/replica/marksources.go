package replica

import (
	"slices"

	"petal/cluster/brick"
	"petal/placement"
)

// markSource is one pass over the blocks that earlyMarks sends.
type markSource interface {
	// next appends earlyPage marks to dst, or fewer at the end of the pass. It may wait for the drive.
	next(dst []brick.Mark) (marks []brick.Mark, more bool, err error)

	// withheld returns the marks of a bucket that next has left for the sync point.
	withheld(placement.Bucket) []brick.Mark
}

// allChunks lists all chunks that a link has in some buckets. A chunk that must not be marked gets an empty mask.
type allChunks struct {
	l       *linkMember
	buckets brick.BucketSet
	spared  []brick.Mark // the chunks that are left to appendSpared, sorted by key
	hides   bool         // the list is for this member itself, so chunks that are missing here need no mark

	begun    bool
	families []placement.Family // those that the pass has not finished
	after    placement.Key      // the position of the pass in the first of them
}

func (x *allChunks) next(marks []brick.Mark) (_ []brick.Mark, more bool, _ error) {
	if !x.begun {
		families, err := x.l.store.Families(nil)
		if err != nil {
			return nil, false, err
		}
		x.begun, x.families = true, slices.DeleteFunc(families, func(f placement.Family) bool { return !x.l.s.belongs(f, x.l.id) })
	}
	for left := earlyPage; left > 0 && len(x.families) > 0; {
		f := x.families[0]
		list, err := x.l.store.List(f, func(c placement.Chunk) placement.Chunk { return x.buckets.Next(f, c) }, x.after, left)
		if err != nil {
			return nil, false, err
		}
		for i := range list {
			x.after = list[i].Key
			marks = append(marks, brick.Mark{Key: x.after, Bucket: placement.BucketOf(f, x.after.Chunk), Mask: x.maskOf(&list[i])})
		}
		if left -= len(list); left > 0 {
			x.families, x.after = x.families[1:], placement.Key{}
		}
	}
	return marks, len(x.families) > 0, nil
}

func (x *allChunks) maskOf(c *brick.Listed) placement.Mask {
	if x.spares(c.Key) || x.hides && c.Missing == placement.Full {
		return 0
	}
	return placement.Full
}

func (x *allChunks) spares(k placement.Key) bool {
	_, found := slices.BinarySearchFunc(x.spared, k, func(m brick.Mark, k placement.Key) int { return placement.CompareKeys(m.Key, k) })
	return found
}

func (*allChunks) withheld(placement.Bucket) []brick.Mark { return nil }

// marksIn returns a copy of the marks that belong to a bucket.
func marksIn(b placement.Bucket, marks []brick.Mark) []brick.Mark {
	return slices.DeleteFunc(slices.Clone(marks), func(m brick.Mark) bool { return m.Bucket != b })
}

// inDoubt reports whether a record that is not committed here changes some of the given blocks.
func (l *linkMember) inDoubt(k placement.Key, blocks placement.Mask) bool {
	return l.store.Conflict(k.Family, []placement.Epoch{k.Node}, k.Chunk, blocks)
}

// missedWrites lists the marks of a member out of sync (R8). It withholds two kinds of marks, which might hide the only good copy
// of a block: those of a write that is not committed yet, and those of a missed move, which the head verifies before the sync point.
type missedWrites struct {
	l       *linkMember
	member  placement.Member
	buckets []placement.Bucket // those that the pass has not finished
	after   placement.Key      // the position of the pass in the first of them
	moves   []missedMove       // of that bucket
	held    []brick.Mark
}

func (x *missedWrites) next(marks []brick.Mark) (_ []brick.Mark, more bool, err error) {
	page := make([]brick.Mark, earlyPage) // shared by the buckets, most of which have no marks
	for left := earlyPage; left > 0 && len(x.buckets) > 0; {
		if x.after == (placement.Key{}) {
			if x.moves, err = x.l.missedMoves(x.member, x.buckets[0]); err != nil {
				return nil, false, err
			}
		}
		list, err := x.l.store.MarksSince(0, x.l.id, x.member, x.buckets[0], x.after, page[:0:left])
		if err != nil {
			return nil, false, err
		}
		for _, m := range list {
			moved := func(v missedMove) bool { return v.key.Family == m.Key.Family && v.key.Chunk == m.Key.Chunk }
			if x.after = m.Key; x.l.inDoubt(m.Key, m.Mask) || notesMove(m) || slices.ContainsFunc(x.moves, moved) {
				x.held = append(x.held, m)
			} else {
				marks, left = append(marks, m), left-1
			}
		}
		if len(list) < cap(list) {
			x.buckets, x.after = x.buckets[1:], placement.Key{}
		}
	}
	return marks, len(x.buckets) > 0, nil
}

func (x *missedWrites) withheld(b placement.Bucket) []brick.Mark { return marksIn(b, x.held) }
