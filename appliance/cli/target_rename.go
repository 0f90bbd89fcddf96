package cli

import (
	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func (s streams) targetRename() *cli.Command {
	return s.command(spec{
		name: "rename", usage: "give a target another name", args: "IQN NEW",
		description: `Its LUNs, access list, accounts and portals stay, and its disks keep their WWIDs. Hosts have
to discover it again. Refused while initiators are logged in to it at any node, or if hosts may
remember other disks under the new name, unless --force is given.`,
		flags: nodeFlags(&cli.BoolFlag{Name: "force", Usage: "even while it is in use; its sessions end"}),
		run: func(c *call) error {
			return c.targetResult(c.node().RenameTarget(c.Context.Context, c.Args().Get(0), api.Rename{Name: c.Args().Get(1), Force: c.Bool("force")}))
		},
	})
}
