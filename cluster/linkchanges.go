package cluster

import (
	"slices"
	"sync"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
)

// linkChanges are what this server wants to have agreed on of its links. A disk has a
// hundred of them, and what happens to a server happens to all: so one command at a time is
// under way for each kind of change, and the next one has all that came meanwhile.
type linkChanges struct {
	*base

	mu   sync.Mutex
	next map[replica.ProposalKind][]replica.Proposal // with an entry while a command is under way
}

// linkChangesMax bounds the changes in one command, so that it is not too large.
const linkChangesMax = 1000

// propose has a change of a link agreed on. It is called again until the
// change shows.
func (c *linkChanges) propose(p replica.Proposal) {
	switch p.Kind {
	case replica.Complain, replica.Slow:
		// Whoever calls may be in the middle of being told something by the group.
		c.later(func() { c.complain(p) })
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	next, inFlight := c.next[p.Kind]
	if !slices.Contains(next, p) {
		c.next[p.Kind] = append(next, p)
	}
	if !inFlight {
		c.later(func() { c.proposeBatch(p.Kind) })
	}
}

func (c *linkChanges) complain(p replica.Proposal) {
	if p.Kind == replica.Slow {
		c.group.ComplainSlow(p.Link, p.Ver, p.By, p.Member)
	} else {
		c.group.Complain(p.Link, p.Ver, p.By, p.Member)
	}
}

// proposeBatch proposes the changes of a kind that have gathered, and those that gather
// until it is decided after that.
func (c *linkChanges) proposeBatch(kind replica.ProposalKind) {
	c.mu.Lock()
	all := c.next[kind]
	if len(all) == 0 {
		delete(c.next, kind)
		c.mu.Unlock()
		return
	}
	now := min(len(all), linkChangesMax)
	if !c.State().Supports(meta.LinkBatches) { // it knows one at a time
		now = 1
	}
	c.next[kind] = all[now:]
	c.mu.Unlock()
	c.ProposeAsync(c.command(kind, all[:now]), func(_ *meta.State, err error) {
		if err != nil {
			c.opt.Log.Info("the cluster has not agreed to a change of links", "link", all[0].Link, "links", now, "change", kind, "error", err)
		}
		c.later(func() { c.proposeBatch(kind) })
	})
}

// command is one command for changes of a kind: the first, and the others as its More.
func (c *linkChanges) command(kind replica.ProposalKind, changes []replica.Proposal) *metapb.Command {
	self, incarnation := uint32(c.self), c.incarnation.Load()
	switch kind {
	case replica.Rejoined:
		all := convertChanges(changes, func(p replica.Proposal) *metapb.Rejoined {
			return &metapb.Rejoined{Gmap: p.Link.GMap, Position: p.Link.Position, Ver: p.Ver, Member: uint32(p.Member)}
		})
		all[0].More = all[1:]
		return meta.Command(all[0])
	case replica.Filled:
		all := convertChanges(changes, func(p replica.Proposal) *metapb.Filled {
			return &metapb.Filled{Gmap: p.Link.GMap, Position: p.Link.Position, Ver: p.Ver, Member: uint32(p.Member), Incarnation: incarnation}
		})
		all[0].More = all[1:]
		return meta.Command(all[0])
	case replica.Fenced:
		all := convertChanges(changes, func(p replica.Proposal) *metapb.FenceConfirm {
			return &metapb.FenceConfirm{Gmap: p.Link.GMap, Position: p.Link.Position, Ver: p.Ver, Member: uint32(p.Member)}
		})
		all[0].More = all[1:]
		return meta.Command(all[0])
	default: // Reopen
		all := convertChanges(changes, func(p replica.Proposal) *metapb.Reopen {
			return &metapb.Reopen{Gmap: p.Link.GMap, Position: p.Link.Position, Ver: p.Ver, Node: self, Incarnation: incarnation}
		})
		all[0].More = all[1:]
		return meta.Command(all[0])
	}
}

// convertChanges makes a part of a command of each change.
func convertChanges[C any](changes []replica.Proposal, part func(replica.Proposal) C) []C {
	out := make([]C, len(changes))
	for i, p := range changes {
		out[i] = part(p)
	}
	return out
}
