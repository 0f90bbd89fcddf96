package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"syscall"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"petal/appliance"
	"petal/appliance/config"
)

var serveCommand = spec{
	name: "serve", usage: "run a node, as the service petal does",
	description: `The node runs until SIGTERM or SIGINT. It then completes the commands in flight and
stops. A second signal stops it immediately, without losing acknowledged writes. Logs go
to standard error. When run as root, the command switches to the user who owns the
node's directory.

SIGHUP ("systemctl reload petal") makes the node reload its configuration. It applies
the changes that are possible while it runs, and logs those that need a restart.

With --dir instead of --config, the node needs no configuration file and keeps
everything below DIR. Unless --portal is given, it listens on ` + config.DefaultPortal + `.

To use several nodes, see "petal setup", or "petal cluster init" and "petal node join".`,
	flags: configFlags(
		&cli.BoolFlag{Name: "accept-loss",
			Usage: "start even if acknowledged writes have been lost; needed if a journal is damaged, " +
				"or if an empty or outdated drive had the only current copy of some data"},
		&cli.StringSliceFlag{Name: "accept-loss-of",
			Usage: "like --accept-loss, but only for the drive at `PATH` (may be repeated); other missing drives stay out of service; " +
				"only this flag gives up a lost journal on another device"},
	),
	run: runServe,
}

func runServe(c *call) error {
	relaxMonitor() // re-executes the program, so it must run before the configuration is read: a pipe can be read only once
	read := func() (*config.Config, error) { return nodeConfig(c) }
	conf, err := read()
	if err != nil {
		ctx, cancel := c.untilSignal()
		defer cancel()
		return appliance.FailStart(ctx, err)
	}
	conf.AcceptLoss = c.Bool("accept-loss")
	for _, path := range c.StringSlice("accept-loss-of") {
		at := slices.IndexFunc(conf.Bricks, func(b config.Brick) bool { return filepath.Clean(b.Path) == filepath.Clean(path) })
		if at < 0 {
			return c.misuse(fmt.Sprintf("--accept-loss-of %s: the node has no such brick", path),
				"give the path of a [[brick]] in the node's configuration")
		}
		conf.AcceptLossOf = append(conf.AcceptLossOf, conf.Bricks[at].Path)
	}
	keepTwoProcessors()
	collectSooner()
	return c.runNode(conf, read)
}

// keepTwoProcessors gives the Go runtime at least two processors (GOMAXPROCS), even on a machine with one core.
// Otherwise one blocking call, such as a sync of a brick's map, would delay all other goroutines. The function
// does nothing if GOMAXPROCS is set in the environment.
func keepTwoProcessors() {
	if os.Getenv("GOMAXPROCS") == "" && runtime.GOMAXPROCS(0) < 2 {
		runtime.GOMAXPROCS(2)
	}
}

// configFlags returns the given flags, followed by the flags that nodeConfig reads.
func configFlags(more ...cli.Flag) []cli.Flag {
	return append(more,
		&cli.StringFlag{Name: "config", Usage: "the node's petal.toml `FILE`; see petal node config example", DefaultText: config.DefaultFile},
		&cli.StringFlag{Name: "dir", Usage: "use no configuration file, and keep everything in `DIR`"},
		&cli.StringFlag{Name: "name", Usage: "with --dir: `NAME` of the node in the cluster", DefaultText: "the machine's name"},
		&cli.StringFlag{Name: "listen", Usage: "with --dir: other nodes connect to `ADDRESS:PORT`"},
		&cli.StringSliceFlag{Name: "portal", Usage: "with --dir: initiators connect to `ADDRESS:PORT` (may be repeated)"})
}

