package admin

import (
	"testing"

	"petal/cluster/meta/layout"
	"petal/cluster/query"
	"petal/placement"
)

// TestRoomWithHomes checks that the room for spread disks ends when a node with a copy of a disk with a home is full.
func TestRoomWithHomes(t *testing.T) {
	nodes := []*layout.Node{{ID: 1}, {ID: 2}, {ID: 3}, {ID: 4}}
	space := map[placement.NodeID]query.CopyProgress{
		1: {Available: 100, Total: 1000}, 2: {Available: 200, Total: 1000}, 3: {Available: 1000, Total: 1000}, 4: {Available: 2000, Total: 2000},
	}
	for _, c := range []struct {
		holders []placement.NodeID
		want    uint64
	}{
		{nil, 3300},
		{[]placement.NodeID{1, 2}, 500},
		{[]placement.NodeID{2, 3}, 900},
		{[]placement.NodeID{5}, 3300}, // the node has not answered
	} {
		if got := capacities(nodes, limitByHomes(c.holders, space))[0]; got.Scheme != "stripe" || got.Available != c.want || got.Total != 5000 {
			t.Errorf("with homes on %v: %+v, want %d bytes available", c.holders, got, c.want)
		}
	}
}
