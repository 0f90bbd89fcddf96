package cluster

import (
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/tools/testenv"
)

// TestSupersededByState checks that a node reports a later start of itself, even if that process has connected to no other node.
func TestSupersededByState(t *testing.T) {
	testenv.PastLoss(t)
	virtual(t, func(t *testing.T) {
		n := newMemCluster(t, 3, 1).nodes[1]
		if names := n.Superseded(); len(names) > 0 {
			t.Fatalf("%v know of another process too early", names)
		}
		s, err := n.Propose(t.Context(), meta.Command(&metapb.Start{Node: uint32(n.self), Release: change.Release}))
		if err != nil {
			t.Fatal(err)
		}
		if names := n.Superseded(); !slices.Equal(names, []string{s.NameOf(n.self)}) {
			t.Errorf("%v know of the other process", names)
		}
	})
}
