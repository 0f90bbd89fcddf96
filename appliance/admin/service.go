package admin

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"petal/appliance/access"
	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/appliance/config"
	"petal/appliance/drive"
	"petal/appliance/export"
	"petal/appliance/keypair"
	"petal/appliance/logging"
	"petal/appliance/notify"
	"petal/appliance/telemetry"
	"petal/appliance/transfer"
	"petal/cluster"
	"petal/cluster/query"
	"petal/target"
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
	Recovery time.Duration   // from Started until the bricks and the state were open
	Stopping <-chan struct{} // closed when the node begins to stop

	Config func() *config.Config // returns the configuration that is in effect
	// ConfigProblems returns why the last reload failed, and why the cluster rejects a setting. Each result
	// is "" if there is no such problem.
	ConfigProblems func() (reload, cluster string)
	// Addresses returns an error for each address at which the node cannot listen, and whether cluster.listen is among them. It may be nil.
	Addresses   func() (unbound []error, cluster bool)
	Certificate func() *keypair.Certificate // returns admin.certificate as it was last read
	RecentLog   func() string
	Reload      func(context.Context) error
	Partition   func(on bool) // blocks or unblocks traffic with other nodes; nil if that is not possible
}

// Service implements all operations of the API. Each embedded type has the operations for one kind of object.
// It is safe for concurrent use.
type Service struct {
	*access.Service
	audit
	backups
	*checkups
	classes
	controlService
	diskService
	links
	locks
	moves
	nodes
	parity
	policies
	receivers
	replications
	schedules
	scrubs
	sessions
	snapshots
	status
	tokens
	transfers
	trash
	users

	// Notifier sends events by webhook and mail.
	Notifier *notify.Notifier

	restores
}

var _ interface {
	api.Service
	server.Attributor
	api.BackupService
	server.Scoper
	api.ConditionService
	api.ContentsService
	api.DoctorService
	api.HostSetupService
	api.JobService
	api.LockService
	api.ClassService
	api.SavedAccessService
	api.MonitorService
	api.PolicyService
	api.RecordService
	api.NotifyService
	api.ReplicationService
	api.RestoreService
	api.SyncService
	api.TrashService
	api.UserService
} = (*Service)(nil)

// New returns the operations of a running node.
func New(c Config) *Service {
	k := &core{node: c.Node, exports: c.Exports, server: c.Exports.Server(), monitor: c.Monitor,
		log: c.Log, auditLog: logging.Audit(c.Log), process: c.Process, conf: c.Process.Config()}
	hosts, admit := access.New(access.Config{Node: c.Node, Exports: c.Exports, Monitor: c.Monitor, Steps: access.Steps{
		IQNBase: func() string { return c.Process.Config().ISCSI.IQNBase },
		Publish: k.publish, Commit: k.commit, RecordWarning: k.recordWarning, ReportDropped: k.reportDropped,
		Scope: tokens{k}.Scope, DiskNamed: diskService{k}.diskNamed, ReplicateNow: replications{k}.ReplicateNow}})
	k.admit = admit
	k.watch = &driveWatch{core: k, drives: drive.NewMonitor(drive.ReportFile)}
	k.notifier = notify.New(notifiedNode{status{k}}, func() time.Duration { return c.Node.Times().Longest().Lease }, c.Log)
	k.api = &Service{hosts, audit{k}, backups{k}, &checkups{core: k}, classes{k}, controlService{k}, diskService{k},
		links{k}, locks{k}, moves{k}, nodes{k},
		parity{k}, policies{k}, receivers{k}, replications{k}, schedules{k}, scrubs{k}, sessions{k, c.Monitor, c.Monitor}, snapshots{k},
		status{k}, tokens{k}, transfers{k}, trash{k}, users{k}, k.notifier, restores{}}
	k.api.restores = newRestores(k)
	k.receiver = &transfer.Receiver{Node: c.Node, Log: c.Log, Publish: k.publish, Cut: k.cutDisks, RollBack: k.rollBack,
		WithSnapshot: k.withSnapshot, Layout: k.layout, Home: resolveHome, DeleteDisk: k.api.DeleteDisk, CheckUnused: k.admit.CheckMayRollBack,
		CheckRoom: k.checkRoom, NoteFilled: k.noteFilled}
	query.DriveSpeeds.Answer(c.Node.Queries(), k.watch.answerSpeeds)
	query.Jobs.Answer(c.Node.Queries(), status{k}.answerJobs)
	query.Conditions.Answer(c.Node.Queries(), status{k}.answerConditions)
	query.Checkup.Handle(c.Node.Queries(), k.api.checkups.answer)
	transfer.AnswerDirectory(c.Node)
	return k.api
}

// core holds the parts of a node, and implements the steps that the types in Service share.
type core struct {
	api      *Service // lets an operation call those of the other types
	node     *cluster.Node
	exports  *export.Exporter
	server   *target.Server
	monitor  *telemetry.Monitor
	notifier *notify.Notifier
	watch    *driveWatch
	admit    access.Admission
	receiver *transfer.Receiver
	overruns overruns
	log      *slog.Logger
	auditLog *slog.Logger
	process  Process
	conf     *config.Config // the configuration at startup; process.Config returns the current one
}

// publish completes a request that has tried to change the state; err is the result of that attempt. If the
// attempt succeeded, publish waits until all nodes serve the new state to hosts, and until no command of a host
// that has lost a right can take effect any more. It warns about nodes that do not confirm this in time.
func (a *core) publish(ctx context.Context, err error) error {
	s := a.node.State()
	a.exports.Apply(s)
	if err != nil {
		return apierr.From(err)
	}
	silent, err := a.node.Sessions.AwaitSettled(ctx, s.Index())
	if err == nil {
		err = a.exports.AwaitSettled(ctx)
	}
	if err != nil {
		return apierr.From(err)
	}
	if who := access.NodeList(s, silent); who != "" {
		api.Warn(ctx, fmt.Sprintf("the change is made, but %s did not confirm it in time, so logins there may be delayed; see `petal node list`", who))
	}
	return nil
}

// commit is like publish, and also logs a message if the change succeeded.
func (a *core) commit(ctx context.Context, err error, message string, attrs ...any) error {
	if err = a.publish(ctx, err); err == nil {
		a.log.Info(message, attrs...)
	}
	return err
}

func (a *core) hasQuorum() bool { return a.node.RaftStatus().Quorum }
