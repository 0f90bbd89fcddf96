package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/target/initiator"
)

// The names of the things that the demo creates. External tests depend on them.
const (
	demoTarget = "iqn.2026-11.petal:demo"
	demoDisk   = "demo"
	// demoMaxNodes is the greatest number of servers on one ring.
	demoMaxNodes = 64
)

func (s streams) demo() *cli.Command {
	demo := s.command(spec{
		name: "demo", usage: "start a cluster of nodes with a disk to play with",
		description: `Starts each node as a process of its own, node I listening on 127.0.0.I:PORT,
and exports a disk as LUN 0 of ` + demoTarget + `, mirrored if there are several
nodes. It prints a line "ready iscsi://127.0.0.1:PORT/` + demoTarget + `/0" and
serves until it is interrupted, or runs CMD and exits with its status.

Meanwhile, from another terminal, "petal demo kill 3" kills node 3 and "petal
demo start 3" starts it again. "pause" stops a process, and "resume" continues it.
"cut" breaks a node's network to the other nodes, and "heal" restores it.
Nodes talk to each other at 127.0.1.I:PORT, over TLS unless --plain, and serve
the dashboard at https://127.0.2.I:PORT/.

CMD finds in its environment: PETAL_URL (as in the ready line), PETAL_PORTALS
(ADDRESS:PORT of each node, separated by spaces), PETAL_DIR, and PETAL_ADMIN (the
first node's admin socket, so that "petal status" works). DIR/nI holds node I:
petal.toml, pid, log, and its data. A DIR that is kept starts again with its data;
without --dir everything is removed at the end. SIGHUP has a node read its
petal.toml again, which the next demo writes anew.`,
		flags: []cli.Flag{
			&cli.IntFlag{Name: "nodes", Usage: "start `N` nodes, 1 to 64", DefaultText: "those that DIR has, else 4", Value: 4},
			&cli.StringFlag{Name: "dir", Usage: "keep everything in `DIR`", DefaultText: "a temporary directory"},
			&cli.IntFlag{Name: "port", Usage: "listen on `PORT`", DefaultText: "that of DIR, else 3260", Value: 3260},
			&cli.StringFlag{Name: "size", Usage: "make the disk with `SIZE`; one that DIR has keeps its own", Value: "10GiB"},
			&cli.StringFlag{Name: "scheme", Usage: "make the disk with " + schemeUsage, DefaultText: "mirror where there are two nodes"},
			&cli.StringFlag{Name: "exec", Usage: "run `CMD` with sh, and stop the nodes when it ends"},
			&cli.BoolFlag{Name: "plain", Usage: "connect the nodes without TLS, to measure what TLS costs; do not use it on a network with others"},
			&cli.StringSliceFlag{Name: "set", Usage: "write `TABLE.KEY=VALUE` into each node's petal.toml, such as time.replace=\"10s\""},
			&cli.BoolFlag{Name: "unsupervised", Usage: "do not tell the cluster when a node's process ends, so that it looks as if the machine had died"},
			&cli.Float64Flag{Name: "scale", Usage: "multiply the cluster's timeouts by `FACTOR`, for slow machines", Value: 1},
		},
		run: runDemo,
	})
	demo.Subcommands = s.demoPlay()
	return demo
}

func runDemo(c *call) (err error) {
	bytes, err := demoArgs(c)
	if err != nil {
		return err
	}
	ctx, cancel := c.untilSignal()
	defer cancel()
	d, err := newDemo(c)
	if err != nil {
		return err
	}
	defer d.close()
	n, err := d.count(c.Int("nodes"))
	if err != nil {
		return err
	}
	if err := d.start(ctx, n); err != nil {
		return err
	}
	if err := d.makeDisk(ctx, bytes); err != nil {
		return err
	}
	fmt.Fprintln(c.out, "ready "+d.url())
	if c.IsSet("exec") {
		d.watch(ctx)
		return d.runCommand(ctx, c.String("exec"))
	}
	d.sayWhatNext()
	return d.waitForEnd(ctx)
}

// demoArgs checks the flags before the demo changes anything.
func demoArgs(c *call) (bytes uint64, err error) {
	if n := c.Int("nodes"); n < 1 || n > demoMaxNodes {
		return 0, usageError{fmt.Sprintf("petal demo: --nodes %d", n), fmt.Sprintf("from 1 to %d", demoMaxNodes)}
	}
	if port := c.Int("port"); port < 1 || port > 65535 {
		return 0, usageError{fmt.Sprintf("petal demo: --port %d", port), "a port is a number from 1 to 65535"}
	}
	if err := checkScheme(c); err != nil {
		return 0, err
	}
	bytes, err = diskSizeOf("petal demo", "--size", c.String("size"))
	return c.wholeBlocks(c.String("size"), bytes, 512), err
}

