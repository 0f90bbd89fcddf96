package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/cluster/meta"
)

type upgrade struct {
	Release uint32   `json:"release"` // the newest among the nodes
	Left    []string `json:"left"`    // the nodes that run an older release
	nodes   int
	restart bool // the remaining nodes run the new program, but skipped a version and need another restart
}

// upgradeOf returns the progress of an upgrade, or nil if all nodes run the same release.
func upgradeOf(nodes []api.Node) *upgrade {
	u := &upgrade{nodes: len(nodes)}
	version := ""
	for _, n := range nodes {
		if n.Release > u.Release {
			u.Release, version = n.Release, n.Version
		}
	}
	u.restart = version != ""
	for _, n := range nodes {
		if n.Release < u.Release {
			u.Left = append(u.Left, n.Name)
			u.restart = u.restart && n.Version == version
		}
	}
	if len(u.Left) == 0 {
		return nil
	}
	return u
}

func (u *upgrade) String() string {
	step := "upgrade the others"
	if u.restart {
		step = "restart the others once more, one at a time"
	}
	return fmt.Sprintf("%d of %d nodes run petal %s; %s: %s", u.nodes-len(u.Left), u.nodes, meta.Version(u.Release), step, strings.Join(u.Left, " "))
}

// brickNodes lists the nodes with their bricks.
func brickNodes(ctx context.Context, node *api.Client) ([]api.Node, error) {
	nodes, err := node.Nodes(ctx)
	if err == nil && slices.ContainsFunc(nodes, func(n api.Node) bool { return n.Self && n.Bricks == nil }) {
		err = api.ErrOlder
	}
	return nodes, err
}
