package cli

import "github.com/urfave/cli/v2"

func (s streams) targetShow() *cli.Command {
	return s.command(spec{name: "show", usage: "show all about one target", args: "IQN", flags: nodeFlags(), run: runTargetShow})
}

func runTargetShow(c *call) error {
	return c.targetResult(c.node().Target(c.Context.Context, c.Args().First()))
}
