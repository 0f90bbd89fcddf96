package layout_test

import (
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

//testenv:norace The package starts no goroutines.

// TestTakeAddresses checks that a rotation keeps every address in the state, each for one node, and that a
// Start without the field is refused as in petal 0.2.
func TestTakeAddresses(t *testing.T) {
	s := ClusterOf(t, 3)
	addresses := func() (all []string) {
		for _, v := range s.Nodes() {
			all = append(all, v.Addresses...)
		}
		return all
	}
	for id, addr := range map[placement.NodeID]string{1: "a:1", 2: "b:1", 3: "c:1"} {
		s = With(t, s, meta.Command(&metapb.Start{Node: uint32(id), Release: change.Release, Addresses: []string{addr}}))
	}
	Refused(t, s, meta.Command(&metapb.Start{Node: 1, Release: change.Release, Addresses: []string{"b:1"}}), change.ErrInUse, "b:1")
	for i, want := range [][]string{{"b:1", "a:1", "c:1"}, {"b:1", "c:1", "a:1"}, {"b:1", "c:1", "a:1"}} {
		s = With(t, s, meta.Command(&metapb.Start{Node: uint32(i + 1), Release: change.Release, Addresses: want[i : i+1], TakeAddresses: true}))
		if got := addresses(); !slices.Equal(got, want) {
			t.Errorf("after the start of node %d: %q, want %q", i+1, got, want)
		}
	}
}
