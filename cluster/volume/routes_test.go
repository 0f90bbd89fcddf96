package volume

import (
	"testing"

	"petal/placement"
)

// TestSole checks that routes.sole is set only if one node holds all members of all links. Empty slots are
// ignored.
func TestSole(t *testing.T) {
	for _, c := range []struct {
		name  string
		links [][]placement.NodeID
		sole  placement.NodeID
	}{
		{"one link", [][]placement.NodeID{{1}}, 1},
		{"many links", [][]placement.NodeID{{1}, {1}, {1}}, 1},
		{"after a move", [][]placement.NodeID{{1}, {0, 1}}, 1},
		{"between two bricks", [][]placement.NodeID{{1}, {1, 1}}, 1},
		{"on two nodes", [][]placement.NodeID{{1}, {2}}, 0},
		{"two copies", [][]placement.NodeID{{1, 2}, {2, 1}}, 0},
		{"two copies on four", [][]placement.NodeID{{1, 2}, {2, 3}, {3, 4}, {4, 1}}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			var links []route
			for _, nodes := range c.links {
				links = append(links, route{nodes: nodes, Config: placement.Config{Head: placement.Member(len(nodes) - 1)}})
			}
			if sole := routesOf(nil, links).sole; sole != c.sole {
				t.Errorf("sole %d, want %d", sole, c.sole)
			}
		})
	}
}
