package cluster

import (
	"context"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/query"
	"petal/placement"
)

// Copying describes how much a node has yet to copy.
type Copying = query.CopyProgress

// copying is this server's own.
func (n *Node) copying() (c Copying) {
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

// Copying asks all servers what they are copying, until ctx ends. The answer lacks servers that
// have not answered by then, that hold no data or that run an older release.
func (n *Node) Copying(ctx context.Context) map[placement.NodeID]Copying {
	all := query.Copying.AskAll(ctx, n.queries, query.None{})
	all[n.self] = n.copying()
	return all
}

// DrainNode starts to move a server's data to the other servers, or stops that.
func (n *Node) DrainNode(ctx context.Context, name string, on bool) error {
	_, err := n.Propose(ctx, meta.Command(&metapb.Drain{Name: name, Off: !on}))
	return err
}

// MaintainNode announces that a server will be down for a while and will come back with its
// data, or ends such an announcement.
func (n *Node) MaintainNode(ctx context.Context, name string, on bool) error {
	_, err := n.Propose(ctx, meta.Command(&metapb.Maintain{Name: name, Off: !on}))
	return err
}

// RebalanceNow moves data until all servers have their share, even if Rebalance has turned that
// off. It returns when the move has begun.
func (n *Node) RebalanceNow(ctx context.Context) error {
	_, err := n.Propose(ctx, meta.Command(&metapb.Rebalance{Now: true}))
	return err
}

// Rebalance turns on or off that data moves until all servers have their share.
func (n *Node) Rebalance(ctx context.Context, on bool) error {
	_, err := n.Propose(ctx, meta.Command(&metapb.Rebalance{Off: !on}))
	return err
}
