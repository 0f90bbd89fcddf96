package api

import (
	"context"
	"net/url"
)

// Parity says what disks with parity hold, with their snapshots and clones. The three figures add up
// to the space that they take on all bricks.
type Parity struct {
	Hot       uint64 `json:"hot" doc:"bytes of data that are still mirrored"`
	Sealed    uint64 `json:"sealed" doc:"bytes of data that are in shards"`
	Overhead  uint64 `json:"overhead" doc:"bytes of further copies, of parity, and of what shards hold in vain"`
	Estimated bool   `json:"estimated,omitempty" doc:"a node did not answer, or data is moving"`
	Waits     string `json:"waits,omitempty" doc:"why a part of the disk is not sealed at present"`
}

// Sealing says how far the last seal is that somebody has asked for.
type Sealing struct {
	Links int    `json:"links"`
	Left  int    `json:"left" doc:"links that are not through with it"`
	Waits string `json:"waits,omitempty" doc:"why some do not go on at present"`
}

// Space says what the cluster holds and could hold.
type Space struct {
	Parity   *Parity    `json:"parity,omitempty" doc:"of all disks with parity together; absent: there is none"`
	Capacity []Capacity `json:"capacity" doc:"for each scheme that the nodes allow which take data and have answered"`
}

// Capacity says how much data the cluster takes in one scheme. With parity that is after sealing.
type Capacity struct {
	Scheme    string `json:"scheme"`
	Available uint64 `json:"available" doc:"bytes of data that still fit"`
	Total     uint64 `json:"total" doc:"bytes of data that would fit if the cluster were empty"`
}

// ParityService is the part of Service that is about sealing and space. Its methods ask all nodes, and
// wait at most half a second for those that do not answer.
type ParityService interface {
	// SealDisk has all that a disk with parity holds now sealed. It does not wait for that.
	SealDisk(ctx context.Context, name string) (Sealing, error)
	Sealing(ctx context.Context, name string) (Sealing, error)
	Space(ctx context.Context) (Space, error)
}

// SealDisk begins to seal all that a disk with parity holds now.
func (c *Client) SealDisk(ctx context.Context, name string) (Sealing, error) {
	return get[Sealing](ctx, c, "POST", "/v1/disks/"+url.PathEscape(name)+"/seal", nil)
}

// Sealing says how far the last SealDisk of a disk is.
func (c *Client) Sealing(ctx context.Context, name string) (Sealing, error) {
	return get[Sealing](ctx, c, "GET", "/v1/disks/"+url.PathEscape(name)+"/seal", nil)
}

// Space returns what the cluster holds and could hold.
func (c *Client) Space(ctx context.Context) (Space, error) {
	return get[Space](ctx, c, "GET", "/v1/space", nil)
}
