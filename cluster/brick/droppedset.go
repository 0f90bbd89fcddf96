package brick

import (
	"math"
	"slices"
	"sort"

	"petal/placement"
)

// droppedSet is a set of families and epochs. Both are numbered consecutively and are never reused, so the set stores runs of
// numbers. Its size therefore depends on how many still exist between the dropped ones, and not on how many have been dropped.
// The zero value is empty.
type droppedSet struct {
	runs []droppedRun // sorted; they neither overlap nor touch
}

// droppedRun is an inclusive range of the results of epochNumber.
type droppedRun struct{ first, last uint64 }

func epochNumber(k placement.Key) uint64 { return uint64(k.Family)<<32 | uint64(k.Node) }

// add inserts the epoch of k, or its whole family if the epoch is 0. The family must not be 0.
func (s *droppedSet) add(k placement.Key) {
	r := droppedRun{epochNumber(k), epochNumber(k)}
	if k.Node == 0 {
		r.last += math.MaxUint32
	}
	from := s.search(r.first - 1)
	to := from
	for ; to < len(s.runs) && s.runs[to].first-1 <= r.last; to++ {
		r = droppedRun{min(r.first, s.runs[to].first), max(r.last, s.runs[to].last)}
	}
	s.runs = slices.Replace(s.runs, from, to, r)
}

// has reports whether the set holds the family or the epoch of k.
func (s *droppedSet) has(k placement.Key) bool {
	i := s.search(epochNumber(k))
	return i < len(s.runs) && s.runs[i].first <= epochNumber(k)
}

// search returns the index of the first run that ends at n or later.
func (s *droppedSet) search(n uint64) int {
	return sort.Search(len(s.runs), func(i int) bool { return s.runs[i].last >= n })
}
