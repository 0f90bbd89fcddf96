package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/offline"
)

// offlineFlags returns the given flags, followed by the flags that select the stopped node that a command
// works on.
func offlineFlags(more ...cli.Flag) []cli.Flag {
	return append(configFlags(more...), jsonFlag)
}

var clusterInitCommand = spec{
	name: "init", usage: "create a cluster with this node as its first member, without petal setup", args: "[NAME]",
	description: `Writes the cluster's identity, its certificate authority and its member list into the
node's directory. The node must be stopped. If it has run as a single node, it keeps its
disks. When run as root, the command switches to the user who owns that directory.

Start the node afterwards. To add another node, run "petal cluster token" here and
"petal node join --token TOKEN" there.`,
	flags: offlineFlags(),
	run: func(c *call) error {
		conf, err := nodeConfig(c)
		if err != nil {
			return err
		}
		if err := offline.InitCluster(c.ctx(), conf, c.arg(0), c.err); err != nil {
			return err
		}
		c.say("next: %s; then create a token for the next node with `petal cluster token`", startAdvice(c))
		return c.done("first", conf.Node.Name, nil)
	},
}

const longestToken = 30 * 24 * time.Hour

var clusterTokenCommand = spec{
	name: "token", usage: "create a token that lets a node join the cluster", secret: true,
	description: `Prints a token for "petal node join --token". Keep it secret: anyone who has it can join
the cluster until the token is used up or expires.`,
	flags: nodeFlags(
		durationFlag("expires", "the token expires after `TIME`", time.Hour),
		&cli.IntFlag{Name: "uses", Usage: "the token can be used `N` times", Value: 1},
	),
	run: runClusterToken,
}

func runClusterToken(c *call) error {
	life, uses := c.Duration("expires"), c.Int("uses")
	if life < time.Second || life > longestToken {
		return c.misuse(fmt.Sprintf("--expires %v is out of range", life), fmt.Sprintf("give a time from 1s to %v", longestToken))
	}
	if err := c.inRange("uses", 1, 1000); err != nil {
		return err
	}
	t, err := c.node().CreateToken(c.ctx(), api.NewToken{Seconds: int64(life / time.Second), Uses: uses})
	if err == nil {
		c.say("expires %s; on the new node: petal node join --token TOKEN", t.Expires.Local().Format(time.DateTime))
	}
	return c.line(t, err, "%s", t.Token)
}

var clusterRebalanceCommand = spec{
	name: "rebalance", usage: "turn automatic rebalancing on or off, or rebalance now", args: "on|off|now",
	description: `Rebalancing is on in a new cluster, so a node that joins receives its share of the data
automatically. While it is off, data moves only to replace missing copies or to drain a
node.

"now" rebalances once, even if rebalancing is off. It skips the usual wait of half a
minute after a node has joined. Missing copies are replaced first. Rebalancing ends when
each disk is spread evenly over the nodes. "petal status --cluster" shows the progress, and
"petal status events" reports the end. To stop rebalancing earlier, use "off".`,
	flags: nodeFlags(&cli.BoolFlag{Name: "wait", Usage: "after now, wait until the rebalancing has ended"}),
	run: func(c *call) error {
		switch word := c.arg(0); word {
		case "on", "off":
			return c.done("rebalance", word, c.node().Rebalance(c.ctx(), word == "on"))
		case "now":
			err := c.node().RebalanceNow(c.ctx())
			if err == nil && c.Bool("wait") {
				err = c.await("the rebalancing", "`petal status --cluster` shows its progress", func(context.Context) (string, bool, error) {
					m, err := current(c, c.node(), (*api.Client).Moves)
					return "rebalancing", !m.Rebalancing, err
				})
			}
			return c.done("rebalance", word, err)
		default:
			return c.misuse(fmt.Sprintf("%q is not on, off or now", word), "usage: petal cluster rebalance on|off|now")
		}
	},
}
