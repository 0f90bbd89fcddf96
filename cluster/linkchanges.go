package cluster

import (
	"errors"
	"slices"
	"sync"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
)

// linkChanges batches the changes that this node proposes for its links. A disk has about a hundred links,
// and the failure of a node affects them all. For each kind of change, at most one command is in flight. The
// next command carries all changes that were queued meanwhile.
type linkChanges struct {
	*base

	mu   sync.Mutex
	next map[replica.ProposalKind][]replica.Proposal // queued changes; the entry exists while a command is in flight
}

// linkChangesMax limits the number of changes in one command.
const linkChangesMax = 1000

// propose queues a change. The replica.Server repeats the call until the change appears in the cluster state.
func (c *linkChanges) propose(p replica.Proposal) {
	if p.Kind == replica.Complain { // the caller may be in a callback of the raft group, so the complaint is deferred
		c.later(func() { c.group.Complain(p.Link, p.Ver, p.By, p.Member) })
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

// abandonRejoins asks for new versions of the links whose rejoining members are down. The leader refuses to add such a member, but
// the head waits for it with every write until the version changes (R9).
func (c *linkChanges) abandonRejoins(refused []replica.Proposal) {
	s := c.State()
	for _, p := range refused {
		if nodes := s.LinkNodes(p.Link); int(p.Member) < len(nodes) {
			if node := s.Node(nodes[p.Member]); node != nil && !node.Down.IsZero() {
				p.Kind = replica.Reopen
				c.propose(p)
			}
		}
	}
}

// proposeBatch proposes the queued changes of a kind, and repeats until the queue is empty.
func (c *linkChanges) proposeBatch(kind replica.ProposalKind) {
	c.mu.Lock()
	all := c.next[kind]
	if len(all) == 0 {
		delete(c.next, kind)
		c.mu.Unlock()
		return
	}
	now := min(len(all), linkChangesMax)
	if !c.State().Supports(change.LinkBatches) {
		now = 1
	}
	c.next[kind] = all[now:]
	c.mu.Unlock()
	c.ProposeAsync(c.command(kind, all[:now]), func(_ *meta.State, err error) {
		if err != nil {
			c.opt.Log.Info("the cluster has not accepted this node's report on the state of its copies", "link", all[0].Link, "links", now, "change", kind,
				"error", err)
		}
		if kind == replica.Rejoined && errors.Is(err, change.ErrNotYet) {
			c.abandonRejoins(all[:now])
		}
		c.later(func() { c.proposeBatch(kind) })
	})
}

// command returns one command for several changes of a kind. The field More of the first change holds the
// others.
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
			return &metapb.Filled{Gmap: p.Link.GMap, Position: p.Link.Position, Ver: p.Ver, Member: uint32(p.Member), Incarnation: incarnation, Lost: p.Lost}
		})
		all[0].More = all[1:]
		return meta.Command(all[0])
	case replica.Fenced:
		all := convertChanges(changes, func(p replica.Proposal) *metapb.FenceConfirm {
			return &metapb.FenceConfirm{Gmap: p.Link.GMap, Position: p.Link.Position, Ver: p.Ver, Member: uint32(p.Member)}
		})
		all[0].More = all[1:]
		return meta.Command(all[0])
	case replica.Diverged:
		all := convertChanges(changes, func(p replica.Proposal) *metapb.Diverged {
			return &metapb.Diverged{Gmap: p.Link.GMap, Position: p.Link.Position, Ver: p.Ver, Member: uint32(p.Member), Lost: p.Lost}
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

func convertChanges[C any](changes []replica.Proposal, part func(replica.Proposal) C) []C {
	out := make([]C, len(changes))
	for i, p := range changes {
		out[i] = part(p)
	}
	return out
}
