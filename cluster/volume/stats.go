package volume

import "sync/atomic"

// Stats counts events in this node's coordinator since it started. An op is the part of a command that lies
// in one chunk.
type Stats struct {
	Remote    uint64 // ops sent to other nodes
	Redirects uint64 // ops that a node redirected to another
	Retries   uint64 // ops resent after a delay
	Cancels   uint64
	Expired   uint64 // ops that timed out without a reply
	Hedges    uint64 // late reads that were also sent to a second copy
	HedgeWins uint64 // hedges in which the second copy answered first
}

type counters struct {
	remote, redirects, retries, cancels, expired, hedges, hedgeWins atomic.Uint64
}

func (c *Coordinator) Stats() Stats {
	n := &c.counts
	return Stats{Remote: n.remote.Load(), Redirects: n.redirects.Load(), Retries: n.retries.Load(), Cancels: n.cancels.Load(), Expired: n.expired.Load(),
		Hedges: n.hedges.Load(), HedgeWins: n.hedgeWins.Load()}
}
