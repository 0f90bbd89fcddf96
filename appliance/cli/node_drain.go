package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func (s streams) nodeDrain() *cli.Command {
	return s.command(spec{
		name: "drain", usage: "move a node's data to the others, to switch it off for good", args: "NAME",
		description: `NAME is a name or number of petal node list. The disks stay in use and keep all their
copies. The drain continues even if this command is interrupted; petal cluster status
shows its progress. It is refused if the other nodes are too few or too small. After it,
petal node remove removes the node from the cluster.`,
		flags: nodeFlags(
			&cli.BoolFlag{Name: "wait", Usage: "wait until the node holds no data"},
			&cli.BoolFlag{Name: "off", Usage: "stop the drain: the node keeps its data and may get more"},
		),
		run: runNodeDrain,
	})
}

func runNodeDrain(c *call) error {
	node, name, on := c.node(), c.Args().First(), !c.Bool("off")
	if !on && c.Bool("wait") {
		return usageError{"petal node drain: --off and --wait exclude each other", "nothing needs to be waited for after --off"}
	}
	if err := node.DrainNode(c.Context.Context, name, on); err != nil {
		return err
	}
	switch {
	case !on:
		return c.done("kept", name)
	case !c.Bool("wait"):
		return c.result(map[string]string{"draining": name}, func(w io.Writer) {
			fmt.Fprintf(w, "%s is drained in the background; `petal cluster status` shows how far it is\n", name)
		})
	}
	ctx, cancel := c.untilSignal()
	defer cancel()
	n, err := awaitDrained(ctx, c, node, name)
	if err != nil {
		return err
	}
	return c.result(map[string]string{"drained": n.Name}, func(w io.Writer) { fmt.Fprintln(w, farewell(n)) })
}

// farewell says what an operator can do with a node that holds no data.
func farewell(n api.Node) string {
	if n.Needed {
		return fmt.Sprintf("%s holds no data, but the cluster needs its vote: `petal node remove %s` before you switch it off", n.Name, n.Name)
	}
	return n.Name + " holds no data: safe to switch off for good"
}

const (
	drainPoll  = 500 * time.Millisecond // how often the command asks the node for its progress
	drainSpeak = 10 * time.Second       // how often it prints the progress if the output is no terminal
)

// awaitDrained waits until a node holds no data, and shows the progress.
func awaitDrained(ctx context.Context, c *call, node *api.Client, name string) (api.Node, error) {
	line := progressLine{c: c}
	defer line.clear()
	poll := time.NewTicker(drainPoll)
	defer poll.Stop()
	for {
		nodes, err := node.Nodes(ctx)
		i := slices.IndexFunc(nodes, func(n api.Node) bool { return n.Name == name })
		if i < 0 {
			i = slices.IndexFunc(nodes, func(n api.Node) bool { return strconv.Itoa(int(n.ID)) == name })
		}
		switch {
		case ctx.Err() != nil:
			return api.Node{}, hinted{fmt.Errorf("interrupted: the drain of %s goes on in the background", name),
				fmt.Sprintf("`petal node drain %s --wait` waits for it again, `petal node drain %s --off` ends it", name, name)}
		case err != nil:
			return api.Node{}, err
		case i < 0:
			return api.Node{}, &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("node %q is no member any more", name), Advice: "`petal events` tells who left"}
		case nodes[i].Links == 0:
			return nodes[i], nil
		case !nodes[i].Draining:
			return api.Node{}, &api.Error{Kind: api.InUse, Message: fmt.Sprintf("the drain of node %q was ended, and it still holds data", name), Advice: "`petal events` shows when"}
		}
		moves, err := node.Moves(ctx)
		if err == nil {
			line.say(drainProgress(nodes[i], moves))
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
		}
	}
}

// drainProgress says how far a node's drain is.
func drainProgress(n api.Node, m api.Moves) string {
	text := fmt.Sprintf("%s: %s left", n.Name, count(n.Links, "link"))
	left, rate := uint64(0), 0.0
	for _, x := range m.Moves {
		if x.From == n.Name {
			left += x.Bytes
		}
	}
	for _, x := range m.Copying {
		rate += x.Rate
	}
	if left > 0 {
		text += ", about " + size(left)
	}
	if rate > 0 {
		text += fmt.Sprintf(", %s/s, %s", size(uint64(rate)), seconds(float64(left)/rate))
	}
	return text
}
