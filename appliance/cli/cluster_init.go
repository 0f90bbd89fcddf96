package cli

import (
	"github.com/urfave/cli/v2"

	"petal/appliance/config"
	"petal/appliance/offline"
)

// setupFlags returns the flags that say which node a command prepares. That node must not be
// running.
func setupFlags(more ...cli.Flag) []cli.Flag {
	return append(more,
		&cli.StringFlag{Name: "config", Usage: "petal.toml `FILE` of the node", DefaultText: config.DefaultFile},
		&cli.StringFlag{Name: "dir", Usage: "no file: keep everything in `DIR`"},
		nameFlag,
		&cli.StringFlag{Name: "listen", Usage: "with --dir: other nodes connect to `ADDRESS:PORT`"},
		portalFlag,
		jsonFlag)
}

var nameFlag = &cli.StringFlag{Name: "name", Usage: "with --dir: the node's `NAME` in the cluster", DefaultText: "the host's name"}

func (s streams) clusterInit() *cli.Command {
	return s.command(spec{
		name: "init", usage: "make this node the first of a cluster", args: "[NAME]",
		description: `Writes the beginnings of a cluster into the node's directory: the cluster's identity,
its authority for certificates, and this node as the only member. The node must not be
running. If it has run alone, it keeps its disks. If root runs the command, it acts as
the user who owns that directory.

Start the node after this. To let others join, run "petal cluster token" here and
"petal node join --token TOKEN" there.`,
		flags: setupFlags(),
		run: func(c *call) error {
			conf, err := nodeConfig(c)
			if err != nil {
				return err
			}
			if err := offline.InitCluster(c.Context.Context, conf, c.Args().First(), c.err); err != nil {
				return err
			}
			c.say("next: %s; then make a token for the next node with `petal cluster token`", startIt(c))
			return c.done("first", conf.Node.Name)
		},
	})
}
