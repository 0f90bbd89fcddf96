// Package demo runs a cluster on one machine, with each node in a separate process.
//
// A Demo acts as the nodes' service manager: it writes their configurations, starts and stops them,
// and reports the end of a process to the cluster. Node i listens on 127.0.0.i for hosts, on
// 127.0.1.i for other nodes and on 127.0.2.i for the dashboard. Find and NodeIn let another
// process control the nodes of a running demo.
package demo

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

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/phrase"
	"petal/target/initiator"
)

// The target and the disk that a demo creates. External tests depend on these names.
const (
	Target = "iqn.2026-11.petal:demo"
	Disk   = "demo"
)

// Config describes a demo.
type Config struct {
	Dir string // keeps the nodes' data; empty means a temporary directory

	// Nodes and Port apply to a new directory. A directory from an earlier demo keeps the values that it was
	// created with. If ExactNodes or ExactPort is set, requesting a different value for such a directory is
	// an error.
	Nodes, Port           int
	ExactNodes, ExactPort bool

	Plain        bool     // no TLS between the nodes
	Unsupervised bool     // do not report the end of a node's process to the cluster
	Scale        float64  // factor for the cluster's timeouts
	Settings     []string // additional settings for each petal.toml, as TABLE.KEY=VALUE

	Say func(format string, args ...any) // prints a message for the user
}

// Demo is a cluster in a directory. Its methods must not be called concurrently.
type Demo struct {
	Dir   string  // absolute path
	Nodes []*Node // set by Start

	conf    Config
	lock    *os.File
	link    string // symbolic link by which Find locates a directory that is not temporary
	closing atomic.Bool
}

// Open creates or reuses the directory of a demo, and locks it until Close.
func Open(conf Config) (d *Demo, err error) {
	d = &Demo{conf: conf}
	if conf.Dir == "" {
		d.Dir, err = os.MkdirTemp("", "petal-demo-")
	} else if d.Dir, err = filepath.Abs(conf.Dir); err == nil {
		err = os.MkdirAll(d.Dir, 0o700)
	}
	if err != nil {
		return nil, err
	}
	if d.lock, err = os.OpenFile(filepath.Join(d.Dir, "lock"), os.O_CREATE|os.O_RDWR, 0o600); err != nil {
		return nil, err
	}
	if syscall.Flock(int(d.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil {
		d.lock.Close()
		return nil, config.WithHint(fmt.Errorf("directory %s: another petal demo uses it", d.Dir), "stop that demo, or choose another --dir")
	}
	if conf.Dir != "" {
		d.link = filepath.Join(os.TempDir(), fmt.Sprintf("petal-demo-at-%d", os.Getpid()))
		os.Remove(d.link) // a killed process with the same ID may have left it
		os.Symlink(d.Dir, d.link)
	}
	return d, nil
}

// choosePort returns the port to listen on. If the directory has a cluster from an earlier run,
// its nodes know each other's addresses, so the port must be the same.
func (d *Demo) choosePort() (int, error) {
	asked := d.conf.Port
	if !isNode(d.Dir, 1) {
		return asked, nil
	}
	conf, err := config.Load(filepath.Join(d.Dir, "n1", "petal.toml"))
	if err != nil {
		return 0, err
	}
	_, text, _ := net.SplitHostPort(conf.Portals[0].Listen)
	kept, err := strconv.Atoi(text)
	switch {
	case err != nil:
		return 0, fmt.Errorf("invalid portal %q in %s", conf.Portals[0].Listen, d.Dir)
	case !d.conf.ExactPort:
		return kept, nil
	case asked != kept && isNode(d.Dir, 2):
		return 0, config.Usage(fmt.Sprintf("petal demo: --port %d: the existing cluster in %s uses port %d", asked, d.Dir, kept),
			"leave --port out, or choose another --dir")
	}
	return asked, nil
}

// supervise watches the node's process, which may have been started by this demo or by `petal demo start`.
// Whenever the process exits, supervise calls the function ended and notifies the cluster. The cluster then does
// not have to wait for the node's lease to expire.
func (d *Demo) supervise(ctx context.Context, n *Node, ended func()) {
	select {
	case <-n.exited:
	case <-ctx.Done():
		return
	}
	for incarnation := n.incarnation; ctx.Err() == nil; incarnation = n.awaitSuccessorEnd(ctx) {
		go d.report(n, incarnation)
		ended()
	}
}

// report notifies the other nodes that a node's process has ended. It is enough if one of them receives the
// report.
func (d *Demo) report(dead *Node, incarnation uint64) {
	if d.conf.Unsupervised || incarnation == 0 || d.closing.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), reportTimeout)
	defer cancel()
	for _, n := range d.Nodes {
		if n != dead {
			go n.Client().ReportEnd(ctx, fmt.Sprintf("n%d", dead.index), incarnation)
		}
	}
	<-ctx.Done()
}

