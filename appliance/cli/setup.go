package cli

import (
	"cmp"
	"context"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/offline"
	"petal/appliance/setup"
	"petal/placement"
)

// setupTimeout limits a whole setup, including mkfs on large drives.
const setupTimeout = 30 * time.Minute

var setupCommand = spec{
	name: "setup", usage: "set up this machine as a node: drives, petal.toml, cluster and service", secret: true,
	description: `Run this command once on each machine, as root. It asks for what it needs, shows its
plan, and finally prints the command to run on the next machine. With --yes it uses
defaults instead of asking, but you must still say where to store the data. If it is
interrupted, run it again: it skips the steps that are done.

If the machine already runs a node that has data, the data stays where it is, and setup
adds the drives that you name. If the node is empty, setup discards it and starts afresh.

Setup proposes only blank drives. It erases a drive that may hold data only if you agree
to that for this very drive, when it asks or with --erase. --yes is not enough.

--replace puts this machine in the place of a dead node. The machine gets that node's name
unless you give --name. Setup finds the drives that it has formatted before, and mounts them
with their data. The node then copies only what those drives lack. With --drive or --dir,
setup uses only the drives or the directory that you name. To replace a node of a cluster,
add --token. To restore a standalone node from its drives, leave --token out.

--encrypt encrypts new drives with LUKS2, and the node's own keys. It shows a recovery key
once. At boot, the node gets its key from SOURCE without a person:

  tpm               this machine's TPM
  tang=URL          a Tang server
  file=PATH         a file of at least 32 bytes, on another device
  command=PROGRAM   the output of a program, which may ask a key management service

On a machine that is already set up, --encrypt without other options gives the node a key
and restarts it, or changes the source of its key. It does not convert existing drives.

--undo removes the service, the mounts and petal.toml, and keeps the data. To take a
node out of a cluster permanently, first use "petal node drain" and "petal node remove".`,
	flags: []cli.Flag{
		&cli.BoolFlag{Name: "yes", Usage: "use the defaults and do not ask"},
		&cli.StringFlag{Name: "token", Usage: "join a cluster with the token in `FILE`; - reads standard input"},
		replaceFlag, replaceLossFlag,
		&cli.BoolFlag{Name: "single", Usage: "set up a standalone node; it can become a cluster later"},
		&cli.StringSliceFlag{Name: "drive", Usage: "store data on the drive with this `PATH` or serial number (may be repeated)"},
		eraseFlag(),
		&cli.StringFlag{Name: "dir", Usage: "store data in `DIR`, on an existing file system"},
		&cli.StringFlag{Name: "class", Usage: "`CLASS` of the drives, such as ssd or hdd", DefaultText: "by the kind of each drive"},
		encryptFlag, recoveryKeyFlag,
		&cli.StringFlag{Name: "portal", Usage: "`ADDRESS` that hosts connect to"},
		&cli.StringFlag{Name: "listen", Usage: "`ADDRESS` that other nodes connect to"},
		&cli.StringFlag{Name: "dashboard", Usage: "serve the dashboard and the API at `ADDRESS`, and print a link that logs in", DefaultText: "not served"},
		&cli.StringFlag{Name: "name", Usage: "`NAME` of the node in the cluster", DefaultText: "the machine's name"},
		&cli.BoolFlag{Name: "replace-config", Usage: "replace a petal.toml that was edited by hand, and keep a copy of it"},
		&cli.BoolFlag{Name: "undo", Usage: "undo the setup, but keep the data"},
		&cli.StringFlag{Name: "destroy-data", Usage: "with --undo: also destroy the data; `NAME` must be the name of this node"},
		&cli.StringFlag{Name: "unused-node", Usage: "`ACTION`, check or discard, for a node that was never used", Hidden: true},
		dryRunFlag, jsonFlag,
	},
	run: runSetup,
}

