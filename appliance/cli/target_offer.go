package cli

import (
	"fmt"
	"strconv"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

var targetOfferCommand = spec{
	name: "offer", usage: "show or set the nodes and portals that offer a target", args: "IQN",
	description: `A portal offers the target if both its node and its portal group are selected. Discovery
and multipath see only these portals. A login at another portal is redirected to one of
them, and existing sessions at other portals are ended.

While all selected nodes are down, no host can reach the target.`,
	flags: nodeFlags(
		&cli.StringSliceFlag{Name: "nodes", Usage: "offer it only at `NODE`[,...], or at all nodes with the value all"},
		&cli.StringSliceFlag{Name: "portal-groups",
			Usage: "offer it only at portals whose group in petal.toml (not the tag that discovery prints) is `N`[,...], or all"},
	),
	run: runTargetOffer,
}

func runTargetOffer(c *call) error {
	nodes, err := c.listFlag("nodes")
	if err != nil {
		return err
	}
	groups, err := portalGroupsFlag(c)
	if err != nil {
		return err
	}
	if nodes == nil && groups == nil {
		return runTargetShow(c)
	}
	return c.targetResult(c.node().LimitTarget(c.ctx(), c.arg(0), api.TargetLimits{Nodes: nodes, PortalGroups: groups}))
}

func portalGroupsFlag(c *call) (*[]uint16, error) {
	words, err := c.listFlag("portal-groups")
	if words == nil {
		return nil, err
	}
	groups := []uint16{}
	for _, word := range *words {
		n, err := strconv.ParseUint(word, 10, 16)
		if err != nil {
			return nil, c.misuse(fmt.Sprintf("portal group %q", word), "a portal group is a number: the group of a [[portal]] in petal.toml")
		}
		groups = append(groups, uint16(n))
	}
	return &groups, nil
}
