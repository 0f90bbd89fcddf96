package replica

import (
	"cmp"
	"slices"

	"petal/cluster/brick"
	"petal/placement"
)

// missingPass lists the missing blocks of a link once, in the order of their addresses. A brick lists them by bucket,
// and consecutive chunks lie in different buckets, so missingPass merges the lists of all buckets. A chunk that
// becomes missing during the pass may be omitted.
type missingPass struct {
	begun bool
	heads []bucketHead // one for each bucket that has more marks, sorted by the key of the next mark
}

// bucketHead holds the next marks of one bucket, and at least one.
type bucketHead struct{ marks []brick.Mark }

// bucketBatch is the maximum number of marks that are listed at a time in one bucket. Each listing sorts all marks of the
// bucket that are not destaged yet, under a lock that writes need.
const bucketBatch = 16

// list returns the next backfillBatch marks or more, and fewer only at the end of the pass. It does not split a run, and
// sorts the marks of a run by epoch. It may wait for the drive. The pass cannot continue after an error.
func (x *missingPass) list(store Store, link placement.LinkID) (list []brick.Mark, err error) {
	for b := placement.Bucket(0); !x.begun; {
		found, err := store.Missing(link, brick.Mark{Bucket: b}, make([]brick.Mark, 0, 1))
		if err != nil {
			return nil, err
		}
		if len(found) > 0 {
			x.insert(bucketHead{found})
			b = found[0].Bucket + 1
		}
		x.begun = len(found) == 0 || b == placement.Buckets
	}
	for len(x.heads) > 0 && (len(list) < backfillBatch || turnOf(x.heads[0].marks[0]) == turnOf(list[len(list)-1])) {
		h, m := x.heads[0], x.heads[0].marks[0]
		list, x.heads, h.marks = append(list, m), x.heads[1:], h.marks[1:]
		if len(h.marks) == 0 {
			found, err := store.MissingInBucket(link, m, make([]brick.Mark, 0, bucketBatch))
			if err != nil {
				return nil, err
			}
			h.marks = found
		}
		if len(h.marks) > 0 {
			x.insert(h)
		}
	}
	slices.SortStableFunc(list, func(a, b brick.Mark) int {
		return cmp.Or(turnOf(a).compare(turnOf(b)), cmp.Compare(a.Key.Node, b.Key.Node))
	})
	return list, nil
}

func (x *missingPass) insert(h bucketHead) {
	at, _ := slices.BinarySearchFunc(x.heads, h, func(a, b bucketHead) int { return placement.CompareKeys(a.marks[0].Key, b.marks[0].Key) })
	x.heads = slices.Insert(x.heads, at, h)
}

// turnOf returns a mark's position in the order of copying. The chunks of RunChunks aligned buckets share a position,
// because they belong to one link.
func turnOf(m brick.Mark) turn {
	return turn{uint64(m.Key.Family), uint64(m.Key.Chunk) + RunChunks - uint64(m.Bucket%RunChunks)}
}

// leadingRun returns the number of leading marks that are consecutive whole chunks of one epoch and one turn. It is at least 1.
func leadingRun(list []brick.Mark) int {
	n, next := 0, list[0].Key
	for n < len(list) && list[n].Key == next && list[n].Mask == placement.Full && turnOf(list[n]) == turnOf(list[0]) {
		n, next.Chunk = n+1, next.Chunk+1
	}
	return max(1, n)
}
