package meta

import (
	"slices"
	"testing"

	"petal/cluster/meta/metapb"
)

// TestReplaceAtAddressOfAnotherNode checks that a new machine may have the recorded address of another node only if that
// node is down. Two dead nodes that had swapped their addresses could otherwise not be replaced.
func TestReplaceAtAddressOfAnotherNode(t *testing.T) {
	at := func(node uint32, address string) *metapb.Command {
		return Command(&metapb.Start{Node: node, Release: Release, Addresses: []string{address}})
	}
	s := clusterOf(t, 3).with(t, at(2, "b:1"), at(3, "c:1"), downSince(1, 3))
	dead := s.Node(3)
	replace := Command(&metapb.ReplaceNode{Name: dead.Name, Machine: &metapb.Join{Name: dead.Name, Release: Release, Addresses: []string{"b:1"}},
		Dead: 3, DeadIncarnation: dead.Incarnation})
	refused(t, s, replace, ErrInUse, "b:1")
	s = s.with(t, downSince(1, 2), replace)
	if got := slices.Concat(s.Node(2).Addresses, s.Node(3).Addresses); !slices.Equal(got, []string{"c:1", "b:1"}) {
		t.Errorf("nodes 2 and 3 have the addresses %q", got)
	}
}
