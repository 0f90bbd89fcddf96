package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/offline"
	"petal/cluster/meta"
)

func (s streams) brickAdd() *cli.Command {
	return s.command(spec{
		name: "add", usage: "give this machine's node one more disk", args: "PATH",
		description: `PATH is a directory on the new disk. It must be empty; if it is missing, it is created.
The command writes a [[brick]] into the node's petal.toml, and the node uses it at once,
without a restart. Data of the other disks moves there. Run the command as root, on the
node's machine. If PATH is outside ` + config.DefaultDir + `, the command lets the service write there.`,
		flags: nodeFlags(
			&cli.StringFlag{Name: "journal", Usage: "`SIZE` of its journal", DefaultText: "1GiB"},
			&cli.StringFlag{Name: "capacity", Usage: "`SIZE` that it may take at most, the journal included", DefaultText: "all that there is"},
			&cli.BoolFlag{Name: "force", Usage: "even if it shares a file system with another brick, or no disk is mounted there"},
		),
		run: runBrickAdd,
	})
}

func runBrickAdd(c *call) error {
	path, err := filepath.Abs(c.Args().First())
	if err != nil {
		return err
	}
	b := config.Brick{Path: path}
	for name, size := range map[string]*int64{"journal": &b.Journal, "capacity": &b.Capacity} {
		if text := c.String(name); text != "" {
			n, err := config.ParseSize(text)
			if err != nil || n > 1<<62 {
				return usageError{fmt.Sprintf("petal brick add: --%s %s: this is not a size", name, text), "write a size such as 10GiB"}
			}
			*size = int64(n)
		}
	}
	node := c.node()
	if err := mayAdd(c.Context.Context, node, path); err != nil {
		return err
	}
	f, err := configOf(c.Context.Context, node)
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
		return hinted{err, "run the command as root, or " + byHand}
	}
	if err := prepareBrick(c.Context.Context, &machine{run: runProgram}, conf, b, f.pid, c.Bool("force")); err != nil {
		return err
	}
	if err := f.write(next); err != nil {
		return hinted{err, byHand}
	}
	ctx, cancel := c.within(openLimit)
	defer cancel()
	if err := useBrick(ctx, node, path); err != nil {
		return undone(f, node, err)
	}
	return c.result(map[string]string{"added": path}, func(w io.Writer) {
		fmt.Fprintf(w, "%s is in use; data moves there in the background, as `petal cluster status` shows\n", path)
	})
}

// prepareBrick makes a directory fit for a brick of the node with that process id. If that is the service, its
// sandbox has to let it write there, too.
func prepareBrick(ctx context.Context, m *machine, conf *config.Config, b config.Brick, pid int, force bool) error {
	s := m.sandbox(ctx)
	if s["MainPID"] != strconv.Itoa(pid) {
		return offline.PrepareBrick(conf, b, force)
	}
	if err := checkServiceDir(b.Path); err != nil && s.obstacle(b.Path, true) != "" {
		return err
	}
	if err := offline.PrepareBrick(conf, b, force); err != nil {
		return err
	}
	if s.obstacle(b.Path, true) != "" {
		// The sandbox opens only a directory that exists. The node's user may create this one, or it would exist by now.
		if _, err := os.Stat(b.Path); err != nil {
			if _, err := m.run(ctx, "", "runuser", "-u", "petal", "--", "mkdir", "-p", "-m", "700", b.Path); err != nil {
				return hinted{err, "run the command as root"}
			}
		}
		if err := m.letWrite(ctx, append(slices.Clone(conf.Bricks), b)); err != nil {
			return err
		}
	}
	return m.bindIntoService(ctx, resolved(b.Path), pid)
}

// mayAdd refuses to add a brick if a node runs a release that supports only one. It also refuses
// a path where the node still has a removed brick open: the node would take that for the new
// brick, and close it.
func mayAdd(ctx context.Context, node *api.Client, path string) error {
	st, err := node.Status(ctx)
	if err != nil {
		return err
	}
	nodes, err := brickNodes(ctx, node)
	if err != nil {
		return err
	}
	if u := upgradeOf(nodes); u != nil && !meta.SeveralBricks.In(st.Cluster.Release) {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("a node gets one more brick when all nodes know of such: %v", u), Advice: "`petal cluster status` shows how far the upgrade is"}
	}
	open := slices.ContainsFunc(st.Bricks, func(b api.Brick) bool { return b.Path == path && (b.State == "ok" || b.Opening) })
	known := slices.ContainsFunc(nodes, func(n api.Node) bool {
		return n.Self && slices.ContainsFunc(n.Bricks, func(b api.NodeBrick) bool { return b.Path == path })
	})
	if open && !known {
		return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("brick %s was removed, and the node has not closed it yet", path), Advice: "try again when `petal status` does not name it any more"}
	}
	return nil
}

// openLimit is how long the command waits for the node to open a brick. A new brick takes a
// moment.
const openLimit = time.Minute

// useBrick makes the node read its configuration, and waits until the brick is in use.
func useBrick(ctx context.Context, node *api.Client, path string) error {
	if err := node.Reload(ctx); err != nil {
		return err
	}
	poll := time.NewTicker(drainPoll / 5)
	defer poll.Stop()
	for {
		st, err := node.Status(ctx)
		if err != nil {
			return err
		}
		at := slices.IndexFunc(st.Bricks, func(b api.Brick) bool { return b.Path == path })
		switch {
		case at < 0:
			return hinted{fmt.Errorf("the node does not know of %s", path), "its log may say why"}
		case st.Bricks[at].State == "ok":
			return nil
		case !st.Bricks[at].Opening:
			return hinted{fmt.Errorf("brick %s could not be opened: %s", path, st.Bricks[at].Error),
				"a directory that held a brick has to be emptied first; and the user that runs the node needs to write there"}
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
			return hinted{fmt.Errorf("brick %s is still being opened", path), "`petal status` shows how it is"}
		}
	}
}

// undone restores the configuration file after an error, unless the node is still opening the
// brick.
func undone(f *configFile, node *api.Client, err error) error {
	if strings.Contains(err.Error(), "still being opened") {
		return err
	}
	if back := f.write(f.text); back != nil {
		return back
	}
	node.Reload(context.Background()) // this succeeded before with the same file
	return err
}

// configFile is the petal.toml of a running node.
type configFile struct {
	name, text string
	pid        int // of the node
}

// configOf reads the petal.toml of a node on this machine.
func configOf(ctx context.Context, node *api.Client) (*configFile, error) {
	if node.Remote() {
		return nil, hinted{errors.New("petal.toml of a node that is asked over the network is on another machine"), "run the command there, without --node and PETAL_NODE"}
	}
	st, err := node.Status(ctx)
	if err != nil {
		return nil, err
	}
	if st.Config == "" {
		return nil, hinted{fmt.Errorf("node %s has no petal.toml: it was started with --dir", st.Node), "write one (`petal config example`), and start the node with --config"}
	}
	name, err := filepath.EvalSymlinks(st.Config)
	if err != nil {
		return nil, err
	}
	text, err := os.ReadFile(name)
	if err != nil {
		return nil, hinted{err, "run the command as root, on the node's machine"}
	}
	return &configFile{name, string(text), st.PID}, nil
}

// writable returns why the file can't be replaced.
func (f *configFile) writable() error {
	w, err := os.OpenFile(f.name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	return w.Close()
}

// write replaces the file durably and as a whole. It keeps owner and mode.
func (f *configFile) write(text string) error {
	info, err := os.Stat(f.name)
	if err != nil {
		return err
	}
	return offline.ReplaceFile(f.name, text, info)
}