// demo is one run of the command, with its directory and its nodes.
type demo struct {
	c         *call
	dir       string // absolute
	temporary bool
	lock      *os.File
	link      string // to dir, in the directory for temporary files; empty if dir is itself there
	port      int
	nodes     []*demoNode
	closing   atomic.Bool
}

func newDemo(c *call) (*demo, error) {
	d := &demo{c: c}
	var err error
	if dir := c.String("dir"); dir != "" {
		if d.dir, err = filepath.Abs(dir); err == nil {
			err = os.MkdirAll(d.dir, 0o700)
		}
	} else {
		d.temporary = true
		d.dir, err = os.MkdirTemp("", "petal-demo-")
	}
	if err != nil {
		return nil, err
	}
	d.lock, err = os.OpenFile(filepath.Join(d.dir, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err == nil && syscall.Flock(int(d.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil {
		d.lock.Close()
		return nil, hinted{fmt.Errorf("directory %s: another petal demo uses it", d.dir), "stop that one, or choose another --dir"}
	}
	if err == nil && !d.temporary { // so that `petal demo kill` finds the directory; see playDir
		d.link = filepath.Join(os.TempDir(), fmt.Sprintf("petal-demo-at-%d", os.Getpid()))
		os.Remove(d.link) // left by a killed process that had the same number
		os.Symlink(d.dir, d.link)
	}
	if err == nil {
		d.port, err = d.choosePort()
	}
	return d, err
}

// choosePort returns the port to listen on. If the directory has a cluster from an earlier run,
// its nodes know each other's addresses, so the port must be the same.
func (d *demo) choosePort() (int, error) {
	asked := d.c.Int("port")
	if !isNode(d.dir, 1) {
		return asked, nil
	}
	conf, err := config.Load(filepath.Join(d.dir, "n1", "petal.toml"))
	if err != nil {
		return 0, err
	}
	_, text, _ := net.SplitHostPort(conf.Portals[0].Listen)
	kept, err := strconv.Atoi(text)
	switch {
	case err != nil:
		return 0, fmt.Errorf("portal %q in %s", conf.Portals[0].Listen, d.dir)
	case !d.c.IsSet("port"):
		return kept, nil
	case asked != kept && isNode(d.dir, 2):
		return 0, usageError{fmt.Sprintf("petal demo: --port %d: the nodes in %s know each other at port %d", asked, d.dir, kept), "leave --port out, or choose another --dir"}
	}
	return asked, nil
}

// supervise does what a service manager does. It watches the node's process, whether this demo or
// `petal demo start` has started it. Each time that a process has ended, it calls ended and tells
// the cluster, so that the cluster need not wait for the node's lease.
func (d *demo) supervise(ctx context.Context, n *demoNode, ended func()) {
	select {
	case <-n.exited:
	case <-ctx.Done():
		return
	}
	for incarnation := n.incarnation; ctx.Err() == nil; incarnation = n.outlive(ctx) {
		go d.report(n, incarnation)
		ended()
	}
}

// report tells the other nodes that a node's process has ended. It is enough if one of them
// receives that.
func (d *demo) report(dead *demoNode, incarnation uint64) {
	if d.c.Bool("unsupervised") || incarnation == 0 || d.closing.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), reportLimit)
	defer cancel()
	for _, n := range d.nodes {
		if n != dead {
			go api.NewClient(n.socket()).ReportEnd(ctx, fmt.Sprintf("n%d", dead.index), incarnation)
		}
	}
	<-ctx.Done()
}

// reportLimit is much longer than a report takes. If it fails, the cluster notices when the
// node's lease ends.
const reportLimit = 10 * time.Second

func (d *demo) url() string {
	return fmt.Sprintf("iscsi://%s/%s/0", d.nodes[0].portal, demoTarget)
}

// count returns the number of nodes: as many as the directory already has, or otherwise as many
// as were requested.
func (d *demo) count(asked int) (int, error) {
	kept := 0
	for isNode(d.dir, kept+1) {
		kept++
	}
	switch {
	case kept == 0 || kept == asked:
		return asked, nil
	case d.c.IsSet("nodes"):
		return 0, usageError{fmt.Sprintf("petal demo: --nodes %d: %s was made with %s", asked, d.dir, count(kept, "node")), "leave --nodes out, or choose another --dir"}
	}
	return kept, nil
}

// isNode reports whether a directory from an earlier demo contains node i.
func isNode(dir string, i int) bool {
	_, err := os.Stat(filepath.Join(dir, "n"+strconv.Itoa(i), "petal.toml"))
	return err == nil
}

// start starts n nodes and waits until they serve. In a new cluster the first node creates the
// tokens with which the others join.
func (d *demo) start(ctx context.Context, n int) error {
	fresh := !isNode(d.dir, 1)
	for i := 1; i <= n; i++ {
		node := newDemoNode(d.dir, i, d.port, n)
		node.scale, node.plain, node.keys = d.c.Float64("scale"), d.c.Bool("plain"), d.c.StringSlice("set")
		d.nodes = append(d.nodes, node)
	}
	if d.c.Bool("plain") && n > 1 {
		d.c.say("WARNING: --plain: the nodes talk to each other without TLS. Whoever reaches their addresses reads all data and may claim to be a node.")
	}
	if fresh && n > 1 {
		if err := d.found(ctx); err != nil {
			return err
		}
	}
	for _, node := range d.nodes {
		if node.cmd == nil {
			if err := node.start(); err != nil {
				return err
			}
		}
	}
	return d.waitServing(ctx)
}

// found creates a new cluster: it starts the first node and makes the others members. If that
// fails, it removes everything.
func (d *demo) found(ctx context.Context) (err error) {
	defer func() {
		if err != nil {
			for _, n := range d.nodes {
				n.stop()
				os.RemoveAll(n.dir)
			}
		}
	}()
	first := d.nodes[0]
	if err := first.run1(ctx, "cluster", "init", "demo"); err != nil {
		return err
	}
	if err := first.start(); err != nil {
		return err
	}
	if err := first.waitReady(ctx); err != nil {
		return err
	}
	client := api.NewClient(first.socket())
	if err := first.waitLease(ctx, client, false); err != nil {
		return err
	}
	token, err := client.CreateToken(ctx, api.NewToken{Uses: len(d.nodes) - 1})
	if err != nil {
		return err
	}
	for _, node := range d.nodes[1:] {
		if err := node.run1(ctx, "node", "join", "--token", token.Token); err != nil {
			return err
		}
	}
	return nil
}

// waitServing waits until every node may serve, or until one has failed. After a failure the
// others might never serve.
func (d *demo) waitServing(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan error, len(d.nodes))
	for _, node := range d.nodes {
		go func() {
			err := node.waitReady(ctx)
			if err == nil {
				err = node.waitLease(ctx, api.NewClient(node.socket()), true)
			}
			results <- err
		}()
	}
	for range d.nodes {
		if err := <-results; err != nil {
			return err
		}
	}
	return nil
}

// makeDisk creates the disk, unless the directory has it from an earlier run.
func (d *demo) makeDisk(ctx context.Context, bytes uint64) error {
	client := api.NewClient(d.nodes[0].socket())
	disk, err := client.Disk(ctx, demoDisk)
	var refused *api.Error
	if errors.As(err, &refused) && refused.Kind == api.NotFound {
		lun := uint16(0)
		client.OnWarning = func(text string) { d.c.say("petal: %s", text) }
		if _, err = client.CreateDisk(ctx, api.NewDisk{Name: demoDisk, Size: bytes, Scheme: d.c.String("scheme"), Target: demoTarget, LUN: &lun}); err != nil {
			return err
		}
		return d.waitTarget(ctx)
	}
	if asked := d.c.String("scheme"); err == nil && asked != "" && !hasScheme(disk, asked) {
		d.c.say("the disk in %s is kept, and with it its scheme %s; change it with: petal disk set %s --scheme %s", d.dir, disk.Scheme, demoDisk, asked)
	}
	if err == nil && d.c.IsSet("size") && disk.Size != bytes {
		d.c.say("the disk in %s is kept, and with it its size of %s; change it with: petal disk resize %s %s", d.dir, size(disk.Size), demoDisk, d.c.String("size"))
	}
	return err
}

// waitTarget waits until every portal accepts logins. The node that has created the target serves
// it at once. The others learn of it slightly later, and until then refuse logins with a final
// error.
func (d *demo) waitTarget(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, demoStartLimit)
	defer cancel()
	poll := time.NewTicker(20 * time.Millisecond)
	defer poll.Stop()
	for _, n := range d.nodes {
		for {
			s, err := initiator.Dial(ctx, initiator.URL{Host: n.portal, Target: demoTarget}, initiator.Options{})
			if err == nil {
				s.Logout(ctx)
				break
			}
			select {
			case <-poll.C:
			case <-ctx.Done():
				return hinted{fmt.Errorf("node %d does not serve %s: %w", n.index, demoTarget, err), "see " + n.log()}
			}
		}
	}
	return nil
}

