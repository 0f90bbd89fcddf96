package cli

import (
	"cmp"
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
	"petal/cluster/meta/change"
)

var brickAddCommand = spec{
	name: "add", usage: "add a drive, or a directory on one, to the local node", args: "[PATH]",
	description: `With --drive, the command creates a file system on an empty drive, adds it to /etc/fstab
and mounts it, as "petal setup" does. A drive that may hold data also needs --erase.

Otherwise PATH is an empty directory on a drive that you have mounted, and is created if it
does not exist. PATH may also be a drive that was removed, whether or not petal.toml still
lists it.

The drive is encrypted if the node has a key. --encrypt gives the node a key if it has
none; "petal setup --help" lists the sources.

The command adds a [[brick]] table to the node's petal.toml, and the node starts to use
the drive without a restart. Data from other drives of its class then moves
to it. Once the cluster has disks, a new drive does not change the class for new disks.

Run the command as root on the node's machine. If PATH is outside ` + config.DefaultDir + `,
the command also allows the service to write there.`,
	flags: newBrickFlags(&cli.StringFlag{Name: "class", Usage: "the drive's `CLASS`: a word such as ssd or hdd",
		DefaultText: "the cluster's class for such a drive"}),
	run: runBrickAdd,
}

// newBrickFlags returns the flags that beginNewBrick reads, and the given ones.
func newBrickFlags(more ...cli.Flag) []cli.Flag {
	return nodeFlags(append(more,
		&cli.StringFlag{Name: "drive", Usage: "the empty `DRIVE`: a path such as /dev/sdb, or a serial number"},
		eraseFlag(), encryptFlag, dryRunFlag,
		&cli.StringFlag{Name: "journal", Usage: "`SIZE` of the drive's journal", DefaultText: "1GiB"},
		&cli.StringFlag{Name: "journal-path", Usage: "keep the journal in `DIR`, an existing directory on a faster drive"},
		&cli.StringFlag{Name: "capacity", Usage: "use at most `SIZE` of the drive, including the journal", DefaultText: "the whole file system"},
		&cli.BoolFlag{Name: "force", Usage: "use the directory even if it shares a file system with another one, or if no drive is mounted there"},
	)...)
}

func runBrickAdd(c *call) error {
	if (c.arg(0) == "") == (c.String("drive") == "") {
		return c.misuse("give either PATH or --drive", "name an empty drive with --drive, or a directory on a drive that is mounted")
	}
	x, err := beginNewBrick(c, c.arg(0))
	if err != nil {
		return err
	}
	if err := checkClasses(c); err != nil {
		return err
	}
	x.Class = strings.ToLower(strings.TrimSpace(c.String("class")))
	before := x.classForNewDisks()
	if err = x.add(nil); x.machine.DryRun {
		return x.machine.showPlan(err)
	}
	if now := x.classForNewDisks(); err == nil && before != "" && now != "" {
		if note := api.ClassNote(cmp.Or(x.Class, api.DefaultClass), before, now); note != "" {
			return c.line(map[string]string{"added": x.Path, "note": note}, nil, "%s is in use; %s", x.Path, note)
		}
	}
	return c.line(map[string]string{"added": x.Path}, err, "%s is in use; data moves there in the background, as `petal status --cluster` shows", x.Path)
}

// newBrick is a brick that is being added to the local node.
type newBrick struct {
	config.Brick
	c        *call
	node     *api.Client
	machine  *localMachine
	source   setup.KeySource
	file     *configFile
	conf     *config.Config // the contents of file
	replaces string         // path of the brick that it replaces, if any
	removed  bool           // the cluster no longer has that brick, but petal.toml lists it
	table    *config.Brick  // see inheritTable
	former   formerJournal
}

// beginNewBrick reads the flags and the node's configuration, and changes nothing. --drive overrides dir.
func beginNewBrick(c *call, dir string) (x *newBrick, err error) {
	x = &newBrick{c: c, node: c.node(), machine: newLocalMachine(c)}
	if x.source, err = keySource(c); err != nil {
		return nil, err
	}
	if c.String("drive") == "" {
		if x.source != "" {
			return nil, c.misuse("--encrypt needs --drive, because it cannot encrypt a directory", "name an empty drive with --drive")
		}
		if c.IsSet("erase") {
			return nil, c.misuse("--erase needs --drive, because it cannot erase a directory", "name the same drive with --drive and with --erase")
		}
		if x.Path, err = filepath.Abs(dir); err != nil {
			return nil, err
		}
	}
	if dir := c.String("journal-path"); dir != "" {
		if x.JournalPath, err = filepath.Abs(dir); err != nil {
			return nil, err
		}
	}
	for name, size := range map[string]*int64{"journal": &x.Journal, "capacity": &x.Capacity} {
		if text := c.String(name); text != "" {
			n, err := config.ParseSize(text)
			if err != nil || n > 1<<62 {
				return nil, c.misuse(fmt.Sprintf("--%s %s: this is not a size", name, text), "write a size such as 10GiB")
			}
			*size = int64(n)
		}
	}
	if err := checkNewBrick(c.ctx(), x.node, x.Path); err != nil {
		return nil, err
	}
	if x.file, err = configOf(c.ctx(), x.node); err != nil {
		return nil, err
	}
	x.conf, err = config.Parse(x.file.name, x.file.text)
	return x, err
}

