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
	heads []brick.Mark // the next mark of each bucket that has one, sorted by key
}

// list returns the next backfillBatch marks or more, and fewer only at the end of the pass. It does not split a run, and
// sorts the marks of a run by epoch. It may wait for the drive. The pass cannot continue after an error.
func (x *missingPass) list(store Store, link placement.LinkID) (list []brick.Mark, err error) {
	one := make([]brick.Mark, 0, 1)
	for b := placement.Bucket(0); !x.begun; {
		found, err := store.Missing(link, brick.Mark{Bucket: b}, one)
		if err != nil {
			return nil, err
		}
		if len(found) > 0 {
			x.insert(found[0])
			b = found[0].Bucket + 1
		}
		x.begun = len(found) == 0 || b == placement.Buckets
	}
	for len(x.heads) > 0 && (len(list) < backfillBatch || turnOf(x.heads[0]) == turnOf(list[len(list)-1])) {
		m := x.heads[0]
		list, x.heads = append(list, m), x.heads[1:]
		found, err := store.Missing(link, m, one)
		if err != nil {
			return nil, err
		}
		if len(found) > 0 && found[0].Bucket == m.Bucket {
			x.insert(found[0])
		}
	}
	slices.SortStableFunc(list, func(a, b brick.Mark) int {
		return cmp.Or(turnOf(a).compare(turnOf(b)), cmp.Compare(a.Key.Node, b.Key.Node))
	})
	return list, nil
}

func (x *missingPass) insert(m brick.Mark) {
	at, _ := slices.BinarySearchFunc(x.heads, m.Key, func(h brick.Mark, k placement.Key) int { return placement.CompareKeys(h.Key, k) })
	x.heads = slices.Insert(x.heads, at, m)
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
