package api

import (
	"context"
	"time"
)

// Jobs is the background work of the whole cluster.
type Jobs struct {
	Jobs   []Job    `json:"jobs" doc:"sorted by name and node"`
	Silent []string `json:"silent,omitempty" doc:"nodes that are down, do not answer or run petal 0.2; their jobs are not included"`
}

// Job is one kind of background work on one node. Its history begins when the node starts.
type Job struct {
	Name  string    `json:"name"`
	Node  string    `json:"node"`
	State string    `json:"state" enum:"failing,waiting-for-space,running,waiting" doc:"the first of these states that an item is in"`
	Done  uint64    `json:"done" doc:"items completed since the job last had no work"`
	Total uint64    `json:"total" doc:"done plus the remaining items; 0 if the job has no work"`
	Items []JobItem `json:"items,omitempty" doc:"at most 8 of the items that are failing or running, the failing ones first"`

	LastSuccess *time.Time `json:"last_success,omitempty"`
	LastFailure *time.Time `json:"last_failure,omitempty"`
	LastError   string     `json:"last_error,omitempty" doc:"cause of last_failure; it stays after a later success"`
}

// JobItem is one thing that a job works on, such as the copy of a disk.
type JobItem struct {
	Name    string `json:"name"`
	State   string `json:"state" enum:"failing,waiting-for-space,running"`
	Percent int    `json:"percent,omitempty" doc:"progress of the latest attempt; absent if it is 0 or unknown"`
	Error   string `json:"error,omitempty"`
	Hint    string `json:"hint,omitempty"`
}

// JobService reports background work.
type JobService interface {
	Jobs(ctx context.Context) (Jobs, error)
}

// Jobs lists the background jobs of all nodes that answer. It works without a quorum.
func (c *Client) Jobs(ctx context.Context) (Jobs, error) {
	return get[Jobs](ctx, c, "GET", "/v1/jobs", nil)
}