// add mounts the drive, if one is named, and puts the brick into service. If the brick that it replaces has to
// go before it is opened, add calls dropOld, and leaves the new brick in petal.toml even after an error.
func (x *newBrick) add(dropOld func() error) error {
	if drive := x.c.String("drive"); drive != "" {
		// Check before the drive is formatted. If an earlier run has removed the old brick, only the new drive identifies its journal.
		if err := x.checkJournal(); err != nil && !x.removed {
			return err
		}
		if err := x.mount(drive); err != nil {
			return err
		}
	}
	if x.Path == x.replaces {
		return config.WithHint(fmt.Errorf("that is the old drive, which holds the brick %s", x.Path), "name the new drive")
	}
	if err := x.inheritTable(); err != nil {
		return err
	}
	if err := x.checkJournal(); err != nil {
		return err
	}
	if x.machine.DryRun {
		x.machine.progress("add the brick " + x.Path + " to " + x.file.name)
		return nil
	}
	if err := x.proposeClass(); err != nil {
		return err
	}
	edited, err := x.list()
	if err != nil {
		return err
	}
	if x.oldGoesFirst() {
		if err := dropOld(); err != nil {
			return err
		}
		return x.use()
	}
	if err = x.use(); err == nil || errors.Is(err, errStillOpening) {
		return err
	}
	offline.WithdrawBrick(x.Path)
	if edited { // restore the configuration
		if err := x.file.write(x.file.text); err != nil {
			return err
		}
		x.node.Reload(context.Background()) // the error is ignored, because the node has loaded this file successfully before
	}
	return err
}

// inheritTable handles a path that petal.toml lists although the cluster has no brick there, as after a removal. The new brick gets
// the settings of that table, except where a flag is given.
func (x *newBrick) inheritTable() error {
	at := slices.IndexFunc(x.conf.Bricks, func(b config.Brick) bool { return b.Path == x.Path })
	if at < 0 || x.replaces != "" {
		return nil
	}
	if known, err := x.isKnown(); known || err != nil {
		return err
	}
	table := x.conf.Bricks[at]
	x.table = &table
	x.Journal, x.Capacity, x.Class = cmp.Or(x.Journal, table.Journal), cmp.Or(x.Capacity, table.Capacity), cmp.Or(x.Class, table.Class)
	if !x.c.IsSet("journal-path") {
		x.JournalPath = table.JournalPath
	}
	return nil
}

// isKnown reports whether the cluster has a brick of this node at the new brick's path.
func (x *newBrick) isKnown() (bool, error) {
	nodes, err := brickNodes(x.c.ctx(), x.node)
	return hasOwnBrick(nodes, x.Path), err
}

func hasOwnBrick(nodes []api.Node, path string) bool {
	return slices.ContainsFunc(nodes, func(n api.Node) bool {
		return n.Self && slices.ContainsFunc(n.Bricks, func(b api.NodeBrick) bool { return b.Path == path })
	})
}

// classForNewDisks returns the name of that class, or "" if the node does not tell it.
func (x *newBrick) classForNewDisks() string {
	space, _ := x.node.Space(x.c.ctx())
	if at := slices.IndexFunc(space.Classes, func(c api.ClassSpace) bool { return c.Default }); at >= 0 {
		return space.Classes[at].Class
	}
	return ""
}

// proposeClass chooses the class of a brick that replaces none, unless --class has named it.
func (x *newBrick) proposeClass() error {
	if x.Class != "" || x.replaces != "" {
		return nil
	}
	class, err := setup.ProposeClass(x.c.ctx(), x.node, x.Path, func(n api.Node, b api.NodeBrick) bool { return n.Self && b.Path == x.Path })
	if err == nil && class != api.DefaultClass {
		x.Class = class
		x.c.say("petal: the brick will be in class %s; `petal drive set` changes that", class)
	}
	return err
}

