package cluster

import (
	"encoding/binary"
	"hash/crc32"
	"maps"
	"sync/atomic"
	"time"

	"petal/cluster/meta"
	"petal/cluster/qos"
	"petal/cluster/wire"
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
	le, missing, wait := binary.LittleEndian, []placement.NodeID{keeper}, time.Duration(0)
	question := le.AppendUint64(le.AppendUint64(b.disk[:], uint64(amount[0])), uint64(amount[1]))
	n.fanOut(&fanout{request: wire.Message{Kind: wire.Ask, Code: askBudget, Body: question}, limit: n.opt.Times.Renewal / 2, // it is sent once
		missing: func() []placement.NodeID { return missing },
		accept: func(from placement.NodeID, body []byte) bool {
			if from != keeper || len(body) != 8 || missing == nil {
				return false
			}
			missing, wait = nil, time.Duration(le.Uint64(body))
			return true
		},
		done: func(silent []placement.NodeID) {
			if len(silent) == 0 {
				done(wait)
				return
			}
			b.silent.Store(&silentKeeper{keeper, n.env.Clock.Now() + 4*n.opt.Times.Renewal})
			alone()
		}})
}

// budgetQuestion is the length of what budget.take asks.
const budgetQuestion = len(meta.ID{}) + 16

// answerBudget answers the question of budget.take.
func (n *Node) answerBudget(question []byte) []byte {
	le, disk, rest := binary.LittleEndian, meta.ID(question), question[len(meta.ID{}):]
	amount := qos.Cost{time.Duration(le.Uint64(rest)), time.Duration(le.Uint64(rest[8:]))}
	return le.AppendUint64(nil, uint64(n.Pacer(disk).Take(amount)))
}
