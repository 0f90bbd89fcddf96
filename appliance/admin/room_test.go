package admin

import (
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/metatest"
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

func TestIsMoving(t *testing.T) {
	s := metatest.Large(t, 3, 1, 16)
	s = metatest.With(t, s, metatest.SpreadDisk("data", 1, "mirror"))
	grown := metatest.WithBrick(t, s, placement.Brick{Server: 1, Number: 1}, 16)
	fixed := metatest.With(t, grown, meta.Command(&metapb.Rebalance{Off: true}))
	begun := metatest.With(t, fixed, meta.Command(&metapb.AddMember{Gmap: 1, Ver: 1, Node: 1, Brick: new(uint32(1))}))
	got := [...]bool{isMoving(s, ""), isMoving(grown, ""), isMoving(fixed, ""), isMoving(begun, ""), isMoving(begun, "ssd")}
	if want := [...]bool{false, true, false, true, false}; got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}
