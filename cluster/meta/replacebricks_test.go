package meta

import (
	"testing"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// TestBricksAheadOfRecovery checks that a replacement refuses bricks which have seen an entry that a recovery has
// lost, even if another recovery has followed.
func TestBricksAheadOfRecovery(t *testing.T) {
	s := clusterOf(t, 3)
	s.index = 100
	for range 2 {
		var err error
		if s, _, err = s.Recover(1, s, Recovery{Replace: []placement.NodeID{2, 3}}); err != nil {
			t.Fatal(err)
		}
		replace := func(reached uint64) *metapb.Command {
			return Command(&metapb.ReplaceNode{Name: "n2", Machine: &metapb.Join{Name: "n2", Release: Release},
				Dead: 2, DeadIncarnation: s.Node(2).Incarnation, Reached: reached})
		}
		s.with(t, replace(100))
		refused(t, s, replace(101), ErrOld, "have a newer version")
	}
}
