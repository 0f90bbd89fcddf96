package admin

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/control"
	"petal/cluster/meta/metapb"
)

// wantWords checks that each of words occurs in got.
func wantWords(t *testing.T, got []string, words ...string) {
	t.Helper()
	for _, w := range words {
		if !strings.Contains(strings.Join(got, "\n"), w) {
			t.Errorf("%q does not say %q", got, w)
		}
	}
}

func TestChooseScheme(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agree := stateMachine(t)
		for i, want := range []string{"2+1", "2+1", "2+1", "4+1", "4+2", "4+2", "4+2", "4+2", "8+2"} {
			nodes := i + 2
			s := agree(join(fmt.Sprint("n", nodes)))
			name, notes := chooseScheme(s, "parity", "", time.Now())
			if name != "parity:"+want || !strings.Contains(notes[0], name) {
				t.Errorf("on %d nodes: %s, %q", nodes, name, notes)
			}
			if _, notes = chooseScheme(s, "parity:2+2", "", time.Now()); nodes == 4 {
				wantWords(t, notes, "needs all 4 nodes", "add a witness")
			} else if nodes > 4 && notes != nil {
				t.Errorf("2+2 on %d nodes: %q", nodes, notes)
			}
		}
	})
}

// TestMovesOfShards checks that the shards of two nodes that are down are counted and moved.
func TestMovesOfShards(t *testing.T) { synctest.Test(t, movesOfShards) }

func movesOfShards(t *testing.T) {
	agree := stateMachine(t)
	s := agree(start(1), join("n2"), start(2), join("n3"), start(3), join("n4"), start(4), join("n5"), start(5), create("d", 1, "parity:4+1"))
	if b := bricksOf(s, s.Node(5))[0]; b.Links != 5 || b.Shards != 5 {
		t.Errorf("a brick with two copies and five places: %+v", b)
	}
	agree(meta.Command(&metapb.Reconfigure{Down: []uint32{2, 4}}))
	s = agree(join("n6"), start(6), join("n7"), start(7))
	places := 0
	for _, m := range sumMoves(s, control.Moves(s, time.Now().Add(time.Hour)), nil) {
		places += m.Shards
	}
	if places != 10 {
		t.Errorf("%d places are to move from two nodes with five each", places)
	}
}

// TestChooseSchemeWithEncryption checks that "parity" uses only the nodes on which a new disk may be placed.
func TestChooseSchemeWithEncryption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agree := stateMachine(t)
		agree(start(1), join("n2"), start(2), join("n3"), start(3), join("n4"), start(4), join("n5"), start(5))
		for node := range uint32(4) {
			agree(meta.Command(&metapb.Confirm{Node: node + 1, Incarnation: 1, Encrypted: new(true)}))
		}
		if name, notes := chooseScheme(agree(meta.Command(&metapb.RequireEncryption{})), "parity", "", time.Now()); name != "parity:2+1" {
			t.Errorf("with four encrypted nodes of five: %s, %q", name, notes)
		}
	})
}
