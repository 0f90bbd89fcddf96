package cluster

import (
	"context"

	"petal/cluster/query"
	"petal/placement"
)

// copyProgress returns this node's answer to query.Copying.
func (n *Node) copyProgress() (c query.CopyProgress) {
	for _, l := range n.Links() {
		if l.Missing > 0 {
			c.Links++
		}
		c.Left += l.Missing * placement.BlockSize
		c.Copied += l.Copied * placement.BlockSize
		c.Rate += uint64(l.Rate)
		c.Unrecoverable += l.Unrecoverable * placement.BlockSize
		c.Full = c.Full || l.Full
	}
	for _, b := range n.Status().Bricks {
		c.Used, c.Available, c.Total = c.Used+b.Used, c.Available+b.Available, c.Total+b.Total
	}
	return c
}

// Copying returns the progress of this node and of all data nodes that answer before ctx ends.
func (n *Node) Copying(ctx context.Context) map[placement.NodeID]query.CopyProgress {
	all := query.Copying.AskAll(ctx, n.queries, query.None{})
	all[n.self] = n.copyProgress()
	return all
}
