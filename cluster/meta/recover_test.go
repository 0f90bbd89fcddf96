package meta

import "testing"

// TestConflict checks that conflicts are detected by term and index, because a partitioned leader may have a
// longer log.
func TestConflict(t *testing.T) {
	survivor := &State{recovered: []Recovered{{Term: 5, Index: 103}}}
	for _, c := range []struct {
		term, index uint64
		want        bool
	}{
		{4, 90, false}, {5, 103, false}, {5, 104, true}, {6, 102, true}, {6, 110, true}, {5 + leapTerm, 103 + leapIndex + 1, false},
	} {
		if err := (&State{term: c.term, index: c.index}).CheckCanFollow(survivor); (err != nil) != c.want {
			t.Errorf("entry %d of term %d: %v", c.index, c.term, err)
		}
	}
}
