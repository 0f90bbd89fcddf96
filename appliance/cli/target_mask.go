package cli

import (
	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func (s streams) targetMask() *cli.Command {
	return s.command(spec{
		name: "mask", usage: "say which initiators see a LUN", args: "IQN LUN", must: "--to INITIATOR|GROUP,...",
		description: `The list replaces the one that the LUN has; with --to all, every initiator that may log in
sees it. The LUN has the same number for all of them. Hosts that are logged in are told, at
all nodes. The command says which of them lose the LUN, and asks for confirmation at a terminal.`,
		flags: nodeFlags(&cli.StringSliceFlag{Name: "to", Usage: "only `INITIATOR|GROUP`[,...] see it, or all"}),
		run:   runTargetMask,
	})
}

func runTargetMask(c *call) error {
	lun, err := lunArg(c)
	if err != nil {
		return err
	}
	to, err := c.listFlag("to")
	if err != nil {
		return err
	}
	if to == nil {
		return usageError{"petal target mask: --to is missing", "name initiators or groups, or all; `petal target show` shows the masks"}
	}
	node, name := c.node(), c.Args().First()
	if err := askWhoLosesLUN(c, node, name, lun, *to); err != nil {
		return err
	}
	return c.targetResult(node.MaskLUN(c.Context.Context, name, lun, *to))
}

// askWhoLosesLUN is askWhoLoses for a LUN that only some hosts are to see.
func askWhoLosesLUN(c *call, node *api.Client, target string, lun uint16, hosts []string) error {
	t, err := node.Target(c.Context.Context, target)
	for _, l := range t.LUNs {
		if l.Number == lun {
			return askWhoLoses(c, node, target, l.Initiators, hosts, "this takes disk "+l.Disk+" away from initiators that are logged in")
		}
	}
	return err
}