func (d *demo) environment() []string {
	portals := make([]string, len(d.nodes))
	for i, n := range d.nodes {
		portals[i] = n.portal
	}
	return []string{"PETAL_URL=" + d.url(), "PETAL_PORTALS=" + strings.Join(portals, " "), "PETAL_DIR=" + d.dir, "PETAL_ADMIN=" + d.nodes[0].socket(), "PETAL_NODE="}
}

// watch supervises the nodes while CMD runs.
func (d *demo) watch(ctx context.Context) {
	for _, n := range d.nodes {
		go d.supervise(ctx, n, func() {})
	}
}

// runCommand runs the --exec command, passes it the signal that ends the demo, and returns its
// status. The command stays in the demo's process group, so that it can use the terminal.
func (d *demo) runCommand(ctx context.Context, command string) error {
	cmd := exec.Command("/bin/sh", "-c", command)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = d.c.in, d.c.out, d.c.err
	cmd.Env = append(os.Environ(), d.environment()...)
	if err := cmd.Start(); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { cmd.Process.Signal(syscall.SIGTERM) })
	defer stop()
	err := cmd.Wait()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		if ws, ok := exit.Sys().(syscall.WaitStatus); ok && ws.Signaled() {
			return statusError(128 + int(ws.Signal()))
		}
		return statusError(exit.ExitCode())
	}
	return err
}

