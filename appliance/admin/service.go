package admin

import (
	"context"
	"log/slog"
	"time"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/config"
	"petal/appliance/export"
	"petal/appliance/keypair"
	"petal/appliance/logging"
	"petal/appliance/notify"
	"petal/appliance/telemetry"
	"petal/appliance/transfer"
	"petal/cluster"
	"petal/cluster/times"
)

// Config holds what the operations need.
type Config struct {
	Node    *cluster.Node
	Exports *export.Exporter
	Monitor *telemetry.Monitor
	Log     *slog.Logger
	Process Process
}

// Process describes the process in which a node runs. Its functions must be safe for concurrent use.
type Process struct {
	Version  string
	Started  time.Time
	Recovery time.Duration // from Started until the bricks and the state were open
	Times    times.Times
	Stopping <-chan struct{} // closed when the node begins to stop

	Config         func() *config.Config       // returns the configuration that is in effect
	ConfigProblems func() []*string            // returns why the last reload or the cluster rejected the configuration
	Certificate    func() *keypair.Certificate // returns admin.certificate as it was last read
	RecentLog      func() string
	Reload         func(context.Context) error
	Partition      func(on bool) // blocks or unblocks traffic with other nodes; nil if that is not possible
}

// Service implements all operations of the API. Each embedded type has the operations for one noun.
// It is safe for concurrent use.
type Service struct {
	audit
	control
	disks
	groups
	links
	moves
	nodes
	parity
	replications
	schedules
	scrubs
	sessions
	shares
	snapshots
	status
	targets
	tokens
	transfers

	// Notifier sends events by webhook and mail. The caller of New must run it.
	Notifier *notify.Notifier
}

var _ interface {
	api.Service
	server.Attributor
	api.ContentsService
	api.MonitorService
	api.ReplicationService
	api.SyncService
} = (*Service)(nil)

// New returns the operations of a running node.
func New(c Config) *Service {
	k := &core{node: c.Node, exports: c.Exports, server: c.Exports.Server(), monitor: c.Monitor,
		log: c.Log, auditLog: logging.Audit(c.Log), process: c.Process, conf: c.Process.Config()}
	k.notifier = notify.New(notifiedNode{status{k}}, c.Process.Times.Lease, c.Log)
	k.api = &Service{audit{k}, control{k}, disks{k}, groups{k}, links{k}, moves{k}, nodes{k},
		parity{k}, replications{k}, schedules{k}, scrubs{k}, sessions{k}, shares{k}, snapshots{k},
		status{k}, targets{k}, tokens{k}, transfers{k}, k.notifier}
	k.receiver = &transfer.Receiver{Node: c.Node, Log: c.Log, Publish: k.changed, Cut: k.cutDisks,
		WithSnapshot: k.withSnapshot, CheckUnused: k.checkDiskUnused, Scheme: k.scheme, DeleteDisk: k.api.DeleteDisk}
	return k.api
}