// reportTimeout is much longer than a report takes. If the report fails, the cluster notices when the node's lease
// expires.
const reportTimeout = 10 * time.Second

func (d *Demo) URL() string {
	return fmt.Sprintf("iscsi://%s/%s/0", d.Nodes[0].Portal, Target)
}

// chooseSize returns the number of nodes: the number in the directory, or else the requested number.
func (d *Demo) chooseSize() (int, error) {
	asked, kept := d.conf.Nodes, 0
	for isNode(d.Dir, kept+1) {
		kept++
	}
	switch {
	case kept == 0 || kept == asked:
		return asked, nil
	case d.conf.ExactNodes:
		return 0, config.Usage(fmt.Sprintf("petal demo: --nodes %d: %s was created with %s", asked, d.Dir, phrase.Count(kept, "node")),
			"leave --nodes out, or choose another --dir")
	}
	return kept, nil
}

// isNode reports whether a directory from an earlier demo contains node i.
func isNode(dir string, i int) bool {
	_, err := os.Stat(filepath.Join(nodeDir(dir, i), "petal.toml"))
	return err == nil
}

// Start starts the nodes and waits until they serve.
func (d *Demo) Start(ctx context.Context) error {
	port, err := d.choosePort()
	if err != nil {
		return err
	}
	n, err := d.chooseSize()
	if err != nil {
		return err
	}
	for i := 1; i <= n; i++ {
		d.Nodes = append(d.Nodes, newNode(d, i, port))
	}
	if d.conf.Plain && n > 1 {
		d.conf.Say("WARNING: --plain: the nodes communicate without TLS. Anyone who can reach their addresses can read all data and impersonate a node.")
	}
	if n > 1 && !isNode(d.Dir, 1) {
		if err := d.createCluster(ctx); err != nil {
			return err
		}
	}
	for _, node := range d.Nodes {
		if node.cmd == nil {
			if err := node.start(); err != nil {
				return err
			}
		}
	}
	return d.waitServing(ctx)
}

// createCluster starts the first node and joins the others to it. If that fails, it removes all nodes.
func (d *Demo) createCluster(ctx context.Context) (err error) {
	defer func() {
		if err != nil {
			for _, n := range d.Nodes {
				n.stop()
				os.RemoveAll(n.dir)
			}
		}
	}()
	first := d.Nodes[0]
	if err := first.runOffline(ctx, "cluster", "init", "demo"); err != nil {
		return err
	}
	if err := first.start(); err != nil {
		return err
	}
	if err := first.waitServing(ctx, false); err != nil {
		return err
	}
	token, err := first.Client().CreateToken(ctx, api.NewToken{Uses: len(d.Nodes) - 1})
	if err != nil {
		return err
	}
	for _, node := range d.Nodes[1:] {
		if err := node.runOffline(ctx, "node", "join", "--token", token.Token); err != nil {
			return err
		}
	}
	return nil
}

// waitServing waits until every node is ready to serve. It returns as soon as one node fails, because the other
// nodes might then never become ready.
func (d *Demo) waitServing(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan error, len(d.Nodes))
	for _, node := range d.Nodes {
		go func() { results <- node.waitServing(ctx, true) }()
	}
	for range d.Nodes {
		if err := <-results; err != nil {
			return err
		}
	}
	return nil
}

