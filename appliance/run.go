package appliance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"petal/appliance/admin"
	"petal/appliance/bounded"
	"petal/appliance/config"
	"petal/appliance/export"
	"petal/appliance/logging"
	"petal/appliance/offline"
	"petal/appliance/telemetry"
	"petal/appliance/transfer"
	"petal/cluster"
	"petal/cluster/loop"
	"petal/cluster/meta"
	"petal/target"
)

// Run runs a node until ctx ends. It then lets the commands in flight complete, stops the node and returns
// nil. It returns an error if the node could not start or stop cleanly. Acknowledged writes are durable no
// matter how the process ends. Run abandons the parts of the node that hang, so the process must exit afterwards.
//
// Run also stops the node and returns an error if a write to its log of the cluster state fails. The service manager must
// then start it again.
func Run(ctx context.Context, conf *config.Config, reload Reload, logTo io.Writer) error {
	return paceRestarts(ctx, conf.Admin.Socket, restartPause, func() error { return run(ctx, conf, reload, logTo) })
}

func run(ctx context.Context, conf *config.Config, reload Reload, logTo io.Writer) error {
	a := &appliance{conf: conf, started: time.Now()}
	a.output, a.log = logging.NewOutput(conf.Log, logTo)
	defer a.output.Flush()
	defer a.release()
	caller := os.Geteuid()
	if err := offline.ActAsOwner(conf); err != nil {
		return err
	}
	if self := os.Geteuid(); self != caller {
		a.log.Info("switched to the user that owns the node", "uid", self)
	}
	if err := a.start(ctx); err != nil {
		if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
			a.log.Info("the node was stopped before it was ready")
			return nil
		}
		return err
	}
	a.log.Info("ready", "version", Version, "node", conf.Node.Name, "pid", os.Getpid(), "admin", conf.Admin.Socket,
		"after", time.Since(a.started).Round(time.Millisecond).String())
	notifySystemd(daemon.SdNotifyReady)
	ctx, cancel := context.WithCancel(ctx)
	go feedWatchdog(ctx, func() { a.service.Status(ctx) })
	var background sync.WaitGroup
	background.Go(func() { a.reloads(ctx, reload) })
	stopWhenDone := func(stop func()) { background.Go(func() { <-ctx.Done(); stop() }) }
	stopWhenDone(a.monitor.Record())
	for _, j := range append(a.service.NotifyJobs(), transfer.ReplicationJob(a.node, a.log), transfer.RetentionJob(a.node), a.service.DriveJob()) {
		stopWhenDone(a.node.Jobs().Add(j))
	}
	for _, j := range transfer.BackupJobs(a.node, a.log) {
		stopWhenDone(a.node.Jobs().Add(j))
	}
	stopWhenDone(a.node.Jobs().Add(a.service.RestoreJob()))
	stopWhenDone(a.node.Jobs().Add(a.service.HomesJob()))
	for _, j := range transfer.SettingsJobs(a.node, a.log, a.service) {
		stopWhenDone(a.node.Jobs().Add(j))
	}
	a.node.WatchClocks()
	a.onRelease(func() { cancel(); background.Wait() })
	if err := a.wait(ctx); err != nil {
		return err
	}
	var failure error
	if ctx.Err() == nil {
		failure = config.WithHint(fmt.Errorf("the node has stopped, because it cannot write to %s: %w", conf.Node.Dir, a.node.Failed()),
			"check that drive in the kernel's log (`journalctl --dmesg`); the next start continues with what the drive has kept")
		cancel()
	}
	notifySystemd(daemon.SdNotifyStopping)
	a.log.Info("stopping", "sessions", len(a.server.Sessions()))
	var err error
	if limit := a.live.Load().Node.Drain + CloseLimit + stopSlack; !bounded.Wait(limit, func() { err = a.stop() }) {
		return config.WithHint(fmt.Errorf("the node did not stop within %v", limit),
			"check the drive of "+conf.Node.Dir+"; "+nothingLost)
	}
	return cmp.Or(failure, err)
}

// nothingLost is what holds after a stop that has timed out.
const nothingLost = "no acknowledged write is lost, except the unflushed writes of write-back disks"

// wait blocks until ctx ends or the log fails, and then returns nil. If the node fails to start, wait returns the reason
// instead. The start can fail this late because a node detects some problems only when it hears from the
// other members.
func (a *appliance) wait(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-a.node.Ready():
	}
	if err := a.node.Failed(); err != nil {
		return offline.ExplainOpen(err)
	}
	a.log.Info("serving", "after", time.Since(a.started).Round(time.Millisecond).String())
	select {
	case <-ctx.Done():
	case <-a.node.LogFailed():
	}
	return nil
}

