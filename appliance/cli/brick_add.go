package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/offline"
	"petal/appliance/setup"
	"petal/cluster/meta"
)

var brickAddCommand = spec{
	name: "add", usage: "add a brick to the local node", args: "PATH",
	description: `PATH is a directory on the new drive. It must be empty, and is created if it does not
exist. The command adds a [[brick]] table to the node's petal.toml, and the node starts
to use the brick without a restart. Data from other bricks then moves to it.

Run the command as root on the node's machine. If PATH is outside ` + config.DefaultDir + `,
the command also allows the service to write there.`,
	flags: nodeFlags(
		&cli.StringFlag{Name: "journal", Usage: "`SIZE` of the brick's journal", DefaultText: "1GiB"},
		&cli.StringFlag{Name: "capacity", Usage: "maximum `SIZE` of the brick, including its journal", DefaultText: "the whole file system"},
		&cli.BoolFlag{Name: "force", Usage: "add it even if it shares a file system with another brick, or no drive is mounted there"},
	),
	run: runBrickAdd,
}

func runBrickAdd(c *call) error {
	path, err := filepath.Abs(c.arg(0))
	if err != nil {
		return err
	}
	b := config.Brick{Path: path}
	for name, size := range map[string]*int64{"journal": &b.Journal, "capacity": &b.Capacity} {
		if text := c.String(name); text != "" {
			n, err := config.ParseSize(text)
			if err != nil || n > 1<<62 {
				return c.misuse(fmt.Sprintf("--%s %s: this is not a size", name, text), "write a size such as 10GiB")
			}
			*size = int64(n)
		}
	}
	node := c.node()
	if err := checkNewBrick(c.ctx(), node, path); err != nil {
		return err
	}
	f, err := configOf(c.ctx(), node)
	if err != nil {
		return err
	}
	next, err := config.AddBrick(f.name, f.text, b)
	if err != nil {
		return err
	}
	conf, err := config.Parse(f.name, f.text)
	if err != nil {
		return err
	}
	byHand := fmt.Sprintf("add these lines to it, then `systemctl reload petal`:\n\n%s\n", strings.Join(config.BrickLines(b), "\n"))
	if err := f.writable(); err != nil {
		return config.WithHint(err, "run the command as root, or "+byHand)
	}
	if err := setup.Local().PrepareBrick(c.ctx(), conf, b, f.pid, c.Bool("force")); err != nil {
		return err
	}
	if err := f.write(next); err != nil {
		return config.WithHint(err, byHand)
	}
	ctx, cancel := c.within(openTimeout)
	defer cancel()
	err = useBrick(ctx, node, path)
	if err != nil && !errors.Is(err, errStillOpening) { // restore the configuration
		if err := f.write(f.text); err != nil {
			return err
		}
		node.Reload(context.Background()) // the error is ignored, because the node has loaded this file successfully before
	}
	return c.line(map[string]string{"added": path}, err, "%s is in use; data moves there in the background, as `petal cluster status` shows", path)
}

// checkNewBrick refuses a new brick while any node runs a version that supports only one brick per node. It
// also refuses the path of a removed brick that is still open, because the node would mistake that brick for
// the new one and then close it.
func checkNewBrick(ctx context.Context, node *api.Client, path string) error {
	st, err := node.Status(ctx)
	if err != nil {
		return err
	}
	nodes, err := brickNodes(ctx, node)
	if err != nil {
		return err
	}
	if u := upgradeOf(nodes); u != nil && !meta.SeveralBricks.In(st.Cluster.Release) {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("a brick cannot be added until all nodes are upgraded: %v", u),
			Advice: "`petal cluster status` shows the progress of the upgrade"}
	}
	open := slices.ContainsFunc(st.Bricks, func(b api.Brick) bool { return b.Path == path && (b.State == "ok" || b.Opening) })
	known := slices.ContainsFunc(nodes, func(n api.Node) bool {
		return n.Self && slices.ContainsFunc(n.Bricks, func(b api.NodeBrick) bool { return b.Path == path })
	})
	if open && !known {
		return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("brick %s was removed, and the node has not closed it yet", path),
			Advice: "try again when `petal status` no longer lists it"}
	}
	return nil
}

// openTimeout is how long the command waits for the node to open a brick.
const openTimeout = time.Minute

var errStillOpening = errors.New("the brick is still being opened")

// useBrick makes the node reload its configuration, and waits until the brick is in use.
func useBrick(ctx context.Context, node *api.Client, path string) error {
	if err := node.Reload(ctx); err != nil {
		return err
	}
	opening := false
	err := poll(ctx, pollInterval/5, func() (bool, error) {
		st, err := node.Status(ctx)
		at := slices.IndexFunc(st.Bricks, func(b api.Brick) bool { return b.Path == path })
		switch {
		case err != nil:
			return false, err
		case at < 0:
			return false, config.WithHint(fmt.Errorf("the node does not list the brick %s", path), "see the node's log")
		case st.Bricks[at].State != "ok" && !st.Bricks[at].Opening:
			return false, config.WithHint(fmt.Errorf("brick %s could not be opened: %s", path, st.Bricks[at].Error),
				"if the directory held a brick before, empty it; the user that runs the node must be able to write there")
		}
		opening = st.Bricks[at].State != "ok"
		return !opening, nil
	})
	if err != nil && opening && ctx.Err() != nil {
		return config.WithHint(fmt.Errorf("%s: %w", path, errStillOpening), "`petal status` shows its state")
	}
	return err
}

// configFile is the petal.toml of a running node.
type configFile struct {
	name, text string
	pid        int // process ID of the node
}

// configOf reads the petal.toml of a node on this machine.
func configOf(ctx context.Context, node *api.Client) (*configFile, error) {
	if node.Remote() {
		return nil, config.WithHint(errors.New("the petal.toml of a remote node is on another machine"),
			"run the command on that machine, without --node and PETAL_NODE")
	}
	st, err := node.Status(ctx)
	if err != nil {
		return nil, err
	}
	if st.Config == "" {
		return nil, config.WithHint(fmt.Errorf("node %s has no petal.toml: it was started with --dir", st.Node),
			"write one (`petal config example`), and start the node with --config")
	}
	name, err := filepath.EvalSymlinks(st.Config)
	if err != nil {
		return nil, err
	}
	text, err := os.ReadFile(name)
	if err != nil {
		return nil, config.WithHint(err, "run the command as root, on the node's machine")
	}
	return &configFile{name, string(text), st.PID}, nil
}

// writable returns an error if the file cannot be opened for writing.
func (f *configFile) writable() error {
	w, err := os.OpenFile(f.name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	return w.Close()
}

// write replaces the file atomically and durably. It keeps the owner and the mode.
func (f *configFile) write(text string) error {
	info, err := os.Stat(f.name)
	if err != nil {
		return err
	}
	return offline.ReplaceFile(f.name, text, info)
}
