package cli

import "github.com/urfave/cli/v2"

func (s streams) targetCreate() *cli.Command {
	return s.command(spec{name: "create", usage: "make a target without LUNs", args: "IQN", flags: nodeFlags(), run: runTargetCreate})
}

func runTargetCreate(c *call) error {
	return c.targetResult(c.node().CreateTarget(c.Context.Context, c.Args().First()))
}
