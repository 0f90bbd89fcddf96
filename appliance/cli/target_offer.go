package cli

import (
	"fmt"
	"strconv"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func (s streams) targetOffer() *cli.Command {
	return s.command(spec{
		name: "offer", usage: "show or say at which nodes and portals hosts find a target", args: "IQN",
		description: `A portal offers the target if both its node and its group are chosen. Discovery and
multipath know only these portals, and a login at another one is redirected to one of them.
Sessions at other portals are ended. While all chosen nodes are down, no host reaches the target.`,
		flags: nodeFlags(
			&cli.StringSliceFlag{Name: "nodes", Usage: "only at `NODE`[,...], or at all"},
			&cli.StringSliceFlag{Name: "portal-groups", Usage: "only at portals whose group in petal.toml is `N`[,...] (not the tag that discovery prints), or at all"},
		),
		run: runTargetOffer,
	})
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
	return c.targetResult(c.node().LimitTarget(c.Context.Context, c.Args().First(), api.TargetLimits{Nodes: nodes, PortalGroups: groups}))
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
			return nil, usageError{fmt.Sprintf("petal target offer: portal group %q", word), "a portal group is a number: the group of a [[portal]] in petal.toml"}
		}
		groups = append(groups, uint16(n))
	}
	return &groups, nil
}