func (d *demo) sayWhatNext() {
	keep := ""
	if d.temporary {
		keep = " All data is then gone; keep it with --dir DIR."
	}
	d.c.say(`
The disk is thin and durable. In another terminal:
  export PETAL_ADMIN=%s
  %[6]s status; %[6]s disk list; %[6]s session list
  qemu-img info %[2]s
  %[6]s bench --time 10s %[2]s      (overwrites the disk)
  iscsiadm -m discovery -t st -p %[3]s && iscsiadm -m node -T %[4]s -l   (as root)%[7]s
The dashboard is at https://%[8]s/ (the browser warns: the cluster signs its own certificates).
This prints a token to log in with:
  %[6]s access create me --role admin
Stop with Ctrl-C.%[5]s`, d.nodes[0].socket(), d.url(), d.nodes[0].portal, demoTarget, keep, d.self(), d.sayCluster(), d.nodes[0].admin)
}

// sayCluster describes what a user can try with several nodes.
func (d *demo) sayCluster() string {
	if len(d.nodes) == 1 {
		return ""
	}
	portals := make([]string, 0, len(d.nodes)-1)
	for _, n := range d.nodes[1:] {
		portals = append(portals, n.portal)
	}
	return fmt.Sprintf(`
  %[1]s cluster status; %[1]s node list; %[1]s events
  %[1]s bench --verify --time 60s --sessions 2 --portals %[2]s %[3]s   (overwrites it, too)
  %[1]s demo kill %[4]d; %[1]s demo start %[4]d    (also pause, resume, cut, heal)`, d.self(), strings.Join(portals, ","), d.url(), min(3, len(d.nodes)))
}

// self returns the command that runs this program.
func (d *demo) self() string {
	if exe, err := os.Executable(); err == nil {
		return exe
	}
	return "petal"
}

// waitForEnd serves until a signal arrives. A demo with a single node also ends if that node
// dies. With several nodes, all may die and be started again.
func (d *demo) waitForEnd(ctx context.Context) error {
	if len(d.nodes) > 1 {
		for _, n := range d.nodes {
			go d.supervise(ctx, n, func() {
				d.c.say("node %d has ended; start it again with: %s demo start %d --dir %s", n.index, d.self(), n.index, d.dir)
			})
		}
		<-ctx.Done()
		return nil
	}
	n := d.nodes[0]
	select {
	case <-ctx.Done():
		return nil
	case <-n.exited:
		d.c.say("node %d has ended: %v", n.index, n.cmd.ProcessState)
	}
	return hinted{errors.New("no node is left"), "see " + n.log()}
}

// close stops all nodes at the same time, and removes temporary files.
func (d *demo) close() {
	d.closing.Store(true)
	var all sync.WaitGroup
	for _, n := range d.nodes {
		all.Go(n.stop)
	}
	all.Wait()
	if d.temporary {
		if len(d.nodes) > 0 {
			d.c.say("All nodes have stopped. Removing %s, which may take a while.", d.dir)
		}
		os.RemoveAll(d.dir)
	}
	os.Remove(d.link)
	d.lock.Close()
}
