package meta

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

func encryptedBrick(node, brick uint32) *metapb.Command {
	return Command(&metapb.Confirm{Node: node, Incarnation: 1, Brick: brick, Encrypted: new(true)})
}

func requirement(on bool) *metapb.Command { return Command(&metapb.RequireEncryption{Off: !on}) }

func spreadDisk(name string, id byte, scheme string) *metapb.Command {
	c := diskOf(name, id, scheme)
	c.GetCreateDisk().Links = 4
	return c
}

// clearParts returns the number of copies and places that clear bricks hold.
func clearParts(s *State) (n int) {
	for _, v := range s.Nodes() {
		for _, b := range v.AllBricks() {
			if !b.Encrypted {
				n += len(s.LinksOn(v.ID, b.Number)) + len(s.PlacesOn(v.ID, b.Number))
			}
		}
	}
	return n
}

// TestNewDisksAreEncrypted checks that a new disk of any kind avoids clear bricks, or is refused.
func TestNewDisksAreEncrypted(t *testing.T) {
	s := clusterOf(t, 4)
	s = s.with(t, openBrickOf(s, 1, 0x51, "/b", 0, false), encryptedBrick(1, 1))
	s = s.with(t, spreadDisk("old", 1, "mirror"), diskAt("old-home", 2, "mirror", 1), requirement(true))
	refused(t, s, spreadDisk("a", 3, ""), ErrInvalid, "requires encryption", "(1; the scheme needs 2)", "--encrypted=false")
	s.with(t, requirement(false), spreadDisk("a", 3, ""))

	s = s.with(t, encryptedBrick(2, 0), encryptedBrick(3, 0))
	before := clearParts(s)
	refused(t, s, diskAt("a", 3, "mirror", 4), ErrInvalid, "no encrypted brick")
	s = s.with(t, spreadDisk("a", 3, "mirror"), spreadDisk("b", 4, "parity:2+1"), diskAt("c", 5, "mirror3", 1), diskAt("d", 6, "mirror", 1))
	if now := clearParts(s); now != before {
		t.Errorf("clear bricks hold %d parts instead of %d", now, before)
	}
	if home := s.with(t, diskAt("e", 7, "mirror", 2), diskAt("f", 8, "mirror", 3)).AutoHome(nil, "", unixMs(1)); home == 4 {
		t.Error("the node without an encrypted brick is chosen as a home")
	}

	// A placement on the same nodes is not reused either if it includes a clear brick.
	s = s.with(t, requirement(false), encryptedBrick(4, 0), spreadDisk("g", 9, "mirror"), requirement(true))
	s = s.with(t, spreadDisk("h", 10, "mirror"))
	if slices.ContainsFunc(s.LinksOn(1, 0), func(l placement.LinkID) bool { return l.GMap == s.Family(s.Disk("h").Family).GMap }) {
		t.Error("a new disk shares a placement that uses a clear brick")
	}
}

// TestEncryptedDataStaysEncrypted checks that neither rebalancing nor a drain moves data from an encrypted brick to a
// clear one, and that the controller notices when the requirement ends.
func TestEncryptedDataStaysEncrypted(t *testing.T) {
	s := clusterOf(t, 3).with(t, encryptedBrick(1, 0), encryptedBrick(2, 0), encryptedBrick(3, 0),
		spreadDisk("a", 1, "mirror3"), spreadDisk("b", 2, "parity:2+1"), requirement(true), join("n4", nil), start(4))
	toClear := func(m Move) bool { return m.To.Server == 4 }
	for name, s := range map[string]*State{"a node has joined": s, "a node is drained": s.with(t, drainOf("n3"))} {
		if moves := s.moves(1); slices.ContainsFunc(moves, toClear) {
			t.Errorf("%s: %v", name, moves)
		}
		if !slices.ContainsFunc(s.with(t, requirement(false)).moves(1), toClear) {
			t.Errorf("%s: nothing moves there without the requirement either", name)
		}
	}
	c := Controller{Clock: (&slowClock{}).Now}
	uses := func(s *State) bool {
		return slices.ContainsFunc(c.wants(s, 1), func(w want) bool { return onNode(w.bricks, 4) })
	}
	if uses(s) || !uses(s.with(t, requirement(false))) {
		t.Error("the cached plan does not follow the requirement")
	}
}

// TestChangeToEncryption checks that a cluster with any share of encrypted bricks rebuilds all copies and shards after
// the loss of a node, and that draining the clear bricks then leaves all data on encrypted ones.
func TestChangeToEncryption(t *testing.T) {
	base := clusterOf(t, 4)
	rapid.Check(t, func(t *rapid.T) {
		w := &movers{t: t, s: base, ms: 1, down: map[placement.NodeID]bool{}, has: map[placement.LinkID]map[placement.Brick]uint64{},
			acked: map[placement.LinkID]uint64{}}
		d := drawn{t}
		w.apply(spreadDisk("a", 1, []string{"mirror", "mirror3", "parity:2+1"}[d.n(0, 2, "scheme")]))
		if d.n(0, 19, "home") == 11 { // rarely, because a home has many links
			w.apply(diskAt("home", 2, "mirror", 1))
		}
		for node := range uint32(4) {
			if d.n(0, 2, "encrypted") == 2 {
				w.apply(encryptedBrick(node+1, 0))
			}
		}
		w.apply(requirement(true))
		if w.s = reread(t, w.s); !w.s.RequiresEncryption() {
			t.Fatal("a snapshot of the state loses the requirement")
		}
		lost := placement.NodeID(d.n(1, 4, "lost"))
		if w.down[lost] = true; !w.s.Node(lost).Brick(0).Encrypted && d.n(0, 1, "drained instead") == 1 {
			delete(w.down, lost)
			w.apply(drainOf(w.s.NameOf(lost)))
		}
		w.settle()
		w.ms += goneAfter.Milliseconds()
		w.settle()
		w.ended()
		w.shardsEnded()
		for _, v := range w.s.destinations(w.ms) {
			if !v.Brick(0).Encrypted {
				w.apply(openBrickOf(w.s, byte(v.ID), 0x50+byte(v.ID), fmt.Sprint("/", v.ID), 0, false))
				w.apply(encryptedBrick(uint32(v.ID), 1))
				w.apply(Command(&metapb.DrainBrick{Node: v.Name}))
				w.settle()
			}
		}
		w.ended()
		if n := clearParts(w.s); n > 0 {
			t.Fatalf("clear bricks hold %d parts", n)
		}
	})
}
