package api

import (
	"context"
	"time"
)

// Scrub says how all that is stored is read and checked, and what was found. Each link is scrubbed by
// itself; the figures add up the last scrub of each.
type Scrub struct {
	Every   uint32 `json:"every_seconds" doc:"between two scrubs of a link; 0: only when asked"`
	Rate    int64  `json:"rate" doc:"bytes per second that the links led from one brick read"`
	Between string `json:"between" doc:"when scrubs run that nobody asked for: HH:MM-HH:MM in UTC, or always"`

	Links    int        `json:"links"`
	Scrubbed int        `json:"scrubbed" doc:"links that have ever been scrubbed"`
	Due      int        `json:"due" doc:"links that are being scrubbed, or wait for it"`
	Asked    int        `json:"asked" doc:"of those that are due, the links whose scrub somebody has asked for"`
	Paused   int        `json:"paused" doc:"of those that are due, the links that wait for the time of day"`
	Unserved int        `json:"unserved" doc:"of those that are due, the links that wait for a node that is out of service"`
	Overdue  int        `json:"overdue" doc:"links that have not been scrubbed for twice every_seconds"`
	Partial  int        `json:"partial" doc:"links of which a copy or shards were away during the scrub"`
	Oldest   *time.Time `json:"oldest,omitempty" doc:"when the oldest of these scrubs began"`

	Read      uint64    `json:"read" doc:"bytes"`
	Mended    uint64    `json:"mended" doc:"bytes that were damaged, and are good again"`
	Lost      uint64    `json:"lost" doc:"bytes without a good copy, or with too few shards"`
	Differing uint64    `json:"differing" doc:"bytes whose copies are each sound and not equal; nothing was changed"`
	Unmended  uint64    `json:"unmended" doc:"bytes that are damaged on one node and good elsewhere, and could not be mended"`
	Findings  []Finding `json:"findings,omitempty" doc:"what was not mended, in at most 16 chunks of each link"`
}

// Finding is a range of a disk with damage that a scrub did not mend.
type Finding struct {
	Kind   string   `json:"kind" enum:"lost,differing,unmended"`
	Disk   string   `json:"disk" doc:"DISK, or DISK@SNAPSHOT"`
	Also   []string `json:"also,omitempty" doc:"disks that read the same data, unless they have written there since; so do the snapshots in between"`
	LBA    uint64   `json:"lba" doc:"in logical blocks of the disk"`
	Blocks int      `json:"blocks" doc:"number of logical blocks"`
	Nodes  []string `json:"nodes"`
}

// ScrubChange changes what is not nil.
type ScrubChange struct {
	Every   *uint32 `json:"every_seconds,omitempty" doc:"a minute to a year; 0: only when asked"`
	Rate    *int64  `json:"rate,omitempty" doc:"bytes per second, 1 MiB to 1 TiB"`
	Between *string `json:"between,omitempty" doc:"HH:MM-HH:MM in UTC, or always"`
}

// ScrubService is the part of Service that is about scrubs.
type ScrubService interface {
	Scrub(ctx context.Context) (Scrub, error)
	ChangeScrub(ctx context.Context, c ScrubChange) (Scrub, error)
	// ScrubNow has all links scrubbed at any time of day. It does not wait for that.
	ScrubNow(ctx context.Context) (Scrub, error)
}

// Scrub returns the settings and results of scrubs.
func (c *Client) Scrub(ctx context.Context) (Scrub, error) {
	return get[Scrub](ctx, c, "GET", "/v1/scrub", nil)
}

// ScrubNow begins a scrub of everything.
func (c *Client) ScrubNow(ctx context.Context) (Scrub, error) {
	return get[Scrub](ctx, c, "POST", "/v1/scrub", nil)
}

// ChangeScrub changes the settings of scrubs.
func (c *Client) ChangeScrub(ctx context.Context, change ScrubChange) (Scrub, error) {
	return get[Scrub](ctx, c, "PATCH", "/v1/scrub", change)
}
