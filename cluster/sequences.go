package cluster

import (
	"errors"
	"sync/atomic"
	"time"

	"petal/cluster/brick"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
)

// An image of a brick from the node's current start has the expected incarnation. To expose such images (R14), the node
// periodically rewrites the superblock of each brick that has taken writes, and then records its sequence number in the cluster state.

// Every brick of the cluster stores each change of the state. The interval between a node's reports therefore grows with the cluster: it
// is sequenceLeases lease times for every sequenceNodes data nodes.
const (
	sequenceLeases = 15
	sequenceNodes  = 8
)

// superSequence tracks the sequence number of an open brick's superblock without waiting for the drive.
type superSequence struct {
	brick   meta.ID
	durable atomic.Uint64 // the brick has at least this number, and this process has reported no higher one
	writing atomic.Bool
}

func newSuperSequence(super *brick.Super) *superSequence {
	x := &superSequence{brick: super.Brick}
	x.durable.Store(super.Sequence)
	return x
}

// recordedIn returns the number that s has for the brick under the given incarnation of its node, or 0.
func (x *superSequence) recordedIn(s *meta.State, n *Node) uint64 {
	if node := s.Node(n.self); node != nil {
		if b, _ := node.BrickWithID(x.brick); b.Confirmed == n.incarnation.Load() {
			return b.Sequence
		}
	}
	return 0
}

// sequenceToReport returns the sequence number of a superblock for a command, or 0 while older nodes would ignore it.
func sequenceToReport(s *meta.State, sequence uint64) uint64 {
	if !s.Supports(change.BrickSequences) {
		return 0
	}
	return sequence
}

// advanceSequencesLater calls advanceSequences once per interval until the node closes.
func (n *Node) advanceSequencesLater() {
	groups := max(1, (len(n.State().DataNodes())+sequenceNodes-1)/sequenceNodes)
	n.env.Clock.AfterFunc(time.Duration(groups)*sequenceLeases*n.times.Current().Lease, func() {
		if n.ctx.Err() == nil {
			n.run(n.advanceSequences)
			n.advanceSequencesLater()
		}
	})
}

// advanceSequences rewrites the superblocks of the bricks that have taken writes, and reports the numbers that the cluster state lacks. If a
// drive is slow or the proposal fails, a later call makes the report.
func (n *Node) advanceSequences() {
	if !n.Leased() || !n.State().Supports(change.BrickSequences) {
		return
	}
	bricks := n.storage.Load().bricks
	var writes []<-chan struct{}
	for _, b := range bricks {
		if x := b.sequence; !x.writing.Load() && b.TakeWritten() {
			x.writing.Store(true)
			done := make(chan struct{})
			writes = append(writes, done)
			n.later(func() { // not n.run, because a drive that hangs must not keep Close from closing the other bricks
				defer close(done)
				defer x.writing.Store(false)
				if b.UpdateSuper(func(*brick.Super) error { return nil }) == nil { // an error fails the brick
					x.durable.Store(b.Super().Sequence)
				}
			})
		}
	}
	n.awaitDrives(1, writes...)
	cmd := &metapb.BrickSequences{Node: uint32(n.self), Incarnation: n.incarnation.Load()}
	for _, b := range bricks {
		x := b.sequence
		if sequence := x.durable.Load(); b.Failed() == nil && sequence > x.recordedIn(n.State(), n) {
			cmd.Bricks = append(cmd.Bricks, &metapb.BrickSequence{Id: x.brick[:], Sequence: sequence})
		}
	}
	if len(cmd.Bricks) > 0 {
		n.proposeIfAny(meta.Command(cmd))
	}
}

// isSetBack reports whether s has a report under this process's incarnation that the process does not remember. Its machine was then
// reverted or copied together with its memory.
func (n *Node) isSetBack(s *meta.State) bool {
	if st := n.storage.Load(); st != nil {
		for _, b := range st.bricks {
			if b.sequence.recordedIn(s, n) > b.sequence.durable.Load() {
				return true
			}
		}
	}
	return false
}

// failIfSetBack fails all bricks if isSetBack is true. Further changes of their superblocks would raise the sequence numbers, and could
// hide from the next start that they are old.
func (n *Node) failIfSetBack(s *meta.State) {
	if n.isSetBack(s) {
		for _, b := range n.storage.Load().bricks {
			b.Fail(errors.New("this machine was reverted to a snapshot, or is a copy of another one"))
		}
	}
}
