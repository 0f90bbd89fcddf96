package api

import "context"

// LostData describes the blocks of a disk or snapshot that hosts cannot read.
type LostData struct {
	Disk     string      `json:"disk" scope:"disk"`
	Snapshot string      `json:"snapshot,omitempty" doc:"absent for the disk itself"`
	Bytes    uint64      `json:"bytes"`
	Ranges   []LostRange `json:"ranges" doc:"in ascending order; if the list is incomplete, more ranges appear once these are overwritten"`
	Awaited  []string    `json:"awaited,omitempty" doc:"out-of-service nodes and bricks that may have a good copy; absent if the loss is final"`
}

// LostRange is a range of a disk or snapshot.
type LostRange struct {
	Offset uint64 `json:"offset" doc:"bytes"`
	Length uint64 `json:"length" doc:"bytes"`
}

// AcceptLoss is a request to give up the data on nodes that are down and on bricks that have failed.
type AcceptLoss struct {
	Nodes  []string `json:"nodes,omitempty" doc:"default: all nodes that may have the only good copy of some data"`
	DryRun bool     `json:"dry_run,omitempty" doc:"change nothing, and only return what would be lost"`

	OlderCopies bool `json:"older_copies,omitempty" doc:"instead, give up the older copies of lost data that the named nodes keep on drives in service"`
	AwayCopies  bool `json:"away_copies,omitempty" doc:"instead, give up the copies of lost data on those drives of the named nodes that were given up and have not returned"`
}

// AcceptedLoss describes the effect of an AcceptLoss request.
type AcceptedLoss struct {
	Nodes   []string `json:"nodes" doc:"the nodes whose out-of-service bricks are given up; empty if there is nothing to give up"`
	GivenUp []string `json:"given_up" doc:"those nodes and bricks, as text"`
	Losses  []string `json:"losses" doc:"one sentence for each known loss"`
}

// AcceptLoss gives up the data on bricks that are out of service. This cannot be undone. If a block has no
// current copy on another brick, hosts get a medium error when they read it. The cluster rebuilds the
// redundancy of all other blocks.
func (c *Client) AcceptLoss(ctx context.Context, a AcceptLoss) (AcceptedLoss, error) {
	return get[AcceptedLoss](ctx, c, "POST", "/v1/loss", a)
}
