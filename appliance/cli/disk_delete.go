package cli

import (
	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func (s streams) diskDelete() *cli.Command {
	return s.command(spec{
		name: "delete", usage: "delete a disk and all its data", args: "NAME",
		description: `Refused while initiators are logged in to it at any node, or a node that may have
some does not answer, unless --force is given: they then get I/O errors. The
target that was made for the disk goes with it, if nothing else was made of it.
After --force a new disk of that name gets another LUN, since hosts that come back
would write to it as if it were the old one.
A disk that has snapshots is refused without --snapshots. Clones stay.
There is no way back.`,
		flags: nodeFlags(
			&cli.BoolFlag{Name: "force", Usage: "delete it even while it is in use"},
			&cli.BoolFlag{Name: "snapshots", Usage: "delete its snapshots, too"},
		),
		run: func(c *call) error {
			name := c.Args().First()
			if err := c.node().DeleteDisk(c.Context.Context, name, api.DeleteDisk{Force: c.Bool("force"), Snapshots: c.Bool("snapshots")}); err != nil {
				return err
			}
			return c.done("deleted", name)
		},
	})
}
