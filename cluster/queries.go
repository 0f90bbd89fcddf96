package cluster

import (
	"time"

	"petal/cluster/barrier"
	"petal/cluster/query"
	"petal/cluster/replica"
)

// ErrBarrier means that not all nodes that hold a disk have answered in time.
var ErrBarrier = barrier.ErrTimeout

// Queries returns the service through which this node asks and answers other nodes.
func (n *Node) Queries() *query.Service { return n.queries }

// openQueries sets up the questions to other nodes, and the answers that need nothing from the layers above.
func (n *Node) openQueries() {
	q := query.New(query.Config{
		Self: n.self, Clock: n.env.Clock, Times: n.opt.Times, State: n.State, Silent: n.Silent, Lapsed: n.coord.Lapsed,
		Send:   n.send,
		Closed: func() bool { return n.ctx.Err() != nil },
	})
	n.queries, n.barriers = q, &barrier.Raiser{Queries: q, State: n.State, Propose: n.ProposeAsync}
	query.Served.Handle(q, n.Sessions.served.answer)
	query.Copying.Answer(q, func(query.None) query.CopyProgress { return n.copyProgress() })
	query.ParitySpace.Answer(q, n.parityUsage)
	query.Sealed.Answer(q, func(f query.Freeze) uint32 { return uint32(n.SealedLinks(f.Family, time.UnixMilli(f.UnixMilli))) })
	query.Space.Answer(q, n.ownSpace)
	query.Budget.Answer(q, func(c query.Charge) time.Duration { return n.Pacers.Of(c.Disk).Take(c.Amount) })
	query.Clock.Answer(q, func(query.None) int64 { return n.env.Wall().UnixMilli() })
	barrier.Handle(q, func(id replica.BarrierID, disks []replica.DiskVer, done func([]replica.LinkVer)) {
		if st := n.storage.Load(); st != nil { // otherwise the request is repeated
			st.replica.Barrier(id, disks, done)
		}
	})
}
