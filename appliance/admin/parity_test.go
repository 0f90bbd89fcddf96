package admin

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/control"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/metatest"
	"petal/placement"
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

// TestDefaultScheme checks that a class with more than 30 drives gives new disks three copies, if it has the nodes for them.
func TestDefaultScheme(t *testing.T) {
	edge := metatest.Large(t, 3, 10, 1)
	large := metatest.WithBrick(t, edge, placement.Brick{Server: 1, Number: 10}, 1)
	for what, c := range map[string]struct {
		state *meta.State
		want  string
	}{
		"one node":                    {metatest.Large(t, 1, 31, 1), "stripe"},
		"two nodes":                   {metatest.Large(t, 2, 16, 1), "mirror"},
		"30 drives":                   {edge, "mirror"},
		"31 drives":                   {large, "mirror3"},
		"a node that is down":         {metatest.With(t, large, metatest.DownSince(1, 3)), "mirror3"},
		"a drive of a separate class": {metatest.With(t, large, metatest.ClassOf("n1", 10, "ssd")), "mirror"},
	} {
		chosen, _ := chooseScheme(c.state, "", "", time.Now())
		if shown := defaultScheme(c.state, ""); shown != c.want || cmp.Or(chosen, c.state.DefaultScheme()) != c.want {
			t.Errorf("%s: petal chooses %q and shows %s, want %s", what, chosen, shown, c.want)
		}
	}
	if chosen, _ := chooseScheme(large, "mirror", "", time.Now()); chosen != "mirror" {
		t.Errorf("a request for mirror gets %s", chosen)
	}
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
