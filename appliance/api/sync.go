package api

import "context"

// SyncService is what a Service has to have for programs that act on what they read, and turn to
// another node when one fails. Without it a node answers from what it has heard so far.
type SyncService interface {
	// Sync returns when the node knows all that the cluster had agreed on before the call. It fails
	// at a node that has no majority.
	Sync(ctx context.Context) error
}

// Sync makes the node's later answers include every change that was done before, at any node.
func (c *Client) Sync(ctx context.Context) error {
	return c.call(ctx, "GET", "/v1/sync", nil, nil)
}
