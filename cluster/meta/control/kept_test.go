package control

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

// keeperNode is the node whose first brick keeps copies in these tests.
const keeperNode = 2

// startWithBrick starts a node whose first brick has an ID, without which it cannot keep a copy.
func startWithBrick(node int) *metapb.Command {
	c := StartCmd(node)
	c.GetStart().Bricks = [][]byte{append(make([]byte, 15), byte(node))}
	return c
}

// newKeepers returns settled nodes with a number of bricks each, and with one disk.
func newKeepers(t *rapid.T, nodes, bricks int, disk *metapb.Command) *movers {
	w := newMovers(t, &meta.State{})
	first := InitCmd()
	first.GetInit().Release = change.Release
	w.s = Must(t, w.s, first)
	for i := 1; i <= nodes; i++ {
		if i > 1 {
			w.apply(JoinCmd(fmt.Sprint("n", i), nil))
		}
		w.apply(startWithBrick(i))
		for range bricks - 1 {
			w.bricksOf(placement.NodeID(i))
		}
	}
	w.apply(disk)
	w.ms += GoneAfter.Milliseconds()
	w.settle()
	return w
}

// mustKeep applies a command that takes copies out of their links.
func (w *movers) mustKeep(c *metapb.Command) {
	w.s.AskToKeep(c)
	c.UnixMs = w.ms
	w.s = Must(w.t, w.s, c)
}

// diverge turns the members on the keeper's first brick into kept copies.
func (w *movers) diverge() {
	for _, id := range w.s.Links() {
		if m, ok := w.s.MemberOn(id, placement.Brick{Server: keeperNode}); ok {
			w.mustKeep(meta.Command(&metapb.Diverged{Gmap: id.GMap, Position: id.Position, Ver: w.s.Link(id).Ver, Member: uint32(m)}))
		}
	}
}

// giveUp accepts the loss of the keeper, which returns before anything is rebuilt.
func (w *movers) giveUp() {
	w.mustKeep(DownSince(w.ms, keeperNode))
	w.mustKeep(meta.Command(&metapb.AcceptLoss{Bricks: []*metapb.LinkMember{{Node: keeperNode}}, Over: []uint32{keeperNode}}))
	w.mustKeep(startWithBrick(keeperNode))
}

// TestKeptCopyDelaysNoRebuild checks that a link gets all its copies and shard places elsewhere while a brick keeps a former one.
func TestKeptCopyDelaysNoRebuild(t *testing.T) {
	testenv.PastLoss(t)
	rapid.Check(t, func(t *rapid.T) {
		d := Drawn{T: t}
		i := d.N(0, 3, "disk")
		disk := []*metapb.Command{DiskOf("d", 1, "mirror"), DiskOf("d", 1, "mirror3"), DiskOf("d", 1, "parity:2+1"), DiskAt("d", 1, "mirror", keeperNode)}[i]
		if home := i == 3; !home {
			disk.GetCreateDisk().Links = 8
		}
		nodes, bricks, lose := []int{3, 4, 4, 3}[i], 1, (*movers).diverge
		switch d.N(0, 2, "loss") {
		case 1:
			lose = (*movers).giveUp
		case 2: // only another drive of the keeper can take the copies
			nodes, bricks = nodes-1, 2
		}
		w := newKeepers(t, nodes, bricks, disk)
		lose(w)
		kept := len(w.s.Kept())
		for i := range d.N(0, 2, "new nodes") { // rebalancing must come to rest, too
			w.apply(JoinCmd(fmt.Sprint("new", i), nil))
			w.apply(startWithBrick(nodes + i + 1))
			w.ms += GoneAfter.Milliseconds()
		}
		if w.settle(); kept == 0 || len(w.s.Kept()) != kept {
			t.Fatalf("%d copies were kept, and %d remain", kept, len(w.s.Kept()))
		}
		w.ended()
		for id, x := range AllShards(w.s) {
			if slices.ContainsFunc(x.Places, func(p layout.ShardPlace) bool { return p.At.Server == 0 }) {
				t.Fatalf("%v ends with %+v", id, x)
			}
		}
	})
}

// TestKeptCopyWithoutAnotherBrick checks that a link waits for the release if the only other brick is not encrypted as required, and
// that a requested rebalancing still ends.
func TestKeptCopyWithoutAnotherBrick(t *testing.T) {
	testenv.PastLoss(t)
	rapid.Check(t, func(t *rapid.T) {
		w := newKeepers(t, 2, 1, SpreadDisk("d", 1, "mirror"))
		for _, c := range []*metapb.Command{EncryptedBrick(1, 0), EncryptedBrick(2, 0), Requirement(true), JoinCmd("n3", nil), startWithBrick(3)} {
			w.apply(c)
		}
		w.diverge()
		w.apply(meta.Command(&metapb.Rebalance{Now: true}))
		asked := w.s.Rebalancing()
		if w.settle(); ClearParts(w.s) > 0 || !asked || w.s.Rebalancing() {
			t.Fatalf("%d parts are in clear; rebalancing was %t, and is %t", ClearParts(w.s), asked, w.s.Rebalancing())
		}
	})
}
