package cli

import (
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func (s streams) diskFlatten() *cli.Command {
	return s.command(spec{
		name: "flatten", usage: "give a clone data of its own", args: "CLONE",
		description: `A clone shares data with the disk that it was made of. Then it does not any more, and the
space of that disk comes back when it is deleted. Hosts use the clone meanwhile.`,
		flags: nodeFlags(noWaitFlag),
		run: func(c *call) error {
			d, err := c.node().ChangeDisk(c.Context.Context, c.Args().First(), api.DiskChange{Flatten: true})
			if err == nil {
				d, err = c.awaitRenewed(d)
			}
			if err != nil {
				return err
			}
			if d.CopiedTo == "" && d.Clone {
				return givenUp(d)
			}
			return c.result(d, func(w io.Writer) { showDisk(w, d) })
		},
	})
}

// givenUp says that a disk is as it was, although it was to get other copies.
func givenUp(d api.Disk) error {
	return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("disk %q is as it was: somebody has given its copying up", d.Name), Advice: "`petal events` shows when"}
}
