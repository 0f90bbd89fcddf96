package control

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// TestEncryptedDataStaysEncrypted checks that neither rebalancing nor a drain moves data from an encrypted brick to a
// clear one, and that the controller notices when the requirement ends.
func TestEncryptedDataStaysEncrypted(t *testing.T) {
	s := With(t, ClusterOf(t, 3), EncryptedBrick(1, 0), EncryptedBrick(2, 0), EncryptedBrick(3, 0),
		SpreadDisk("a", 1, "mirror3"), SpreadDisk("b", 2, "parity:2+1"), Requirement(true), JoinCmd("n4", nil), StartCmd(4))
	toClear := func(m Move) bool { return m.To.Server == 4 }
	for name, s := range map[string]*meta.State{"a node has joined": s, "a node is drained": With(t, s, DrainOf("n3"))} {
		if moves := moves(s, 1); slices.ContainsFunc(moves, toClear) {
			t.Errorf("%s: %v", name, moves)
		}
		if !slices.ContainsFunc(moves(With(t, s, Requirement(false)), 1), toClear) {
			t.Errorf("%s: nothing moves there without the requirement either", name)
		}
	}
	c := Controller{Clock: (&slowClock{}).Now}
	uses := func(s *meta.State) bool {
		return slices.ContainsFunc(c.wants(s, 1), func(w want) bool { return onNode(w.bricks, 4) })
	}
	if uses(s) || !uses(With(t, s, Requirement(false))) {
		t.Error("the cached plan does not follow the requirement")
	}
}

// TestChangeToEncryption checks that a cluster with any share of encrypted bricks rebuilds all copies and shards after
// the loss of a node, and that draining the clear bricks then leaves all data on encrypted ones.
func TestChangeToEncryption(t *testing.T) {
	base := ClusterOf(t, 4)
	rapid.Check(t, func(t *rapid.T) {
		w := newMovers(t, base)
		d := Drawn{T: t}
		w.apply(SpreadDisk("a", 1, []string{"mirror", "mirror3", "parity:2+1"}[d.N(0, 2, "scheme")]))
		if d.N(0, 19, "home") == 11 { // rarely, because a home has many links
			w.apply(DiskAt("home", 2, "mirror", 1))
		}
		for node := range uint32(4) {
			if d.N(0, 2, "encrypted") == 2 {
				w.apply(EncryptedBrick(node+1, 0))
			}
		}
		w.apply(Requirement(true))
		if w.s = Reread(t, w.s); !w.s.RequiresEncryption() {
			t.Fatal("a snapshot of the state loses the requirement")
		}
		lost := placement.NodeID(d.N(1, 4, "lost"))
		if w.down[lost] = true; !w.s.Node(lost).Brick(0).Encrypted && d.N(0, 1, "drained instead") == 1 {
			delete(w.down, lost)
			w.apply(DrainOf(w.s.NameOf(lost)))
		}
		w.settle()
		w.ms += GoneAfter.Milliseconds()
		w.settle()
		w.ended()
		w.shardsEnded()
		for _, v := range w.s.Destinations(time.UnixMilli(w.ms)) {
			if !v.Brick(0).Encrypted {
				w.apply(OpenBrickOf(w.s, byte(v.ID), 0x50+byte(v.ID), fmt.Sprint("/", v.ID), 0, false))
				w.apply(EncryptedBrick(uint32(v.ID), 1))
				w.apply(meta.Command(&metapb.DrainBrick{Node: v.Name}))
				w.settle()
			}
		}
		w.ended()
		if n := ClearParts(w.s); n > 0 {
			t.Fatalf("clear bricks hold %d parts", n)
		}
	})
}
