package cli

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/phrase"
)

const brickArgs = `NODE is a name or ID from "petal node list". The drive is given by its path or number
from "petal drive list".

`

var brickDrainCommand = spec{
	name: "drain", usage: "move all data off a drive, so that it can be removed", args: "NODE PATH|NUMBER",
	description: brickArgs + `The data moves to the node's other drives and to other nodes, while hosts
keep using it. The drain continues if this command is interrupted, and "petal status
--cluster" shows its progress. When it is complete, use "petal drive remove".`,
	flags: nodeFlags(
		&cli.BoolFlag{Name: "wait", Usage: "wait until the drive holds no data"},
		&cli.BoolFlag{Name: "off", Usage: "stop the drain; the drive keeps its data and may receive more"},
	),
	run: runBrickDrain,
}

func runBrickDrain(c *call) error {
	if err := checkDrainFlags(c); err != nil {
		return err
	}
	node := c.node()
	b, err := findBrick(c.ctx(), node, c.arg(0), c.arg(1))
	if err != nil {
		return err
	}
	if err := node.DrainBrick(c.ctx(), b.Node, b.Number, !c.Bool("off")); err != nil {
		return err
	}
	if !c.Bool("wait") {
		return c.drainChanged(b.String())
	}
	hint := fmt.Sprintf("`petal drive drain %s %d --off` stops it", b.Node, b.Number)
	err = c.await("the drain of "+b.String(), hint, func(ctx context.Context) (string, bool, error) {
		now, err := findBrick(ctx, node, b.Node, fmt.Sprint(b.Number))
		if err == nil && now.Links > 0 && !now.Draining {
			err = drainStopped(b.String())
		}
		return fmt.Sprintf("%v: %s left", b, phrase.Count(now.Links, "link")), now.Links == 0, err
	})
	when := fmt.Sprintf("after `petal drive remove %s %d`", b.Node, b.Number)
	return c.line(map[string]string{"drained": b.String()}, err, "%v holds no data: safe to pull %s", b, when)
}

var brickRemoveCommand = spec{
	name: "remove", usage: "remove an empty or lost drive from a node", args: "NODE PATH|NUMBER",
	description: brickArgs + `The command is refused while the drive holds data; use "petal drive drain"
first. The running node closes the drive. If you run the command on the node's machine,
it waits until the drive is closed, and removes the drive from petal.toml. A node's only
drive cannot be removed; see "petal drive replace".

The drive stays out of use until "petal drive add", even if petal.toml lists it.`,
	flags: nodeFlags(),
	run:   runBrickRemove,
}

func runBrickRemove(c *call) error {
	ctx, node := c.ctx(), c.node()
	b, err := findBrick(ctx, node, c.arg(0), c.arg(1))
	if api.IsKind(err, api.NotFound) {
		b, err = findUnopened(ctx, node, c.arg(0), c.arg(1), err)
	} else if err == nil {
		err = node.RemoveBrick(ctx, b.Node, b.Number)
	}
	if err != nil {
		return err
	}
	if err = fmt.Errorf("the file is on the machine of %s", b.Node); b.own {
		c.mentionJournal(node, b)
		err = forgetBrick(ctx, node, b.Path)
	}
	if err != nil {
		c.say("petal: remove the [[brick]] table from petal.toml on %s yourself (%v); "+
			"with petal 0.4 or older, that node would use %s again", b.Node, err, b.Path)
	}
	when := " when `petal status` on that node no longer lists it"
	if b.own && c.awaitClosed(node, b.Path) {
		when = ""
	}
	return c.line(map[string]string{"removed": b.String()}, nil, "%v is removed: safe to pull%s", b, when)
}

// closeTimeout returns how long a command waits for the node to close a removed brick. The node delays that by two
// or three seconds times the cluster's time scale, and then flushes the brick.
func closeTimeout(ctx context.Context, node *api.Client) time.Duration {
	scale := 1.0
	if st, err := node.Status(ctx); err == nil && st.Cluster.TimeScale != nil {
		scale = max(scale, st.Cluster.TimeScale.Scale, st.Cluster.TimeScale.Former)
	}
	return time.Duration((10 + 5*scale) * float64(time.Second))
}

// awaitClosed reports whether the node closes a brick within closeTimeout.
func (c *call) awaitClosed(node *api.Client, path string) bool {
	ctx, cancel := c.within(closeTimeout(c.ctx(), node))
	defer cancel()
	err := poll(ctx, pollInterval, func() (bool, error) {
		st, err := node.Status(ctx)
		return err == nil && !slices.ContainsFunc(st.Bricks, func(b api.Brick) bool { return b.Path == path }), nil
	})
	return err == nil
}

// findUnopened returns a brick that is in the local node's petal.toml but not in the cluster state. If there is no such
// brick, it returns the error notFound.
func findUnopened(ctx context.Context, node *api.Client, name, brick string, notFound error) (listedBrick, error) {
	st, err := node.Status(ctx)
	path, _ := filepath.Abs(brick) // findBrick has reported any error
	failed := slices.ContainsFunc(st.Bricks, func(b api.Brick) bool { return b.Path == path && b.State != "ok" })
	if err != nil || st.Node != name || !failed && !slices.Contains(st.UnusedBricks, path) {
		return listedBrick{}, notFound
	}
	return listedBrick{Node: name, NodeBrick: api.NodeBrick{Path: path}, own: true}, nil
}

// forgetBrick removes a brick from the petal.toml of a node on this machine, if the file lists it.
func forgetBrick(ctx context.Context, node *api.Client, path string) error {
	f, err := configOf(ctx, node)
	if err != nil {
		return err
	}
	if conf, err := config.Parse(f.name, f.text); err != nil || !slices.ContainsFunc(conf.Bricks, func(b config.Brick) bool { return b.Path == path }) {
		return err
	}
	next, err := config.DropBrick(f.name, f.text, path)
	if err != nil {
		return err
	}
	if err := f.write(next); err != nil {
		return err
	}
	return node.Reload(ctx)
}

// findBrick returns the brick with the given path or number on the node with the given name or ID.
func findBrick(ctx context.Context, node *api.Client, name, brick string) (listedBrick, error) {
	nodes, err := brickNodes(ctx, node)
	if err != nil {
		return listedBrick{}, err
	}
	at := nodeIndex(nodes, name)
	if at < 0 {
		return listedBrick{}, &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("there is no node %q", name), Advice: "see `petal node list`"}
	}
	path, err := filepath.Abs(brick) // as in `petal drive add`, the path may be relative or end with a slash
	if err != nil {
		return listedBrick{}, err
	}
	for _, b := range nodes[at].Bricks {
		if b.Path == path || strconv.Itoa(int(b.Number)) == brick {
			return listedBrick{Node: nodes[at].Name, NodeBrick: b, own: nodes[at].Self}, nil
		}
	}
	return listedBrick{}, &api.Error{Kind: api.NotFound,
		Message: fmt.Sprintf("node %s has no brick %q", nodes[at].Name, brick), Advice: "see `petal drive list`"}
}
