package api

import (
	"context"
	"net/url"
	"time"
)

// NewReplication has another cluster kept up to date with some disks.
type NewReplication struct {
	Disks []string `json:"disks" minItems:"1" maxItems:"256" doc:"disks to replicate; all are sent as they were at the same moment"`
	Names []string `json:"names,omitempty" doc:"names of the replicas, one for each disk; default: the names of the disks"`
	To    []string `json:"to" minItems:"1" doc:"addresses of nodes of the other cluster (admin.listen); the first node that answers is used"`
	Every uint64   `json:"every_seconds,omitempty" doc:"seconds between two snapshots that are made for this; default: none are made, and the latest ones that exist are sent"`
	Keep  int      `json:"keep" doc:"number of snapshots that the other cluster keeps of each disk"`
	Token string   `json:"token" doc:"access token of the other cluster, with the role operator; default: the present one, if the disks are replicated already"`

	Scheme string `json:"scheme,omitempty" enum:"stripe,mirror,mirror3,parity,parity:2+1,parity:2+2,parity:4+1,parity:4+2,parity:8+1,parity:8+2" doc:"of replicas that do not exist yet; default: as for a new disk there"`
}

// Replication says how far another cluster is with some disks. It never contains the token.
type Replication struct {
	Disks  []string `json:"disks"`
	Names  []string `json:"names" doc:"names of the replicas"`
	To     []string `json:"to"`
	Every  uint64   `json:"every_seconds,omitempty"`
	Keep   int      `json:"keep"`
	Scheme string   `json:"scheme,omitempty" doc:"of replicas that do not exist yet"`

	Snapshot string     `json:"snapshot,omitempty" doc:"the latest snapshot that the other cluster has of all disks"`
	Made     *time.Time `json:"made,omitempty" doc:"when this snapshot was made; the other cluster lacks what was written later"`
	Sent     *time.Time `json:"sent,omitempty" doc:"when the other cluster had received it"`
	Lag      float64    `json:"lag_seconds,omitempty" doc:"seconds since this snapshot was made"`
	Sending  string     `json:"sending,omitempty" doc:"the snapshot that is being sent"`

	Late     bool       `json:"late,omitempty" doc:"the latest snapshot there is older than the interval of the replication or of its schedule allows"`
	Error    string     `json:"error,omitempty" doc:"why the last attempt to create or send a snapshot has failed, or that the replication is late; the node will try again"`
	Hint     string     `json:"hint,omitempty" doc:"what to do about the error"`
	Failing  *time.Time `json:"failing_since,omitempty"`
	Failures int        `json:"failures,omitempty" doc:"number of attempts that have failed since then"`
}

// Takeover asks for replicas to become ordinary disks.
type Takeover struct {
	Disks    []string `json:"disks" minItems:"1" maxItems:"256" doc:"replicas to take over; they go on from their latest snapshots that were made at the same moment"`
	NoExport bool     `json:"no_export,omitempty" doc:"do not export them"`

	Initiators []string `json:"initiators,omitempty" doc:"the initiators that may log in to the targets, one for each disk, which must be new; default: the access rules of the source apply, and a disk without any is not exported"`
	Open       bool     `json:"open,omitempty" doc:"export them to every initiator, without the access rules of their sources"`
}

// Yield asks for disks to become replicas.
type Yield struct {
	Disks []string `json:"disks" minItems:"1" maxItems:"256" doc:"disks that become replicas"`
	Force bool     `json:"force,omitempty" doc:"do it even if initiators use them"`
}

// Switched says what became of disks that were taken over or that have yielded.
type Switched struct {
	Disks    []Disk `json:"disks"`
	Snapshot string `json:"snapshot" doc:"name of the snapshots from which disks go on that were taken over, or which keep what disks held that have yielded"`
}

// Reached asks how much of a snapshot has come already.
type Reached struct {
	ID    string `query:"id" doc:"contents of the snapshot that is sent"`
	Since string `query:"since" doc:"contents of the snapshot on which the stream builds; default: the stream has everything"`
}

// Offset is where a stream may begin.
type Offset struct {
	Offset uint64 `json:"offset" doc:"offset in bytes before which the disk has everything"`
}

// ReplicationService is what a Service has to have to replicate disks to other clusters, and to
// take them over there.
type ReplicationService interface {
	Replications(ctx context.Context) ([]Replication, error)
	// SetReplication makes a replication, or changes that of the same disks.
	SetReplication(ctx context.Context, n NewReplication) (Replication, error)
	// DeleteReplication ends the replication that has a disk. What is there stays.
	DeleteReplication(ctx context.Context, disk string) error
	// ReplicateNow makes a snapshot, which is sent at once, and returns its name.
	ReplicateNow(ctx context.Context, disk string) (Snapshot, error)
	// TakeOver makes ordinary disks of replicas. What is sent to them later is refused.
	TakeOver(ctx context.Context, t Takeover) (Switched, error)
	// Yield makes replicas of disks. What they hold stays as a snapshot.
	Yield(ctx context.Context, y Yield) (Switched, error)
	// Reached tells who sends a snapshot to a disk where to go on.
	Reached(ctx context.Context, disk string, r Reached) (Offset, error)
}

func replicationPath(disk string) string { return "/v1/replications/" + url.PathEscape(disk) }

// Replications lists the replications.
func (c *Client) Replications(ctx context.Context) ([]Replication, error) {
	return get[[]Replication](ctx, c, "GET", "/v1/replications", nil)
}

// SetReplication makes a replication, or changes that of the same disks.
func (c *Client) SetReplication(ctx context.Context, n NewReplication) (Replication, error) {
	return get[Replication](ctx, c, "PUT", "/v1/replications", n)
}

// DeleteReplication ends the replication that has a disk.
func (c *Client) DeleteReplication(ctx context.Context, disk string) error {
	return c.call(ctx, "DELETE", replicationPath(disk), nil, nil)
}

// ReplicateNow makes a snapshot, which is sent at once.
func (c *Client) ReplicateNow(ctx context.Context, disk string) (Snapshot, error) {
	return get[Snapshot](ctx, c, "POST", replicationPath(disk)+"/now", nil)
}

// TakeOver makes ordinary disks of replicas.
func (c *Client) TakeOver(ctx context.Context, t Takeover) (Switched, error) {
	return get[Switched](ctx, c, "POST", "/v1/takeover", t)
}

// Yield makes replicas of disks.
func (c *Client) Yield(ctx context.Context, y Yield) (Switched, error) {
	return get[Switched](ctx, c, "POST", "/v1/yield", y)
}

// Reached returns where a stream to a disk may begin.
func (c *Client) Reached(ctx context.Context, disk string, r Reached) (Offset, error) {
	return get[Offset](ctx, c, "GET", diskPath(disk)+"/reached?id="+url.QueryEscape(r.ID)+"&since="+url.QueryEscape(r.Since), nil)
}