// mount creates and mounts a file system on a drive, and sets the brick's path.
func (x *newBrick) mount(drive string) error {
	if os.Geteuid() != 0 {
		return config.WithHint(errors.New("only root can prepare a drive"), "run the command as root")
	}
	st, err := x.node.Status(x.c.ctx())
	if err != nil {
		return err
	}
	if len(x.conf.Bricks) == 0 {
		return config.WithHint(fmt.Errorf("%s is a witness, which holds no data", st.Node), "add the drive to another node")
	}
	node := setup.RunningNode{PID: st.PID}
	if x.replaces != "" {
		node.Bricks = append(node.Bricks, x.replaces)
	}
	for _, b := range st.Bricks {
		node.Bricks = append(node.Bricks, b.Path)
	}
	node.Bricks = append(node.Bricks, st.UnusedBricks...)
	if node.User, err = offline.NodeUser(x.conf); err != nil {
		return err
	}
	chosen := setup.NewDrive{Name: setup.RealPath(drive), Erase: x.c.drives("erase"), Source: x.source}
	x.Path, err = x.machine.MountDrive(x.c.ctx(), chosen, node, x.machine.progress)
	return err
}

// list prepares the brick's directory, and adds the brick to petal.toml. It leaves the file unchanged if an
// earlier, interrupted run of the command has already added the brick.
func (x *newBrick) list() (edited bool, err error) {
	isNew := func(b config.Brick) bool { return b.Path == x.Path }
	repeatable := x.replaces != "" || x.c.String("drive") != "" || x.table != nil
	next := x.file.text
	edited = !repeatable || !slices.ContainsFunc(x.conf.Bricks, isNew)
	if x.table != nil && *x.table != x.Brick {
		edited = true
		next, err = config.DropBrick(x.file.name, next, x.Path)
	}
	if edited && err == nil {
		next, err = config.AddBrick(x.file.name, next, x.Brick)
	}
	if err != nil {
		return false, err
	}
	byHand := fmt.Sprintf("add these lines to that file, then run `systemctl reload petal`:\n\n%s\n", strings.Join(config.BrickLines(x.Brick), "\n"))
	if err := x.file.writable(); err != nil && (edited || x.table == nil) {
		return false, config.WithHint(err, "run the command as root, or "+byHand)
	}
	others := *x.conf
	others.Bricks = slices.DeleteFunc(slices.Clone(others.Bricks), isNew)
	if err := setup.Local().PrepareBrick(x.c.ctx(), &others, x.Brick, x.file.pid, x.c.Bool("force")); err != nil {
		return false, err
	}
	if err := x.request(); err != nil || !edited {
		return false, err
	}
	if err := x.file.write(next); err != nil {
		return false, config.WithHint(err, byHand)
	}
	return true, nil
}

// request marks the directory as wanted, unless an earlier run has put its brick into service.
func (x *newBrick) request() error {
	if known, err := x.isKnown(); err != nil || known && offline.HoldsBrick(x.Path) {
		return err
	}
	return offline.RequestBrick(x.conf, x.Path)
}

// use makes the node open the brick.
func (x *newBrick) use() error {
	ctx, cancel := x.c.within(openTimeout)
	defer cancel()
	err := useBrick(ctx, x.node, x.Path)
	if err == nil && x.JournalPath != "" {
		x.warnOfJournal()
	}
	return err
}

// checkNewBrick refuses a new brick while any node runs a version that supports only one brick per node. It
// also refuses the path of a removed brick that the node has not closed yet. Otherwise the node would mistake
// the removed brick for the new one, and would then close that brick.
func checkNewBrick(ctx context.Context, node *api.Client, path string) error {
	st, err := node.Status(ctx)
	if err != nil {
		return err
	}
	nodes, err := brickNodes(ctx, node)
	if err != nil {
		return err
	}
	if u := upgradeOf(nodes); u != nil && !change.SeveralBricks.In(st.Cluster.Release) {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("a brick cannot be added until all nodes are upgraded: %v", u),
			Advice: "`petal status --cluster` shows the progress of the upgrade"}
	}
	open := slices.ContainsFunc(st.Bricks, func(b api.Brick) bool { return b.Path == path && (b.State == "ok" || b.Opening) })
	if open && !hasOwnBrick(nodes, path) {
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
				"if the directory held a brick before, empty it unless you may need that data; the user that runs the node must be able to write there")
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
			"create that file (`petal node config example`), and start the node with --config")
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
