package cluster

import (
	"cmp"
	"time"

	"petal/cluster/brick"
	"petal/cluster/keeper"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/shard"
	"petal/placement"
)

// DefaultColdAfter is the default of Options.ColdAfter.
const DefaultColdAfter = 4 * time.Hour

// newShards returns the service that stores this node's shards and reaches those of other nodes.
func (n *Node) newShards(incarnation uint64) *shard.Service {
	return shard.New(shard.Config{
		Self: n.self, Incarnation: incarnation, Pool: n.pool, Clock: n.env.Clock, Times: n.times, State: n.State, Brick: n.brickAt, Run: n.run,
		Wall: n.env.Wall, Send: n.send,
		Repair: func(link placement.LinkID, brick uint32, key placement.Key, bad placement.Mask, done func()) {
			n.storage.Load().replica.Repair(link, brick, key, bad, done)
		},
	})
}

// newKeeper returns the Keeper, which seals, rebuilds and scrubs the links of which this node is the head.
func (n *Node) newKeeper(s *storage) *keeper.Keeper {
	return keeper.New(keeper.Config{
		Self: n.self, Jobs: n.jobs, Replica: s.replica, Shards: s.shards, Pool: n.pool, Clock: n.env.Clock, Times: n.times, Wall: n.env.Wall,
		ColdAfter: cmp.Or(n.opt.ColdAfter, DefaultColdAfter), Brick: n.brickAt, Propose: n.ProposeAsync,
		StepBytes: min(n.opt.MemoryBytes/4, keeper.MaxStepBytes),
	})
}

// brickAt returns the open brick with a number, or nil.
func (n *Node) brickAt(number uint32) *brick.Brick {
	for _, b := range n.storage.Load().bricks {
		if b.number == number {
			return b.Brick
		}
	}
	return nil
}

// sweepShards deletes the shards that this node no longer has to keep. It does nothing unless shard places
// or kept copies have changed between old and s, or a family with parity was dropped.
func (st *storage) sweepShards(s, old *meta.State) {
	due := old.Index() == 0 || s.ShardsChanged(&old.Layout) || s.KeptChanged(&old.Layout)
	s.FamiliesSince(&old.Catalog, func(then, now *disks.Family) {
		due = due || then != nil && !then.Dropped && (now == nil || now.Dropped) && old.Shards(placement.LinkID{GMap: then.GMap}) != nil
	})
	if !due {
		return
	}
	for _, b := range st.bricks {
		st.shards.Sweep(b.number)
	}
}

// SealedLinks calls keeper.Keeper.SealedLinks. It returns 0 on a node without open bricks.
func (n *Node) SealedLinks(f placement.Family, frozen time.Time) int {
	if s := n.storage.Load(); s != nil {
		return s.keeper.SealedLinks(f, frozen)
	}
	return 0
}

// Upkeep returns how much this node has sealed, rebuilt and scrubbed since its start.
func (n *Node) Upkeep() keeper.Stats {
	if s := n.storage.Load(); s != nil {
		return s.keeper.Stats()
	}
	return keeper.Stats{}
}
