package api

import (
	"context"
	"net/url"
)

// Parity describes the space of parity disks, including their snapshots and clones. The three figures add up to
// the space that they use on all bricks.
type Parity struct {
	Hot       uint64 `json:"hot" doc:"bytes of data that are still mirrored"`
	Sealed    uint64 `json:"sealed" doc:"bytes of data that are in shards"`
	Overhead  uint64 `json:"overhead" doc:"bytes of extra copies, parity and obsolete data in shards"`
	Estimated bool   `json:"estimated,omitempty" doc:"a node did not respond, or data is moving"`
	Waits     string `json:"waits,omitempty" doc:"why a part of the disk cannot be sealed now"`
}

// Sealing is the progress of the latest request to seal a disk.
type Sealing struct {
	Links int    `json:"links"`
	Left  int    `json:"left" doc:"links that are not sealed yet"`
	Waits string `json:"waits,omitempty" doc:"why some links are waiting"`
}

// Space describes the used and the available space of the cluster.
type Space struct {
	Provision *Provision `json:"provision,omitempty" doc:"promised and real space; absent if the node runs petal 0.2"`

	Parity   *Parity    `json:"parity,omitempty" doc:"total of all parity disks; absent if there are none"`
	Trash    *Trash     `json:"trash,omitempty" doc:"absent if the trash is off and empty; its space does not count as available"`
	Capacity []Capacity `json:"capacity" doc:"one entry for each scheme that is possible with the responding data nodes, in the class for new disks"`

	Classes []ClassSpace `json:"classes,omitempty" doc:"one entry for each class of bricks"`
}

// Capacity is the amount of data that fits into the cluster with one scheme. For parity it assumes sealed data.
type Capacity struct {
	Scheme    string `json:"scheme"`
	Available uint64 `json:"available" doc:"bytes of data that still fit"`
	Total     uint64 `json:"total" doc:"bytes of data that would fit if the cluster were empty"`
	Default   bool   `json:"default,omitempty" doc:"a new disk gets this scheme unless it names another"`
}

// ParityService seals disks and reports space. Its methods ask all nodes, and wait at most half a second for a
// response.
type ParityService interface {
	SealDisk(ctx context.Context, name string) (Sealing, error)
	Sealing(ctx context.Context, name string) (Sealing, error)
	Space(ctx context.Context) (Space, error)
}

// SealDisk starts to seal all data that a parity disk holds. It does not wait for the end.
func (c *Client) SealDisk(ctx context.Context, name string) (Sealing, error) {
	return get[Sealing](ctx, c, "POST", "/v1/disks/"+url.PathEscape(name)+"/seal", nil)
}

// Sealing returns the progress of the latest SealDisk of a disk.
func (c *Client) Sealing(ctx context.Context, name string) (Sealing, error) {
	return get[Sealing](ctx, c, "GET", "/v1/disks/"+url.PathEscape(name)+"/seal", nil)
}

// Space returns the used and the available space of the cluster.
func (c *Client) Space(ctx context.Context) (Space, error) {
	return get[Space](ctx, c, "GET", "/v1/space", nil)
}
