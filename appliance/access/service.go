// Package access decides which hosts get which disks. It implements the operations of the API on hosts, groups and targets (Service), and
// the steps that operations on disks take to export a disk or to take it from its hosts (Admission). Both are safe for concurrent use.
//
//	give.go           the one way in which a new or restored disk is exported; closed unless the request names somebody
//	inuse.go          whether a host may still have a disk mounted
//	hosts.go          hosts; hostaccounts.go gives them CHAP wherever they get a disk
//	targets.go        targets and LUNs; restrictions.go has their masks, subnets and accounts
//	guards.go         the rules that a clone inherits; storedrules.go applies those of an unmapped disk, and streams.go those of a stream
//	savedaccess.go    recreates the rules of a cluster that is lost
package access

import (
	"context"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/export"
	"petal/appliance/telemetry"
	"petal/cluster"
	"petal/cluster/meta/change"
	"petal/cluster/query"
	"petal/target"
)

// Config holds the parts of a node, and the steps that all its operations share.
type Config struct {
	Node    *cluster.Node
	Exports *export.Exporter
	Monitor *telemetry.Monitor
	Steps
}

// Steps are what package admin provides.
type Steps struct {
	IQNBase func() string
	// Publish completes a request that has tried to change the state, with the error of that attempt. Commit also logs a success.
	Publish func(context.Context, error) error
	Commit  func(ctx context.Context, err error, message string, attrs ...any) error
	// RecordWarning adds an event. ReportDropped also warns the caller, unless there are no losses.
	RecordWarning func(ctx context.Context, code change.EventCode, about change.About, text string)
	ReportDropped func(ctx context.Context, code change.EventCode, about change.About, subject string, losses ...string)

	Scope        func(api.Caller) server.Scope
	DiskNamed    func(context.Context, string) (api.Disk, error)
	ReplicateNow func(context.Context, string) (api.Snapshot, error)
}

// Service implements the operations of the API on groups, hosts and targets.
type Service struct {
	groups
	hosts
	shares
	targets
}

// core is what the types of this package share.
type core struct {
	Steps
	node    *cluster.Node
	exports *export.Exporter
	server  *target.Server
	monitor *telemetry.Monitor
	admit   Admission
}

// New returns the operations of a running node.
func New(c Config) (*Service, Admission) {
	k := &core{Steps: c.Steps, node: c.Node, exports: c.Exports, server: c.Exports.Server(), monitor: c.Monitor}
	k.admit = Admission{k}
	query.Attempts.Answer(c.Node.Queries(), hosts{k}.answerAttempts)
	return &Service{groups{k}, hosts{k}, shares{k}, targets{k}}, k.admit
}
