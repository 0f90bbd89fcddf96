package cli

import (
	"io"

	"github.com/urfave/cli/v2"
)

func (s streams) snapshotDelete() *cli.Command {
	return s.command(spec{
		name: "delete", usage: "delete snapshots", args: "DISK@NAME...",
		description: `The disk, its other snapshots and the clones stay as they are. There is no way back.
A snapshot from which hosts have copied by map is listed until these copies have their
own data, which takes space and time.`,
		flags: nodeFlags(),
		run: func(c *call) error {
			all := c.Args().Slice()
			for _, text := range all { // none is deleted if one is mistyped
				disk, name, err := snapshotArg(c, text)
				if err == nil {
					_, err = c.node().Snapshot(c.Context.Context, disk, name)
				}
				if err != nil {
					return err
				}
			}
			for _, text := range all {
				disk, name, _ := snapshotArg(c, text)
				if err := c.node().DeleteSnapshot(c.Context.Context, disk, name); err != nil {
					return err
				}
			}
			return c.result(map[string][]string{"deleted": all}, func(io.Writer) {})
		},
	})
}
