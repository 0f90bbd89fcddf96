package replica

import (
	"errors"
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

// allChunks lists all chunks of a link, for a blank member.
type allChunks struct {
	l        *linkMember
	families []placement.Family // those that the pass has not finished
	after    placement.Key      // the position of the pass in the first of them
}

func (x *allChunks) next(marks []brick.Mark) (_ []brick.Mark, more bool, _ error) {
	for left := earlyPage; left > 0 && len(x.families) > 0; {
		g := x.l.s.view.Load().gmaps[x.l.id.GMap]
		if g == nil {
			return nil, false, errors.New("the link no longer exists")
		}
		list, err := x.l.store.List(x.families[0], g.Chunks(x.families[0], x.l.id.Position), x.after, left)
		if err != nil {
			return nil, false, err
		}
		for i := range list {
			x.after = list[i].Key
			marks = append(marks, brick.Mark{Key: x.after, Bucket: placement.BucketOf(x.after.Family, x.after.Chunk), Mask: placement.Full})
		}
		if left -= len(list); left > 0 {
			x.families, x.after = x.families[1:], placement.Key{}
		}
	}
	return marks, len(x.families) > 0, nil
}

func (*allChunks) withheld(placement.Bucket) []brick.Mark { return nil }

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
	for left := earlyPage; left > 0 && len(x.buckets) > 0; {
		if x.after == (placement.Key{}) {
			if x.moves, err = x.l.missedMoves(x.member, x.buckets[0]); err != nil {
				return nil, false, err
			}
		}
		list, err := x.l.store.Marks(x.l.id, x.member, x.buckets[0], x.after, make([]brick.Mark, 0, left))
		if err != nil {
			return nil, false, err
		}
		for _, m := range list {
			moved := func(v missedMove) bool { return v.key.Family == m.Key.Family && v.key.Chunk == m.Key.Chunk }
			inDoubt := x.l.store.Conflict(m.Key.Family, []placement.Epoch{m.Key.Node}, m.Key.Chunk, m.Mask)
			if x.after = m.Key; inDoubt || notesMove(m) || slices.ContainsFunc(x.moves, moved) {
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

func (x *missedWrites) withheld(b placement.Bucket) []brick.Mark {
	return slices.DeleteFunc(slices.Clone(x.held), func(m brick.Mark) bool { return m.Bucket != b })
}