// appliance is a running node.
type appliance struct {
	conf    *config.Config // the configuration at startup; see live for the current one
	log     *slog.Logger
	output  *logging.Output
	started time.Time

	live      atomic.Pointer[config.Config] // the configuration that is in effect
	rejected  atomic.Pointer[string]        // why the cluster rejects a setting of this node; nil if it rejects none
	refused   atomic.Pointer[string]        // why the last reload was refused; nil if it succeeded
	portals   listeners                     // bound at start, and kept until the target takes over their addresses
	admin     adminListeners
	peers     *lateListener           // nil without cluster.listen
	unbound   atomic.Pointer[[]error] // why the node does not listen on some of its addresses
	announced []string                // the portals as last reported to the cluster; only reloads uses it
	loops     *loop.Group
	node      *cluster.Node
	server    *target.Server
	exports   *export.Exporter
	metrics   *telemetry.Metrics
	monitor   *telemetry.Monitor
	service   *admin.Service
	partition *partition // nil if the node has no TLS connections to other nodes

	names          offline.DiskNames
	naming         bounded.Queue   // runs the methods of names
	reloadRequests chan chan error // reload requests from the API
	draining       chan struct{}   // closed when stopping
	followed       chan struct{}   // closed when Exporter.Follow has returned
	undo           []func()        // the functions that release calls, last first
}

// onRelease registers f to be called when the node stops. The functions are called in reverse order.
func (a *appliance) onRelease(f func()) { a.undo = append(a.undo, f) }

func (a *appliance) release() {
	if !bounded.Wait(releaseLimit, func() {
		for _, undo := range slices.Backward(a.undo) {
			undo()
		}
	}) {
		a.log.Warn("the node exits without waiting for its background work; the latest history and audit records may be missing",
			"hint", "check the drive of "+a.conf.Node.Dir)
	}
}

func (a *appliance) start(ctx context.Context) error {
	a.draining = make(chan struct{})
	a.reloadRequests = make(chan chan error)
	a.followed = make(chan struct{})
	a.live.Store(a.conf)
	a.unbound.Store(new([]error))
	if err := a.bind(); err != nil {
		return err
	}
	if err := a.open(ctx); err != nil {
		return err
	}
	if remove, err := writePID(a.conf.Node.Dir); err != nil { // a full system drive must not keep the node from serving
		a.log.Warn("cannot write the file with the process ID", "err", err)
	} else {
		a.onRelease(remove)
	}
	a.metrics = telemetry.NewMetrics(func() *meta.State { return a.exports.Names() })
	iscsi := a.conf.ISCSI
	a.exports = export.New(export.Config{Node: a.node, Portals: a.conf.Portals, Log: a.log, Loops: a.loops,
		Forget: a.metrics.Forget,
		Target: target.Config{NopInterval: iscsi.NopInterval, NopTimeout: iscsi.NopTimeout, LoginTimeout: iscsi.LoginTimeout,
			Observe: a.metrics.Session}})
	a.server = a.exports.Server()
	a.onRelease(a.server.Close)
	a.monitor = &telemetry.Monitor{Node: a.node, Server: a.server, Metrics: a.metrics, Config: a.live.Load, Log: a.log}
	a.log = a.monitor.OpenRecords()
	a.monitor.ServeReports()
	a.exports.Start(a.portals)
	a.names = offline.DiskNames{Dir: a.conf.Node.Dir, Log: a.log}
	a.names.Update(a.node.State())
	a.naming = bounded.Queue{Timeout: namingTimeout, Max: 2}
	go func() {
		defer close(a.followed)
		// This goroutine also closes the portals when the lease ends, so it must not wait for the drive of the node's directory.
		a.exports.Follow(a.draining, func(s *meta.State) { a.naming.Do(func() { a.names.Update(s) }) })
	}()
	a.service = admin.New(admin.Config{Node: a.node, Exports: a.exports, Monitor: a.monitor, Log: a.log, Process: a.process()})
	a.retryAddresses()
	a.admin.serve(a.adminHandlers(), a.log)
	return nil
}

