package cli

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

var nodeDrainCommand = spec{
	name: "drain", usage: "move all data off a node, so that it can be removed", args: "NAME",
	description: nodeArg + `The disks stay in use and keep their full redundancy. The command is refused
if the other nodes are too few or too small. The drain continues if this command is
interrupted, and "petal status --cluster" shows its progress. When it is complete, use
"petal node remove".`,
	flags: nodeFlags(
		&cli.BoolFlag{Name: "wait", Usage: "wait until the node holds no data"},
		&cli.BoolFlag{Name: "off", Usage: "stop the drain; the node keeps its data and may receive more"},
	),
	run: runNodeDrain,
}

func runNodeDrain(c *call) error {
	if err := checkDrainFlags(c); err != nil {
		return err
	}
	node, name := c.node(), c.arg(0)
	if err := node.DrainNode(c.ctx(), name, !c.Bool("off")); err != nil {
		return err
	}
	if !c.Bool("wait") {
		return c.drainChanged(name)
	}
	var n api.Node
	hint := fmt.Sprintf("`petal node drain %s --wait` resumes waiting for the drain, and `petal node drain %[1]s --off` stops it", name)
	err := c.await("the drain of "+name, hint, func(ctx context.Context) (string, bool, error) {
		nodes, err := node.Nodes(ctx)
		if err != nil {
			return "", false, err
		}
		i := nodeIndex(nodes, name)
		if i < 0 {
			return "", false, &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("node %q has left the cluster", name),
				Advice: "`petal status events` shows when"}
		}
		switch n = nodes[i]; {
		case n.Links == 0 && n.OlderCopies && n.State == api.NodeUp:
			return "", false, &api.Error{Kind: api.InUse, Message: "node " + n.Name + " is drained, but keeps an older copy of lost data",
				Advice: "leave it running; `petal status --cluster` shows how to use that copy, or to give it up"}
		case n.Links == 0:
			return "", true, nil
		case !n.Draining:
			return "", false, drainStopped("node " + name)
		}
		moves, _ := node.Moves(ctx) // on an error, the progress line lacks only the size and the rate
		return drainProgress(n, moves), false, nil
	})
	result := "holds no data: safe to switch off permanently"
	switch {
	case n.OlderCopies:
		result = "holds no current data; removing it gives up its older copy of lost data, which could still repair disks if it returned"
	case n.Needed:
		result = fmt.Sprintf("holds no data, but the cluster needs its vote: run `petal node remove %s` before you switch it off", n.Name)
	}
	return c.line(map[string]string{"drained": n.Name}, err, "%s %s", n.Name, result)
}

func checkDrainFlags(c *call) error {
	if c.Bool("off") && c.Bool("wait") {
		return c.misuse("--off and --wait exclude each other", "there is nothing to wait for after --off")
	}
	return nil
}

// drainChanged reports that the drain of a node or a brick was started or stopped.
func (c *call) drainChanged(name string) error {
	if c.Bool("off") {
		return c.done("kept", name, nil)
	}
	return c.line(map[string]string{"draining": name}, nil, "%s is being drained in the background; `petal status --cluster` shows the progress", name)
}

func drainStopped(name string) error {
	return &api.Error{Kind: api.InUse, Message: "the drain of " + name + " was stopped, and the node still holds data",
		Advice: "`petal status events` shows when it was stopped"}
}

func drainProgress(n api.Node, m api.Moves) string {
	text := fmt.Sprintf("%s: %s left", n.Name, phrase.Count(n.Links, "link"))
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
