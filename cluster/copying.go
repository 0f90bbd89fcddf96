package cluster

import (
	"context"
	"encoding/binary"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Copying says how much a server has still to copy of the links that it is a member of, and how
// much space its bricks have. All fields but Links are bytes.
type Copying struct {
	Links                  uint64 // of which it misses something
	Left, Copied           uint64 // Copied since it began
	Rate                   uint64 // a second, lately
	Unrecoverable          uint64 // of those left, what no server has any more
	Full                   bool   // it waits for space
	Used, Available, Total uint64 // of its bricks, for data
}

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
	own, all := n.copying(), map[placement.NodeID]Copying{}
	for from, body := range n.gather(ctx, askCopying, nil, appendCopying(nil, &own)) {
		if c, ok := parseCopying(body); ok {
			all[from] = c
		}
	}
	return all
}

// copyingLen is the length of an answer: the fields of Copying in their order, u64
// little-endian. Later releases may append some.
const copyingLen = 9 * 8

func appendCopying(b []byte, c *Copying) []byte {
	full := uint64(0)
	if c.Full {
		full = 1
	}
	for _, x := range []uint64{c.Links, c.Left, c.Copied, c.Rate, c.Unrecoverable, full, c.Used, c.Available, c.Total} {
		b = binary.LittleEndian.AppendUint64(b, x)
	}
	return b
}

func parseCopying(b []byte) (c Copying, ok bool) {
	if len(b) < copyingLen {
		return c, false
	}
	at := func(i int) uint64 { return binary.LittleEndian.Uint64(b[8*i:]) }
	return Copying{Links: at(0), Left: at(1), Copied: at(2), Rate: at(3), Unrecoverable: at(4), Full: at(5) != 0, Used: at(6), Available: at(7), Total: at(8)}, true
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
