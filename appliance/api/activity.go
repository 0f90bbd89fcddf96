package api

import (
	"context"
	"time"
)

// Activity is what all nodes are doing at present, and how full they are.
type Activity struct {
	Time  time.Time      `json:"time"`
	Total Load           `json:"total"`
	Nodes []NodeActivity `json:"nodes" doc:"the nodes that have answered, by name"`
	Disks []NamedLoad    `json:"disks" doc:"the disks that had commands, the busiest first"`
	Hosts []NamedLoad    `json:"hosts" doc:"the initiators that sent commands, the busiest first"`

	Silent []string `json:"silent,omitempty" doc:"nodes that did not answer in time; their load is in no figure"`
}

// Load is what hosts have asked for in about the last second.
type Load struct {
	Read   Flow    `json:"read"`
	Write  Flow    `json:"write"`
	Errors float64 `json:"errors" doc:"commands per second that ended with another status than GOOD"`
}

// Flow is the reads or the writes of a Load. Latencies are from a command's arrival to its status,
// and 0 without commands.
type Flow struct {
	IOPS  float64 `json:"iops" doc:"commands per second"`
	Bytes float64 `json:"bytes" doc:"per second"`
	P50   float64 `json:"p50_seconds"`
	P95   float64 `json:"p95_seconds"`
	P99   float64 `json:"p99_seconds"`
}

// NamedLoad is the load of a disk or a host, over all nodes.
type NamedLoad struct {
	Name string `json:"name"`
	Load
}

// NodeActivity is the load that hosts bring to one node, and the space of its bricks.
type NodeActivity struct {
	Name string `json:"name"`
	Load
	Sessions int          `json:"sessions"`
	Listen   string       `json:"listen,omitempty" doc:"ADDRESS:PORT at which it serves the API and the dashboard; absent: it does not"`
	Bricks   []BrickSpace `json:"bricks" doc:"those that serve"`
}

// BrickSpace says how full a brick is, and when it will be if it goes on as it did.
type BrickSpace struct {
	Number    uint32 `json:"number"`
	Path      string `json:"path"`
	Used      uint64 `json:"used" doc:"bytes"`
	Available uint64 `json:"available" doc:"bytes"`
	Total     uint64 `json:"total" doc:"bytes"`

	Growth  float64    `json:"growth" doc:"bytes per second by which used has grown; negative: it has shrunk"`
	Watched float64    `json:"watched_seconds" doc:"over how long a time growth was taken; 0: too short to say"`
	FullAt  *time.Time `json:"full_at,omitempty" doc:"absent: it does not grow, or lasts for more than ten years"`
}

// NodeSession is a session and the node that has it.
type NodeSession struct {
	Node string `json:"node"`
	Session
}

// ActivityService is the part of Service that asks all nodes what they are doing. Its methods wait
// at most half a second (a quarter of a lease) for those that do not answer, and not at all for
// those that are down or Silent.
type ActivityService interface {
	// Activity takes a fifth of a second if nobody has asked lately.
	Activity(ctx context.Context) (Activity, error)
	// AllSessions lists the sessions of all nodes that answer. Warnings name the others.
	AllSessions(ctx context.Context) ([]NodeSession, error)
}

// Activity returns the present load of the whole cluster, and the space of its bricks.
func (c *Client) Activity(ctx context.Context) (Activity, error) {
	return get[Activity](ctx, c, "GET", "/v1/activity", nil)
}

// AllSessions lists the sessions of all nodes. Warnings name the nodes that do not answer.
func (c *Client) AllSessions(ctx context.Context) ([]NodeSession, error) {
	return get[[]NodeSession](ctx, c, "GET", "/v1/cluster/sessions", nil)
}
