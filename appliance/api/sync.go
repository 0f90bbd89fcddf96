package api

import "context"

// SyncService is for programs that act on what they read and switch to another node when one fails. Without it, a
// node responds from the cluster state that it has received so far.
type SyncService interface {
	Sync(ctx context.Context) error
}

// Sync returns when the node has applied every change that was completed at any node before the call. It fails if
// the node has no quorum.
func (c *Client) Sync(ctx context.Context) error {
	return c.call(ctx, "GET", "/v1/sync", nil, nil)
}
