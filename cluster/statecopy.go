package cluster

import (
	"sync/atomic"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/placement"
)

// stateSource implements brick.StateSource, from which a brick gets the cluster state in order to keep a
// copy. applyState makes each new state available here before any part of the node acts on it. The brick's
// copy is therefore never older than the state on which the brick's writes depend.
type stateSource struct {
	n    *Node
	path string // of the brick
}

func (x stateSource) Index() uint64 { return x.n.State().Index() }

func (x stateSource) Whole() ([]byte, uint64, error) {
	s := x.n.State()
	data, err := s.EncodeCopy()
	return data, s.Index(), err
}

func (x stateSource) Changes(after uint64) ([]byte, uint64) {
	s := x.n.State()
	return x.n.group.EncodeChanges(after, s), s.Index()
}

// Lagging implements brick.StateSource. Administrators see the outcome as BrickStatus.StateCopyStale.
func (x stateSource) Lagging(why error) {
	if why != nil {
		x.n.opt.Log.Warn("a brick has no room for its copy of the cluster state", "path", x.path, "error", why)
	}
}

// highestIndexSeen returns the highest state index that any brick of a node has recorded. It skips unreadable
// and foreign bricks, and those that do not respond. They are checked when they are opened.
func highestIndexSeen(b *base, cluster meta.ID) (index uint64) {
	reached := make([]atomic.Uint64, len(b.env.Bricks))
	var reads []<-chan struct{}
	for i, e := range b.env.Bricks {
		reads = append(reads, b.onDrive(func() { reached[i].Store(indexSeen(e, cluster, b.self)) }))
	}
	b.awaitDrives(stallLeases, reads...)
	for i := range reached {
		index = max(index, reached[i].Load())
	}
	return index
}

// indexSeen returns the highest state index that a brick has recorded. It returns 0 if the brick is
// unreadable or belongs to another node.
func indexSeen(b BrickEnv, cluster meta.ID, self placement.NodeID) uint64 {
	super, err := brick.Peek(b.FS)
	if err != nil || super.Cluster != cluster || super.Server != uint32(self) {
		return 0
	}
	c, _ := brick.ReadState(b.FS, super.Brick)
	return c.Reached
}

// closedBrick is a brick that is not open, with its copy of the cluster state.
type closedBrick struct {
	opt     brick.Options
	super   *brick.Super
	state   *meta.State // nil if there is no usable copy
	reached uint64      // highest state index that the brick has recorded
	damage  error       // why the copy, or a part of it, cannot be read
}

func readClosedBrick(o brick.Options, super *brick.Super) closedBrick {
	c, err := brick.ReadState(o.FS, super.Brick)
	b := closedBrick{opt: o, super: super, reached: c.Reached, damage: err}
	if c.Whole != nil {
		if b.state, err = meta.DecodeCopy(c.Whole, c.Changes); err != nil {
			b.damage = err
		}
	}
	return b
}

// current reports whether the brick's copy of the state appears to describe all the brick's data. The copy
// can be outdated, for example because a version of petal that keeps no copy has used the brick in the
// meantime.
func (b *closedBrick) current() bool {
	if b.state == nil || b.damage != nil || b.reached > b.state.Index() {
		return false
	}
	node := b.state.Node(placement.NodeID(b.super.Server))
	return node != nil && node.Incarnation >= uint64(b.super.Incarnation)
}

// checkNotOlder refuses a brick whose data depends on a later state than s (R14). s must be up to
// date. If the brick has no current copy of the state, checkNotOlder looks for data that s does not list.
func checkNotOlder(s *meta.State, o brick.Options, super *brick.Super) error {
	b := readClosedBrick(o, super)
	if b.state != nil {
		if err := s.CheckNotOlder(b.state); err != nil {
			return err
		}
	}
	if b.current() || super.Incarnation == 0 {
		return nil
	}
	held := disks.Holdings{}
	_ = brick.Survey(o, func(placement.Family) bool { return false }, held.Add) // opening the brick reports what is wrong with it
	if len(s.Unknown(held)) > 0 {
		return layout.OlderThanBricks("the bricks hold data of disks or snapshots that were created after it was saved")
	}
	return nil
}
