package cli

import "github.com/urfave/cli/v2"

func (s streams) targetMap() *cli.Command {
	return s.command(spec{
		name: "map", usage: "make a disk a LUN of a target", args: "IQN DISK",
		description: `Hosts may still take a LUN for the disk that had it before. So without --lun, a LUN that
another disk has had is used only if no other is free, or if the target is empty and not
in use. A LUN that was removed with --force is avoided even then.`,
		flags: nodeFlags(
			&cli.IntFlag{Name: "lun", Usage: "as LUN `N`, 0 to 255", DefaultText: "the lowest that is free", Value: -1},
			&cli.StringSliceFlag{Name: "to", Usage: "only `INITIATOR|GROUP`[,...] see it", DefaultText: "all that may log in"},
		),
		run: runTargetMap,
	})
}

func runTargetMap(c *call) error {
	lun, err := lunFlag(c)
	if err != nil {
		return err
	}
	to, err := c.listFlag("to")
	if err != nil {
		return err
	}
	var mask []string
	if to != nil {
		mask = *to
	}
	return c.targetResult(c.node().MapLUN(c.Context.Context, c.Args().Get(0), lun, c.Args().Get(1), mask...))
}