func runSetup(c *call) error {
	if err := requireRoot(c); err != nil {
		return err
	}
	ctx, cancel := c.within(setupTimeout)
	defer cancel()
	m := newLocalMachine(c)
	dialog := setup.Dialog{Defaults: c.Bool("yes"), Progress: m.progress}
	switch {
	case c.IsSet("unused-node"): // setup runs this in a second process
		conf, err := config.Load(config.DefaultFile)
		if err != nil {
			return err
		}
		return offline.CheckUnused(ctx, conf, c.String("unused-node") == "discard", c.err)
	case c.Bool("undo"):
		undone, err := m.Undo(ctx, c.String("destroy-data"), dialog.Progress)
		if err != nil || m.DryRun {
			return m.showPlan(err)
		}
		return c.result(map[string][]string{"undone": undone}, func(io.Writer) {})
	case c.terminal() != nil && !c.Bool("yes"):
		dialog.Ask = c.asker(ctx)
	}
	options, err := c.setupOptions(ctx)
	if err != nil {
		return err
	}
	r, err := m.Setup(ctx, options, dialog)
	if err != nil || m.DryRun {
		return m.showPlan(err)
	}
	return c.result(r, r.Print)
}

func (c *call) setupOptions(ctx context.Context) (o *setup.Options, err error) {
	o = &setup.Options{Name: c.String("name"), ReplaceConfig: c.Bool("replace-config"), Replace: c.String("replace"), AcceptLoss: c.Bool("accept-loss"),
		Nodes: api.WithPort(c.String("listen"), setup.PeerPort), Admin: api.WithPort(c.String("dashboard"), api.DefaultPort)}
	if c.IsSet("class") {
		class, err := placement.ParseClass(c.String("class"))
		if o.Class = class.String(); err != nil {
			return nil, c.misuse("--class: "+err.Error(), "`petal drive class list` on a node shows the classes of its cluster")
		}
	}
	if h := c.String("portal"); h != "" {
		o.Hosts = []string{api.WithPort(h, setup.ISCSIPort)}
	}
	o.Disks = c.drives("drive")
	o.Erase = c.drives("erase")
	if dir := c.String("dir"); dir != "" {
		if o.Dir, err = filepath.Abs(dir); err != nil {
			return nil, err
		}
	}
	switch {
	case c.Bool("single") && (c.IsSet("token") || o.Nodes != ""):
		return nil, c.misuse("--single contradicts --token and --listen", "leave one of them out")
	case c.Bool("single"):
		o.Role = setup.RoleSingle
	case c.IsSet("token"):
		o.Role = setup.RoleJoin
		if o.Token, err = c.setupToken(ctx); err != nil {
			return nil, err
		}
	case o.Nodes != "":
		o.Role = setup.RoleNew
	case o.Replace != "":
		o.Role = setup.RoleSingle
	}
	if o.Source, err = keySource(c); err != nil {
		return nil, err
	}
	if o.RecoveryKey, err = recoveryKey(c); err != nil {
		return nil, err
	}
	return o, o.Check()
}

func eraseFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "erase", Usage: "destroy whatever is on `DRIVE`, which --drive must name too"}
}

// drives returns the paths or serial numbers that a flag lists.
func (c *call) drives(flag string) (all []string) {
	for _, value := range c.StringSlice(flag) {
		names := []string{value} // a serial number may contain spaces
		if strings.HasPrefix(value, "/dev/") {
			names = config.Words(value)
		}
		for _, name := range names {
			all = append(all, setup.RealPath(name))
		}
	}
	return all
}

// setupToken reads the join token from the file that --token names.
func (c *call) setupToken(ctx context.Context) (string, error) {
	name := c.String("token")
	if strings.HasPrefix(name, "petal-") {
		return "", c.misuse("--token takes a file and not the token itself, because all users of this machine can see command lines",
			"run the same command with `--token -`, and paste the token when it asks")
	}
	if tty := c.terminal(); name == "-" && tty != nil {
		return c.asker(ctx)("The token", "")
	}
	return c.readSecret("token", "", false)
}

func (c *call) asker(ctx context.Context) setup.Asker {
	return func(question, fallback string) (string, error) {
		if fallback != "" {
			question += " [" + fallback + "]"
		}
		answer, err := c.answer(ctx, c.terminal(), question+": ")
		return cmp.Or(strings.TrimSpace(answer), fallback), err
	}
}