// CreateDisk creates the disk and waits until all nodes serve it. If the disk exists from an earlier
// demo, CreateDisk leaves it unchanged and returns it.
func (d *Demo) CreateDisk(ctx context.Context, bytes uint64, scheme string) (existing *api.Disk, err error) {
	client := d.Nodes[0].Client()
	disk, err := client.Disk(ctx, Disk)
	if err == nil {
		return &disk, nil
	} else if !api.IsKind(err, api.NotFound) {
		return nil, err
	}
	client.OnWarning = func(text string) { d.conf.Say("petal: %s", text) }
	if _, err := client.CreateDisk(ctx, api.NewDisk{Name: Disk, Size: bytes, Scheme: scheme, Target: Target, LUN: new(uint16), Open: true}); err != nil {
		return nil, err
	}
	return nil, d.waitTarget(ctx)
}

// waitTarget waits until every portal accepts logins. The node that created the target serves it immediately. The
// other nodes learn about it slightly later, and until then they refuse logins with an error that initiators do
// not retry.
func (d *Demo) waitTarget(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	poll := time.Tick(20 * time.Millisecond)
	for _, n := range d.Nodes {
		for {
			s, err := initiator.Dial(ctx, initiator.URL{Host: n.Portal, Target: Target}, initiator.Options{})
			if err == nil {
				s.Logout(ctx)
				break
			}
			select {
			case <-poll:
			case <-ctx.Done():
				return config.WithHint(fmt.Errorf("node %d does not serve %s: %w", n.index, Target, err), "see "+n.log())
			}
		}
	}
	return nil
}

func (d *Demo) Portals() (portals []string) {
	for _, n := range d.Nodes {
		portals = append(portals, n.Portal)
	}
	return portals
}

// Exec runs cmd with the demo's variables in its environment, and returns its exit status as a shell
// would. When ctx ends, cmd receives SIGTERM. cmd stays in the demo's process group, so that it can use
// the terminal.
func (d *Demo) Exec(ctx context.Context, cmd *exec.Cmd) (status int, err error) {
	for _, n := range d.Nodes {
		go d.supervise(ctx, n, func() {})
	}
	cmd.Env = append(os.Environ(), "PETAL_URL="+d.URL(), "PETAL_PORTALS="+strings.Join(d.Portals(), " "),
		"PETAL_DIR="+d.Dir, "PETAL_ADMIN="+d.Nodes[0].Socket(), "PETAL_NODE=")
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	stop := context.AfterFunc(ctx, func() { cmd.Process.Signal(syscall.SIGTERM) })
	defer stop()
	err = cmd.Wait()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		if ws, ok := exit.Sys().(syscall.WaitStatus); ok && ws.Signaled() {
			return 128 + int(ws.Signal()), nil
		}
		return exit.ExitCode(), nil
	}
	return 0, err
}

// Wait supervises the nodes until ctx is done, and calls the function ended whenever the process of a node
// exits. If the demo has only one node, Wait instead returns an error when that node exits.
func (d *Demo) Wait(ctx context.Context, ended func(node int)) error {
	if len(d.Nodes) > 1 {
		for _, n := range d.Nodes {
			go d.supervise(ctx, n, func() { ended(n.index) })
		}
		<-ctx.Done()
		return nil
	}
	n := d.Nodes[0]
	select {
	case <-ctx.Done():
		return nil
	case <-n.exited:
		d.conf.Say("node %d has ended: %v", n.index, n.cmd.ProcessState)
	}
	return config.WithHint(errors.New("no node is left"), "see "+n.log())
}

// Close stops all nodes concurrently, and removes a temporary directory.
func (d *Demo) Close() {
	d.closing.Store(true)
	var all sync.WaitGroup
	for _, n := range d.Nodes {
		all.Go(n.stop)
	}
	all.Wait()
	if d.conf.Dir == "" {
		if len(d.Nodes) > 0 {
			d.conf.Say("All nodes have stopped. Removing %s, which may take a while.", d.Dir)
		}
		os.RemoveAll(d.Dir)
	}
	os.Remove(d.link)
	d.lock.Close()
}
