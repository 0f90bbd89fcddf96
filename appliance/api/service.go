package api

import (
	"context"
	"strconv"

	"petal/appliance/api/internal/protocol"
)

// Service is the set of operations that every node offers. A node implements it, and so does Client. All
// methods may be called concurrently. A change is durable when its method returns nil. If a request is
// refused, the error is an *Error.
//
// ConditionService, ContentsService, DoctorService, JobService, MonitorService, ReplicationService, SyncService and
// TrashService are optional. The server offers their routes if the Service implements them.
type Service interface {
	AccessService
	ActivityService
	BrickService
	ClusterService
	DiskService
	HostService
	NodeService
	ParityService
	ScheduleService
	ScrubService
	SessionService
	SnapshotService
	TargetService
}

// DiskService manages virtual disks.
type DiskService interface {
	Disks(ctx context.Context) ([]Disk, error)
	Disk(ctx context.Context, name string) (Disk, error)
	CreateDisk(ctx context.Context, d NewDisk) (Disk, error)
	ChangeDisk(ctx context.Context, name string, c DiskChange) (Disk, error)
	DeleteDisk(ctx context.Context, name string, d DeleteDisk) error
}

// TargetService manages iSCSI targets, their LUNs and their accounts.
type TargetService interface {
	Targets(ctx context.Context) ([]Target, error)
	Target(ctx context.Context, name string) (Target, error)
	CreateTarget(ctx context.Context, name string) (Target, error)
	DeleteTarget(ctx context.Context, name string, force bool) error
	Logins(ctx context.Context, target string) ([]Login, error)
	MapDisk(ctx context.Context, target string, m Mapping) (Target, error)
	UnmapLUN(ctx context.Context, target string, lun uint16, force bool) error
	SetACL(ctx context.Context, target string, initiators []string) (Target, error)
	SetCHAP(ctx context.Context, target string, account CHAPAccount) (Target, error)
	DiscoveryCHAP(ctx context.Context) (CHAP, error)
	SetDiscoveryCHAP(ctx context.Context, account CHAPAccount) error
}

// SessionService manages the iSCSI sessions of one node.
type SessionService interface {
	Sessions(ctx context.Context) ([]Session, error)
	KillSession(ctx context.Context, id string) error
}

// NodeService manages the members of the cluster.
type NodeService interface {
	Nodes(ctx context.Context) ([]Node, error)
	RemoveNode(ctx context.Context, name string) error
	DrainNode(ctx context.Context, name string, on bool) error
	MaintainNode(ctx context.Context, name string, on bool) (Maintenance, error)
	ReportEnd(ctx context.Context, name string, incarnation uint64) error
	Reload(ctx context.Context) error
	Throttle(ctx context.Context, rate int64) error
	Cut(ctx context.Context, on bool) error
}

// BrickService manages the bricks of nodes.
type BrickService interface {
	DrainBrick(ctx context.Context, node string, brick uint32, on bool) error
	RemoveBrick(ctx context.Context, node string, brick uint32) error
	ReplaceBrick(ctx context.Context, r BrickReplacement) (BrickReplaced, error)
}

// ClusterService reports the state of the cluster and controls where it stores data.
type ClusterService interface {
	Status(ctx context.Context) (Status, error)
	Events(ctx context.Context, after uint64) ([]Event, error)
	Rebalance(ctx context.Context, on bool) error
	ChangeCluster(ctx context.Context, c ClusterChange) (Cluster, error)
	RebalanceNow(ctx context.Context) error
	Moves(ctx context.Context) (Moves, error)
	Links(ctx context.Context) ([]Link, error)
	ForceLink(ctx context.Context, id string, f ForceLink) error
	AcceptLoss(ctx context.Context, a AcceptLoss) (AcceptedLoss, error)
}

// AccessService manages join tokens, which admit nodes, and access tokens, which admit administrators.
type AccessService interface {
	CreateToken(ctx context.Context, t NewToken) (Token, error)
	AccessTokens(ctx context.Context) ([]Access, error)
	CreateAccess(ctx context.Context, a NewAccess) (Access, error)
	ChangeAccess(ctx context.Context, name string, c AccessChange) (Access, error)
	RemoveAccessWith(ctx context.Context, name string, r Removal) error
	Revoke(ctx context.Context, r Revoke) (Revocation, error)
}

// SyncService is for programs that switch between nodes and must not read outdated state. A node normally
// responds from the cluster state that it has received so far, which may lack a change that was just made
// through another node.
type SyncService interface {
	Sync(ctx context.Context) error
}

// Sync returns when the node has applied every change that was completed at any node before the call. It fails if
// the node has no quorum.
func (c *Client) Sync(ctx context.Context) error {
	return c.call(ctx, "GET", "/v1/sync", nil, nil)
}

// Warn adds a warning to the response of the Service method that was called with ctx. A warning
// means that the request succeeded, but that the caller should know something about the result.
// Warn must not be called concurrently for one request.
func Warn(ctx context.Context, text string) {
	if list, ok := ctx.Value(protocol.WarningsKey{}).(*[]string); ok {
		*list = append(*list, strconv.QuoteToASCII(Excerpt(text, protocol.MaxMessage)))
	}
}
