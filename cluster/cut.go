package cluster

import (
	"context"
	"errors"
	"time"

	"petal/cluster/barrier"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// CutDisk says what a cut makes of a disk.
type CutDisk struct {
	Disk     string
	Snapshot string // the name of what the disk was; empty: nothing has it any more
	BackTo   string // the snapshot as which the disk goes on; empty: as it is

	// TakenFrom is another disk of the family whose snapshot BackTo is, until it becomes
	// this one's.
	TakenFrom string

	Replica ReplicaRule // the zero one: if the disk goes back, it is no replica

	// OfCut and Created say when a snapshot was made that came from elsewhere. Zero: now.
	OfCut   meta.ID
	Created time.Time
}

// Snapshot makes snapshots of disks, all at one moment, or takes disks back to one. Writes
// wait for it, reads go on. Of two writes to any of the disks of which the second was
// sent after the first was acknowledged, what is cut off has the second only if it has the
// first. It is durable on return. If the nodes take too long the error is ErrBarrier or
// meta.ErrStale, and nothing has changed.
func (n *Node) Snapshot(ctx context.Context, disks []CutDisk, labels []string) (*meta.State, error) {
	return waitFor(ctx, func(done func(*meta.State, error)) { n.cut(meta.CallerOf(ctx), disks, labels, nil, done) })
}

// SnapshotAsync is Cut for callers that must not wait.
func (n *Node) SnapshotAsync(disks []CutDisk, labels []string, done func(*meta.State, error)) {
	n.cut("", disks, labels, nil, done)
}

// cut is SnapshotAsync. With between, readers wait, too, and the hold goes on after the cut: between makes
// a second one of it.
func (n *Node) cut(caller string, disks []CutDisk, labels []string, between func(*diskCut), done func(*meta.State, error)) {
	id := n.newID()
	c := &diskCut{n: n, caller: caller, cmd: &metapb.Cut{Cut: id[:], Labels: labels, HoldOn: between != nil}, between: between, done: done}
	hold := &metapb.Hold{Cut: id[:], Reads: between != nil}
	s := n.State()
	for _, x := range disks {
		d := s.Disk(x.Disk)
		if d == nil {
			done(nil, meta.NoDisk(x.Disk))
			return
		}
		from, err := d, s.CheckCut(d, x.Snapshot, "")
		if x.TakenFrom != "" {
			from = s.Disk(x.TakenFrom)
		}
		if err == nil && from == nil {
			err = meta.NoDisk(x.TakenFrom)
		}
		if err == nil {
			err = s.CheckCut(from, "", x.BackTo)
		}
		if err != nil {
			done(nil, err)
			return
		}
		hold.Disks = append(hold.Disks, d.ID[:])
		c.disks = append(c.disks, d.ID)
		cut := &metapb.CutDisk{Disk: d.ID[:], Snapshot: x.Snapshot, BackTo: x.BackTo, Replica: x.Replica}
		if x.OfCut != (meta.ID{}) {
			cut.OfCut, cut.CreatedMs = x.OfCut[:], x.Created.UnixMilli()
		}
		if from != d {
			cut.TakenFrom = from.ID[:]
		}
		c.cmd.Disks = append(c.cmd.Disks, cut)
	}
	c.probe(s, func(err error) { // else writes would wait only to learn that some node does not answer
		if err != nil {
			done(nil, err)
			return
		}
		n.ProposeAsync(meta.Command(hold), func(s *meta.State, err error) {
			if err != nil {
				done(nil, err)
				return
			}
			c.settle(s)
		})
	})
}

// diskCut is a cut under way.
type diskCut struct {
	n       *Node
	caller  string // for the events; see meta.WithCaller
	disks   []meta.ID
	cmd     *metapb.Cut
	between func(*diskCut) // nil: with this cut it is done
	done    func(*meta.State, error)

	barriers []*barrier.Barrier
}

// byGMap returns the disks in groups that have the same placement. Those that are gone are left out.
func (c *diskCut) byGMap(s *meta.State) (groups [][]meta.ID) {
	at := map[uint32]int{}
	for _, id := range c.disks {
		d := s.DiskByID(id)
		if d == nil {
			continue
		}
		gmap := s.Family(d.Family).GMap
		if _, seen := at[gmap]; !seen {
			at[gmap], groups = len(groups), append(groups, nil)
		}
		groups[at[gmap]] = append(groups[at[gmap]], id)
	}
	return groups
}

// probe waits for the barrier of one disk in each placement: the same members answer for all.
func (c *diskCut) probe(s *meta.State, done func(error)) {
	groups := c.byGMap(s)
	for i := range groups {
		groups[i] = groups[i][:1]
	}
	c.awaitBarriers(s, groups, done)
}

// settle waits until all that the disks were sent before the hold is committed.
func (c *diskCut) settle(s *meta.State) {
	c.awaitBarriers(s, c.byGMap(s), func(err error) {
		if err != nil {
			c.giveUp(err)
			return
		}
		c.finish()
	})
}

// awaitBarriers waits until nothing can newly take effect that was admitted to the disks under
// an older vver than that of s. Each group has one barrier.
func (c *diskCut) awaitBarriers(s *meta.State, groups [][]meta.ID, done func(error)) {
	c.barriers = make([]*barrier.Barrier, len(groups))
	through := whenAll(len(groups)+1, done)
	defer through(nil) // there may be none
	for i, disks := range groups {
		c.n.barriers.Raise(s, disks, c.n.opt.Times.Admission, func(b *barrier.Barrier, err error) {
			c.barriers[i] = b
			through(err)
		})
	}
}

// finish proposes the cut. If a link has changed since a barrier was complete, all of them
// are asked again: the hold lasts still, or the leader has given it up.
func (c *diskCut) finish() {
	s := c.n.State()
	c.cmd.Versions = nil
	for _, b := range c.barriers {
		d := s.DiskByID(b.Disk)
		if d == nil {
			continue
		}
		if len(b.Missing(s)) > 0 {
			c.settle(s)
			return
		}
		gmap := s.Family(d.Family).GMap
		c.cmd.Versions = append(c.cmd.Versions, &metapb.GMapVersions{Gmap: gmap, Sum: s.Versions(gmap)})
	}
	c.n.ProposeAsync(meta.CommandBy(c.caller, c.cmd), func(s *meta.State, err error) {
		switch {
		case errors.Is(err, meta.ErrNotYet):
			c.settle(c.n.State())
		case err != nil:
			c.giveUp(err)
		case c.between != nil:
			c.between(c)
		default:
			c.done(s, nil)
		}
	})
}

// giveUp lets the writes go on. If that is not heard, the leader does it.
func (c *diskCut) giveUp(err error) {
	c.n.ProposeAsync(meta.Command(&metapb.ReleaseHold{Cut: c.cmd.Cut}), func(*meta.State, error) { c.done(nil, err) })
}

// DeleteSnapshot removes a snapshot of a disk. Its clones stay, and space that nobody else
// needs is freed in the background.
func (n *Node) DeleteSnapshot(ctx context.Context, disk, name string) error {
	_, err := n.Propose(ctx, meta.Command(&metapb.DeleteSnapshot{Disk: disk, Name: name}))
	return err
}
