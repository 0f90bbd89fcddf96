package api

import (
	"context"
	"time"
)

// Scrub holds the settings, the progress and the results of scrubbing, which reads and verifies all stored data.
// Each link is scrubbed separately, and the figures are sums over the last scrub of each link.
type Scrub struct {
	Every   uint32 `json:"every_seconds" doc:"interval between scrubs of a link; 0: only on request"`
	Rate    int64  `json:"rate" doc:"bytes per second, for all links whose head is on one brick"`
	Between string `json:"between" doc:"hours for automatic scrubs: HH:MM-HH:MM in UTC, or always"`

	Links    int        `json:"links"`
	Scrubbed int        `json:"scrubbed" doc:"links that have ever been scrubbed"`
	Due      int        `json:"due" doc:"links that are being scrubbed or are waiting for it"`
	Asked    int        `json:"asked" doc:"due links whose scrub an administrator requested"`
	Paused   int        `json:"paused" doc:"due links that are waiting for the allowed hours"`
	Unserved int        `json:"unserved" doc:"due links that are waiting for a node that is out of service"`
	Overdue  int        `json:"overdue" doc:"links that have not been scrubbed for twice every_seconds"`
	Partial  int        `json:"partial" doc:"links that were only partly scrubbed, because a copy or shards were unavailable"`
	Oldest   *time.Time `json:"oldest,omitempty" doc:"when the oldest of these scrubs began"`

	Read      uint64    `json:"read" doc:"bytes"`
	Mended    uint64    `json:"mended" doc:"bytes that were damaged and have been repaired"`
	Lost      uint64    `json:"lost" doc:"bytes without a good copy, or with too few shards"`
	Awaited   uint64    `json:"awaited,omitempty" doc:"lost bytes that may still have a good copy on a node or brick that is out of service"`
	Differing uint64    `json:"differing" doc:"bytes whose copies are intact but differ; nothing was changed"`
	Unmended  uint64    `json:"unmended" doc:"bytes that are damaged on one node and intact elsewhere, but could not be repaired"`
	Findings  []Finding `json:"findings,omitempty" doc:"unrepaired damage, in at most 16 chunks of each link"`
}

// Finding is a range of a disk with damage that a scrub did not repair.
type Finding struct {
	Kind   string   `json:"kind" enum:"lost,differing,unmended"`
	Disk   string   `json:"disk" doc:"DISK, or DISK@SNAPSHOT"`
	Also   []string `json:"also,omitempty" doc:"disks that share this data unless they have overwritten it; the snapshots in between also share it"`
	LBA    uint64   `json:"lba" doc:"in logical blocks of the disk"`
	Blocks int      `json:"blocks" doc:"number of logical blocks"`
	Nodes  []string `json:"nodes"`
}

// ScrubChange changes the settings whose fields are not nil.
type ScrubChange struct {
	Every   *uint32 `json:"every_seconds,omitempty" doc:"one minute to one year; 0: only on request"`
	Rate    *int64  `json:"rate,omitempty" doc:"bytes per second, 1 MiB to 1 TiB"`
	Between *string `json:"between,omitempty" doc:"HH:MM-HH:MM in UTC, or always"`
}

// ScrubService controls scrubbing.
type ScrubService interface {
	Scrub(ctx context.Context) (Scrub, error)
	ChangeScrub(ctx context.Context, c ScrubChange) (Scrub, error)
	ScrubNow(ctx context.Context) (Scrub, error)
}

// Scrub returns the settings and results of scrubs.
func (c *Client) Scrub(ctx context.Context) (Scrub, error) {
	return get[Scrub](ctx, c, "GET", "/v1/scrub", nil)
}

// ScrubNow starts a scrub of all data, regardless of the allowed hours. It does not wait for the end.
func (c *Client) ScrubNow(ctx context.Context) (Scrub, error) {
	return get[Scrub](ctx, c, "POST", "/v1/scrub", nil)
}

// ChangeScrub changes the settings of scrubs.
func (c *Client) ChangeScrub(ctx context.Context, change ScrubChange) (Scrub, error) {
	return get[Scrub](ctx, c, "PATCH", "/v1/scrub", change)
}
