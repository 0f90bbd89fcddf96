package cluster

import (
	"context"
	"hash/crc32"
	"maps"
	"sync/atomic"
	"time"

	"petal/cluster/meta"
	"petal/cluster/qos"
	"petal/cluster/query"
	"petal/placement"
)

// Pacer returns what keeps the hosts of a disk at this node to its limits and its share. It follows the
// agreed state for as long as the disk lives.
func (n *Node) Pacer(disk meta.ID) *qos.Pacer {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.pacers[disk]
	if p != nil {
		return p
	}
	b := &budget{n: n, disk: disk}
	p = n.shares.NewPacer(b.take)
	b.own = p
	if d := n.State().DiskByID(disk); d != nil {
		p.SetLimits(qos.Limits(d.Limits))
		n.pacers[disk] = p
	}
	return p
}

// Pacers returns the pacers that Pacer has made, by disk. The map is the caller's.
func (n *Node) Pacers() map[meta.ID]*qos.Pacer {
	n.mu.Lock()
	defer n.mu.Unlock()
	return maps.Clone(n.pacers)
}

// followLimits brings the pacers up to a new state.
func (n *Node) followLimits(s, old *meta.State) {
	n.mu.Lock()
	defer n.mu.Unlock()
	s.DisksSince(old, func(then, now *meta.Disk) {
		if now == nil {
			delete(n.pacers, then.ID)
		} else if p := n.pacers[now.ID]; p != nil {
			p.SetLimits(qos.Limits(now.Limits))
		}
	})
}

// budget is this node's way to the budget of a disk. The nodes that are up share the disks out between them,
// and each keeps the budgets of its own.
type budget struct {
	n      *Node
	disk   meta.ID
	own    *qos.Pacer
	silent atomic.Pointer[silentKeeper]
}

// silentKeeper has not answered, and is not asked until a time.
type silentKeeper struct {
	node  placement.NodeID
	until time.Duration
}

// take takes an amount. If the keeper does not answer, this node goes by an equal part of the limits: hosts never
// wait for the cluster to agree on another one. The question is the disk's ID and the amount in nanoseconds,
// the answer the wait, all u64 and little-endian.
func (b *budget) take(amount qos.Cost, done func(wait time.Duration)) {
	n := b.n
	up := upNodes(n.State())
	parts := time.Duration(len(up))
	alone := func() { done(b.own.Take(qos.Cost{amount[0] * parts, amount[1] * parts})) }
	keeper := n.self
	if len(up) > 0 {
		keeper = up[crc32.ChecksumIEEE(b.disk[:])%uint32(len(up))].ID
	}
	if keeper == n.self {
		done(b.own.Take(amount))
		return
	}
	if x := b.silent.Load(); x != nil && x.node == keeper && n.env.Clock.Now() < x.until {
		alone()
		return
	}
	query.Budget.AskOneAsync(context.Background(), n.queries, keeper, query.Charge{Disk: b.disk, Amount: amount}, func(wait time.Duration, err error) {
		if err == nil {
			done(wait)
			return
		}
		b.silent.Store(&silentKeeper{keeper, n.env.Clock.Now() + 4*n.opt.Times.Renewal})
		alone()
	})
}