func flagPortals(command string, addresses []string) (portals []config.Portal, err error) {
	for _, a := range addresses {
		if a == "" { // for example, a script's variable is not set
			continue
		}
		if err := config.CheckPortal(a); err != nil {
			return nil, config.Usage(fmt.Sprintf("%s: --portal %s: %v", command, a, err), `write ADDRESS:PORT, such as "192.0.2.10:3260"`)
		}
		for _, p := range portals {
			if config.Overlap(p.Listen, a) {
				return nil, config.Usage(fmt.Sprintf("%s: --portal %s overlaps with %s", command, a, p.Listen), "leave out one of the two")
			}
		}
		portals = append(portals, config.Portal{Listen: a, Group: config.DefaultPortalGroup})
	}
	if len(portals) > config.MaxPortals {
		return nil, config.Usage(fmt.Sprintf("%s: %d portals", command, len(portals)), fmt.Sprintf("at most %d", config.MaxPortals))
	}
	return portals, nil
}

// nodeConfig returns the configuration of the node that --config or --dir names.
func nodeConfig(c *call) (*config.Config, error) {
	file, dir, command := c.String("config"), c.String("dir"), c.Command.HelpName
	switch {
	case file != "" && dir != "":
		return nil, config.Usage(command+": --config contradicts --dir", "leave one of them out")
	case c.IsSet("portal") && dir == "":
		return nil, config.Usage(command+": --portal needs --dir", "in a configuration file, use [[portal]] tables")
	case c.IsSet("listen") && dir == "":
		return nil, config.Usage(command+": --listen needs --dir", "in a configuration file, set cluster.listen")
	case c.IsSet("name") && dir == "":
		return nil, config.Usage(command+": --name needs --dir", "in a configuration file, set node.name")
	case dir == "":
		conf, err := config.Load(cmp.Or(file, config.DefaultFile))
		if errors.Is(err, fs.ErrPermission) {
			err = config.WithHint(err, "run the command as root, and it switches to the node's user; for the service, let the group petal read the file")
		}
		return conf, err
	}
	abs, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	conf := config.Default(abs)
	portals, err := flagPortals(command, c.list("portal"))
	if err != nil {
		return nil, err
	}
	if len(portals) > 0 {
		conf.Portals = portals
	}
	if name := c.String("name"); name != "" {
		if err := config.CheckNodeName(name); err != nil {
			return nil, config.Usage(fmt.Sprintf("%s: --name %s: %v", command, name, err), `choose something like "petal-1"`)
		}
		conf.Node.Name = name
	}
	if listen := c.String("listen"); listen != "" {
		if err := config.CheckAddress(listen); err != nil {
			return nil, config.Usage(fmt.Sprintf("%s: --listen %s: %v", command, listen, err),
				`write the address that the other nodes reach, such as "192.0.2.11:3259"`)
		}
		conf.Cluster.Listen = listen
	}
	return conf, nil
}

// collectSooner lets the heap grow by only a quarter between garbage collections, instead of doubling.
// Collections are still cheap and rare, because most of the heap is Pebble's cache and tables, which have no
// pointers, and SCSI commands allocate nothing. The function does nothing if GOGC is set in the environment.
func collectSooner() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(25)
	}
}

// runNode runs a node until SIGTERM or SIGINT. SIGHUP makes the node reload its configuration, unless the signal
// means that the node's terminal was closed. In that case the node stops.
func (c *call) runNode(conf *config.Config, read func() (*config.Config, error)) error {
	ctx, cancel := c.untilSignal()
	defer cancel()
	hangups, requests := make(chan os.Signal, 1), make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)
	go func() {
		for {
			select {
			case <-ctx.Done():
				return
			case s := <-hangups:
				if terminalGone() {
					cancel()
					return
				}
				select {
				case requests <- s:
				default: // a reload is already pending, and will read the current file
				}
			}
		}
	}()
	if c.String("dir") != "" {
		read = nil
	} else if info, err := os.Stat(c.String("config")); err == nil && !info.Mode().IsRegular() {
		read = func() (*config.Config, error) { // a second read of a pipe would return an empty configuration
			return nil, config.WithHint(errors.New("the configuration did not come from a regular file, so it cannot be read again"), "restart the node")
		}
	}
	return appliance.Run(ctx, conf, appliance.Reload{Requests: requests, Read: read}, c.err)
}

// terminalGone reports whether standard error was a terminal that has hung up.
func terminalGone() bool {
	_, err := unix.IoctlGetTermios(int(os.Stderr.Fd()), unix.TCGETS)
	return errors.Is(err, unix.EIO)
}
