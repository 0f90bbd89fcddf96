package placement

import (
	"fmt"
	"slices"
	"testing"
)

// TestNewAtHome checks that every link begins at the home, and that each home has another partner.
func TestNewAtHome(t *testing.T) {
	nodes := []Place{{1, "a"}, {2, "a"}, {3, "b"}, {4, "b"}}
	for home, partner := range map[NodeID]NodeID{1: 3, 3: 2, 2: 4, 4: 1} {
		g, err := NewAtHome(1, Mirror, nodes, home)
		if err != nil {
			t.Fatal(err)
		}
		for l := range uint32(g.NumLinks) {
			if got := g.Members(l); !slices.Equal(got, []NodeID{home, partner}) {
				t.Fatalf("link %d of the home %d is on %v, want the partner %d", l, home, got, partner)
			}
		}
	}
	for scheme, home := range map[Scheme]NodeID{Parity(2, 1): 1, Mirror: 5} {
		if _, err := NewAtHome(1, scheme, nodes, home); err == nil {
			t.Errorf("%v with the home %d is accepted", scheme, home)
		}
	}
}

// TestPlanHomes checks the plan for four mirrored links whose home is node 2.
func TestPlanHomes(t *testing.T) {
	room := func(node NodeID, brick uint32) Room { return Room{Brick: Brick{node, brick}} }
	full := func(node NodeID) Room { return Room{Brick: Brick{node, 0}, Full: true} }
	at := func(node NodeID, site string) Room { return Room{Brick: Brick{node, 0}, Site: site} }
	whole := func(node NodeID) Copy { return Copy{Brick{node, 0}, true} }
	n1, n2, n3, n4 := room(1, 0), room(2, 0), room(3, 0), room(4, 0)
	for _, c := range []struct {
		name  string
		rooms []Room
		have  []Copy // the first is the head
		want  string // the number of links with each list of bricks
	}{
		{"nothing moves", []Room{n1, n2, n3, n4}, []Copy{whole(4), whole(2)}, "map[[{2 0} {4 0}]:4]"},
		{"the home lacks writes", []Room{n1, n2, n3, n4}, []Copy{whole(4), {Brick{2, 0}, false}}, "map[[{4 0} {2 0}]:4]"},
		{"the home is gone, and node 1 is busy", []Room{n1, n3, n4}, []Copy{whole(4), whole(2)}, "map[[{4 0} {3 0}]:4]"},
		{"the home returns", []Room{n1, n2, n3, n4}, []Copy{whole(4), whole(3)}, "map[[{4 0} {2 0}]:4]"},
		{"the home returns full", []Room{n1, full(2), n3, n4}, []Copy{whole(4), whole(3)}, "map[[{4 0} {3 0}]:4]"},
		{"a full home keeps its copies", []Room{n1, full(2), n3, n4}, []Copy{whole(2), whole(3)}, "map[[{2 0} {3 0}]:4]"},
		{"the home gets a brick", []Room{n1, n2, room(2, 1), n3}, []Copy{whole(2), whole(3)}, "map[[{2 0} {3 0}]:2 [{2 1} {3 0}]:2]"},
		{"the partner shares its site", []Room{at(2, "a"), at(3, "a"), at(4, "b")}, []Copy{whole(2), whole(3)}, "map[[{2 0} {4 0}]:4]"},
		{"only the home has space", []Room{n2, full(4)}, []Copy{whole(2), whole(3)}, "map[[{2 0}]:4]"},
	} {
		links := []Holding{{Link: LinkID{GMap: 1}, Copies: 1, Have: []Copy{whole(1)}, Home: 1}, {Link: LinkID{GMap: 2}, Copies: 1}}
		for p := range uint32(4) {
			links = append(links, Holding{Link: LinkID{3, p}, Copies: 2, Have: c.have, Head: c.have[0].Brick, Home: 2})
		}
		got := map[string]int{}
		for _, bricks := range Plan(c.rooms, links)[2:] {
			got[fmt.Sprint(bricks)]++
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("%s: %v, want %s", c.name, got, c.want)
		}
	}
}