// process describes this process to package admin.
func (a *appliance) process() admin.Process {
	p := admin.Process{Version: Version, Started: a.started, Recovery: time.Since(a.started),
		Stopping: a.draining, Config: a.live.Load,
		ConfigProblems: func() (string, string) {
			return *cmp.Or(a.refused.Load(), new("")), *cmp.Or(a.rejected.Load(), new(""))
		},
		Addresses:   func() ([]error, bool) { return *a.unbound.Load(), a.peers != nil && !a.peers.listens() },
		Certificate: a.admin.certificate.Load, RecentLog: a.output.Recent.String, Reload: a.Reload}
	if a.partition != nil {
		p.Partition = a.partition.set
	}
	return p
}

// bind binds the listening addresses that are available, and opens the admin socket. See addresses.go for the others.
func (a *appliance) bind() error {
	a.portals = bindPortals(a.conf.Portals)
	a.onRelease(a.portals.close)
	if err := refuseMistake(a.conf, a.portals); err != nil {
		return err
	}
	if address := a.conf.Cluster.Listen; address != "" {
		a.peers = newLateListener(address)
		a.onRelease(func() { a.peers.Close() })
	}
	if err := os.MkdirAll(a.conf.Node.Dir, 0o700); err != nil {
		return offline.ExplainOpen(err)
	}
	a.onRelease(a.admin.close)
	return a.admin.open(a.conf.Admin)
}

// open opens and recovers the bricks and the cluster state, which may take a long time. If ctx ends first,
// open returns ctx.Err() immediately. The recovery is then still running, so the process must exit.
func (a *appliance) open(ctx context.Context) (err error) {
	if err := offline.CheckConfig(a.conf, "configuration"); err != nil {
		return err
	}
	opt := offline.NodeOptions(a.conf, a.log)
	if a.loops, err = loop.NewGroup(runtime.GOMAXPROCS(0)); err != nil {
		return err
	}
	a.onRelease(a.loops.Close)
	opt.Version, opt.Loops = Version, a.loops
	if note := offline.TimeoutNote(a.conf.Time); note != "" {
		a.log.Warn(note)
	}
	if a.conf.Cluster.Plain {
		a.log.Warn("cluster.plain: nodes communicate without TLS; anyone who can reach cluster.listen can read all data and impersonate a node",
			"listen", a.conf.Cluster.Listen)
	}
	if k := a.conf.Cluster; k.Listen != "" && !k.Plain {
		a.partition = &partition{}
		opt.Dial = a.partition.dial
	}
	if a.peers != nil {
		opt.Listener, opt.Dial = a.peers, a.peers.gate(opt.Dial)
		if a.partition != nil {
			opt.Listener = a.partition.listener(a.peers)
		}
	}
	opened := make(chan struct{})
	var node *cluster.Node
	go func() {
		defer close(opened)
		node, err = cluster.Open(opt)
	}()
	// If ctx ends first, the recovery is abandoned. The next start then recovers as it would after a crash.
	if late := awaitStart(ctx, opened, startExtension/6); late != nil {
		return late
	}
	a.node = node
	return offline.ExplainOpen(err)
}

// stop ends the sessions or moves them to other nodes. It closes the node only afterwards, so that commands
// in flight can complete.
func (a *appliance) stop() error {
	close(a.draining)
	ctx, cancel := context.WithTimeout(context.Background(), a.live.Load().Node.Drain)
	defer cancel()
	err := a.server.Drain(ctx)
	if err != nil {
		a.log.Warn("not all commands completed in time; their initiators will send them again", "err", err)
	}
	a.server.Close()
	// Closing the node gets a separate time limit, because flushing the bricks is worthwhile even if draining
	// the sessions has used up all of node.drain_timeout.
	ctx, cancel = context.WithTimeout(context.Background(), CloseLimit)
	defer cancel()
	err = a.node.Close(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		err = config.WithHint(fmt.Errorf("the bricks did not close within %v: %w", CloseLimit, err),
			nothingLost+"; the next start replays the journal")
	}
	select {
	case <-a.followed:
		a.naming.Do(func() { a.names.Flush(a.node.State()) })
		a.naming.Flush(stopSlack / 2)
	case <-ctx.Done():
	}
	a.log.Info("stopped")
	return err
}

// CloseLimit is how long the bricks may take to close, in addition to node.drain_timeout.
const CloseLimit = 60 * time.Second

// These limits take effect if the drive of the node's directory hangs. With the default node.drain_timeout, a stop takes
// less than TimeoutStopSec= of petal.service in any case.
const (
	stopSlack     = 5 * time.Second        // for the steps of a stop that have no limit of their own
	releaseLimit  = 10 * time.Second       // for the end of the jobs, and the removal of the node's sockets and files
	namingTimeout = 100 * time.Millisecond // for saving the names of the disks
)
