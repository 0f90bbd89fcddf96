package cluster

import (
	"errors"
	"slices"
	"strings"

	"petal/cluster/brick"
	"petal/cluster/keeper"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/shard"
	"petal/placement"
)

// storage holds a node's open bricks and the services that use them. It is immutable.
type storage struct {
	bricks  []openBrick // sorted by number; may be empty
	removed []openBrick // no longer in use, and about to be closed
	replica *replica.Server
	shards  *shard.Service
	keeper  *keeper.Keeper
}

type openBrick struct {
	*brick.Brick
	conf     *configuredBrick
	number   uint32 // number in the cluster state
	probe    *driveProbe
	sequence *superSequence
}

// localBricks implements volume.Brick for all bricks of this node.
type localBricks struct{ n *Node }

// Failed implements volume.Brick. If a link is moving between two bricks of this node, the failure of one
// brick is ignored as long as the other has a complete copy.
func (l localBricks) Failed(link placement.LinkID) error {
	for _, b := range l.n.storage.Load().bricks {
		if err := b.Failed(); err != nil && l.needs(link, b.number) {
			return err
		}
	}
	return nil
}

// AwaitRoom implements volume.Brick.
func (l localBricks) AwaitRoom(link placement.LinkID) func(done func()) {
	for _, b := range l.n.storage.Load().bricks {
		if !b.Backlog().Full() {
			continue
		}
		if _, on := l.n.State().MemberOn(link, placement.Brick{Server: l.n.self, Number: b.number}); on {
			return b.Backlog().AwaitRoom
		}
	}
	return nil
}

// needs reports whether a link is on the brick, and this node has no complete copy of the link on another
// brick.
func (l localBricks) needs(link placement.LinkID, brick uint32) bool {
	s := l.n.State()
	m, on := s.MemberOn(link, placement.Brick{Server: l.n.self, Number: brick})
	info := s.LinkInfo(link)
	return on && info.InSync&^info.Filling&info.On(l.n.self).Without(m) == 0
}

func (l localBricks) Missing(link placement.LinkID) error {
	s := l.n.State()
	node := s.Node(l.n.self)
	if node == nil {
		return nil
	}
	on := node.Brick(s.BrickOf(link, l.n.self))
	if !l.needs(link, on.Number) || l.n.brickAt(on.Number) != nil {
		return nil
	}
	return l.n.bricks.whyNotOpen(&on)
}

func (l localBricks) Usage(f placement.Family, n placement.Epoch) (sum int64) {
	for _, b := range l.n.storage.Load().bricks {
		sum += b.Usage(f, n)
	}
	return sum
}

// brickFailed records the permanent failure of a brick in the cluster state, so that other members take over
// its links.
func (n *Node) brickFailed(number uint32, err error) {
	n.opt.Log.Error("brick failed; the node continues to serve without it", "brick", number, "error", err)
	n.later(func() { n.reportBrickFailed(n.incarnation.Load(), number, err) })
}

func (n *Node) reportBrickFailed(incarnation uint64, number uint32, why error) {
	if n.ctx.Err() != nil || incarnation == 0 {
		return // the node is still starting, and serve will report the failure
	}
	if n.group.Status().Superseded {
		return // this process sends nothing
	}
	cmd := &metapb.BrickFailed{Node: uint32(n.self), Incarnation: incarnation, Brick: number, Why: strings.ToValidUTF8(why.Error(), "?"),
		Locked: errors.Is(why, layout.ErrDriveLocked) && n.State().Supports(change.EncryptedBricks)}
	cmd.NoSpace = LacksOnlySpace(why) && n.State().Supports(change.FullBricks)
	cmd.JournalFailed = !cmd.NoSpace && errors.As(why, new(*brick.JournalError)) && n.State().Supports(change.DriveClasses)
	n.proposeUntilDecided(meta.Command(cmd), func(_ *meta.State, err error) {
		if err != nil {
			n.opt.Log.Error("could not record the failure of a brick in the cluster state", "brick", number, "error", err)
		}
	})
}

// has reports whether this node has opened all its bricks that hold links of the gmap.
func (s *storage) has(state *meta.State, self placement.NodeID, gmap uint32) bool {
	for _, b := range state.Node(self).AllBricks() {
		open := slices.ContainsFunc(s.bricks, func(o openBrick) bool { return o.number == b.Number })
		if !open && slices.ContainsFunc(state.LinksOn(self, b.Number), func(l placement.LinkID) bool { return l.GMap == gmap }) {
			return false
		}
	}
	return true
}

// AddBricks opens, in the background, the bricks of list that are new or could not be opened before. Open
// bricks stay open. Status reports the outcome. Calls must not overlap.
func (n *Node) AddBricks(list []BrickOptions) {
	n.AddBricksIn(list, func(o *BrickOptions) BrickEnv { return lazyBrickEnv(o, n.opt.Log) })
}

// AddBricksIn is like AddBricks, for a node that OpenWith has opened. env returns the storage of a brick.
func (n *Node) AddBricksIn(list []BrickOptions, env func(*BrickOptions) BrickEnv) {
	n.openAdded(n.bricks.update(list, env))
}

// openAdded opens newly configured bricks once the node has started.
func (n *Node) openAdded(fresh []*configuredBrick) {
	if len(fresh) == 0 {
		return
	}
	n.run(func() {
		if !n.env.Manual {
			select {
			case <-n.ready:
			case <-n.ctx.Done():
			}
		}
		if n.Started() {
			_ = n.openBricks(n.incarnation.Load(), n.examineBricks()) // a brick that does not open causes an error only while the node starts
		}
	})
}

func withoutBrick(list []openBrick, b openBrick) []openBrick {
	return slices.DeleteFunc(slices.Clone(list), func(o openBrick) bool { return o.conf == b.conf })
}

// closeRemoved closes a brick that was removed from the cluster state, once the data of its links has been
// discarded.
func (n *Node) closeRemoved(b openBrick) {
	if b.Failed() == nil && len(b.Links()) > 0 {
		return // the caller tries again
	}
	n.bricks.markClosing(b.conf)
	n.applying.Lock()
	st := *n.storage.Load()
	st.bricks = withoutBrick(st.bricks, b)
	st.removed = append(slices.Clip(st.removed), b)
	n.storage.Store(&st)
	st.replica.Remove(b.number)
	n.applying.Unlock()
	n.run(n.reclaimer.restart)
	// Delay the closing, because callers that have just loaded the previous value of n.storage may still use
	// the brick.
	n.env.Clock.AfterFunc(n.times.Current().Admission, func() {
		n.run(func() {
			n.applying.Lock()
			st := *n.storage.Load()
			st.removed = withoutBrick(st.removed, b)
			n.storage.Store(&st)
			n.applying.Unlock()
			// Clear the link versions, so that the brick is treated as new if it is added again. The superblock of a
			// failed brick cannot be updated. In that case the error is only logged.
			marks := b.UpdateSuper(func(s *brick.Super) error { clear(s.Links); return nil })
			err := errors.Join(marks, b.Close())
			n.opt.Log.Info("brick closed", "path", b.conf.Path, "error", err)
			n.openAdded(n.bricks.removeClosed(b.conf))
		})
	})
}
