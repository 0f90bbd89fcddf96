package cluster

import (
	"errors"
	"sync/atomic"
	"time"

	"petal/cluster/brick"
	"petal/cluster/job"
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
	brick    meta.ID
	opened   uint64        // the number when the brick was opened
	advanced atomic.Uint64 // the number after the last advance, or 0; this process has reported no higher one
	due      atomic.Int32  // the number of advances that are still to begin
	writing  atomic.Bool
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

// sequenceJob returns the job that advances and reports the sequence numbers of this node's bricks.
func (n *Node) sequenceJob() job.Job {
	lease := n.times.Current().Lease
	items := func() []job.Item {
		due := false
		for _, b := range n.storage.Load().bricks {
			if b.TakeWritten() {
				b.sequence.due.Store(2) // the first advance may overtake a write that is not durable yet
			}
			due = due || b.sequence.due.Load() > 0 && b.Failed() == nil
		}
		s := n.State()
		return []job.Item{{Subject: "bricks", Name: "the record of the last writes to the bricks of node " + s.NameOf(n.self), Run: n.advanceSequences,
			Idle: !n.Leased() || !s.Supports(change.BrickSequences) || !due && n.unreportedSequences() == nil}}
	}
	return job.Job{Name: "revert-check", Local: true, Items: items, Every: sequenceLeases * lease, ReportAfter: 10 * sequenceLeases * lease, Scale: n.times}
}

// advanceSequences rewrites the superblocks that are due, and reports the numbers that the cluster state lacks. It leaves a drive that
// takes longer than a lease to its next call.
func (n *Node) advanceSequences(t *job.Task) error {
	var pending atomic.Int32
	for _, b := range n.storage.Load().bricks {
		if x := b.sequence; !x.writing.Load() && x.due.Load() > 0 {
			x.due.Add(-1)
			x.writing.Store(true)
			pending.Add(1)
			n.later(func() { // not n.run, because a drive that hangs must not keep Close from closing the other bricks
				if b.UpdateSuper(func(*brick.Super) error { return nil }) == nil { // an error fails the brick
					x.advanced.Store(b.Super().Sequence)
				}
				x.writing.Store(false)
				pending.Add(-1)
			})
		}
	}
	lease := n.times.Current().Lease
	for end := t.Now() + lease; pending.Load() > 0 && t.Now() < end; {
		if err := t.Sleep(lease / 100); err != nil {
			return err
		}
	}
	t.Postpone(time.Duration((len(n.State().DataNodes())-1)/sequenceNodes) * sequenceLeases * lease)
	bricks := n.unreportedSequences()
	if bricks == nil {
		return nil
	}
	cmd := meta.Command(&metapb.BrickSequences{Node: uint32(n.self), Incarnation: n.incarnation.Load(), Bricks: bricks})
	return n.proposeIn(t, cmd)
}

func (n *Node) unreportedSequences() (all []*metapb.BrickSequence) {
	for _, b := range n.storage.Load().bricks {
		x := b.sequence
		if sequence := x.advanced.Load(); b.Failed() == nil && sequence > x.recordedIn(n.State(), n) {
			all = append(all, &metapb.BrickSequence{Id: x.brick[:], Sequence: sequence})
		}
	}
	return all
}

// isSetBack reports whether s has a report under this process's incarnation that the process does not remember. Its machine was then
// reverted or copied together with its memory.
func (n *Node) isSetBack(s *meta.State) bool {
	if st := n.storage.Load(); st != nil {
		for _, b := range st.bricks {
			if x := b.sequence; x.recordedIn(s, n) > max(x.opened, x.advanced.Load()) {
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
