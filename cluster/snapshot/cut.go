package snapshot

import (
	"context"
	"errors"
	"time"

	"petal/cluster/barrier"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
)

// CutDisk describes the part of a cut that concerns one disk.
type CutDisk struct {
	Disk     string
	ID       meta.ID // if not zero, it selects the disk, whose name may have changed
	Snapshot string  // name for the disk's contents before the cut; if empty, no snapshot keeps them
	BackTo   string  // snapshot to which the disk is rolled back; if empty, the disk keeps its contents

	// TakenFrom names another disk of the same family that owns the snapshot BackTo. The cut transfers the snapshot
	// from that owner to the disk that is rolled back.
	TakenFrom string

	Replica metapb.ReplicaRule // with the zero value, a disk that is rolled back must not be a replica

	BeforeShrink bool // the disk's contents go into the trash, if that is on; a rollback does so without being asked
	Permanently  bool // the contents before a rollback do not go into the trash

	// OfCut and Created identify the cut that originally created the snapshot, if the snapshot was received
	// from another disk or cluster. They are zero for a new snapshot.
	OfCut   meta.ID
	Created time.Time

	// SourceLost, if not nil, is disks.Loss.LostSince of the source of a received snapshot. It needs change.TravellingLoss.
	SourceLost       *time.Time
	SourceLastWrites bool // disks.Loss.LastWrites of that source
}

// Take takes snapshots of disks, all at the same moment, or rolls disks back. Meanwhile, writes to the disks
// wait and reads continue. The snapshots are consistent with each other: if they contain a write, they also
// contain every write to these disks that was acknowledged before that write was sent.
//
// The result is durable on return. If the nodes take too long, the error is job.Temporary and nothing has changed.
func (m *Manager) Take(ctx context.Context, disks []CutDisk, labels []string) (*meta.State, error) {
	return m.TakeIf(ctx, disks, labels, nil)
}

// TakeIf is Take with a condition. If check is not nil, reads wait too, and TakeIf calls check in another goroutine once no new
// command can reach the disks. An error of check cancels the cut and is returned. The time that check takes counts towards
// the limit of the hold, Times.Admission.
func (m *Manager) TakeIf(ctx context.Context, disks []CutDisk, labels []string, check func() error) (*meta.State, error) {
	s := m.c.State()
	if err := s.CheckNames(ctx); err != nil {
		return nil, err
	}
	if s.SetAside(m.c.Self) { // a barrier needs a lease
		return nil, change.Refuse(change.ErrNotYet, "node "+s.NameOf(m.c.Self), "it is set aside, and serves no disks", "run the command on another node")
	}
	return job.Wait(ctx, func(done func(*meta.State, error)) {
		(&cut{m: m, caller: change.CallerOf(ctx), cmd: &metapb.Cut{Labels: labels}, check: check, done: done}).begin(s, disks)
	})
}

// TakeAsync is Take for callers that must not block.
func (m *Manager) TakeAsync(disks []CutDisk, labels []string, done func(*meta.State, error)) {
	(&cut{m: m, cmd: &metapb.Cut{Labels: labels}, done: done}).begin(m.c.State(), disks)
}

// Delete deletes a snapshot of a disk. Its clones stay, and the space that nothing else needs is freed in the
// background. The deletion is durable on return.
func (m *Manager) Delete(ctx context.Context, disk, name string) error {
	cmd := meta.Command(&metapb.DeleteSnapshot{Disk: disk, Name: name})
	if err := m.c.State().Prepare(ctx, cmd); err != nil {
		return err
	}
	_, err := job.Wait(ctx, func(done func(*meta.State, error)) { m.c.Propose(cmd, done) })
	return err
}

// cut is a cut in progress. It has these steps:
//
//	probe the members -> hold writes -> wait for the writes in flight (settle) -> check -> propose the cut (commit)
//
// With cmd.HoldOn, reads are held too, and the hold continues after the cut.
type cut struct {
	m      *Manager
	caller string // who requested the cut, for the event log; see change.WithCaller
	cmd    *metapb.Cut
	check  func() error // see TakeIf; usually nil
	done   func(*meta.State, error)

	disks    []meta.ID
	barriers []*barrier.Barrier
}

// begin checks the request and starts the cut. It looks up the names of the disks in s; all later steps use their IDs.
func (c *cut) begin(s *meta.State, disks []CutDisk) {
	id := c.m.c.NewID()
	c.cmd.Cut = id[:]
	hold := &metapb.Hold{Cut: id[:], Reads: c.cmd.HoldOn || c.check != nil}
	for _, x := range disks {
		encoded, err := x.encode(s)
		if err != nil {
			c.done(nil, err)
			return
		}
		c.cmd.Disks, c.disks = append(c.cmd.Disks, encoded), append(c.disks, meta.ID(encoded.Disk))
		hold.Disks = append(hold.Disks, encoded.Disk)
	}
	c.probe(s, func(err error) {
		if err != nil {
			c.done(nil, err)
			return
		}
		c.m.c.Propose(meta.CommandBy(c.caller, hold), func(s *meta.State, err error) {
			if err != nil {
				c.done(nil, err)
				return
			}
			c.settle(s)
		})
	})
}

// encode checks x against the state, and converts it for the Cut command.
func (x CutDisk) encode(s *meta.State) (*metapb.CutDisk, error) {
	d := s.DiskOrEntry(x.Disk)
	if x.ID != (meta.ID{}) {
		d = s.DiskByID(x.ID)
	}
	if d == nil || d.Trash != nil && x != (CutDisk{Disk: x.Disk, ID: x.ID}) { // a disk in the trash can only get a new epoch
		return nil, disks.NoDisk(x.Disk)
	}
	if err := s.CheckCut(d, x.Snapshot, ""); err != nil {
		return nil, err
	}
	p, owner := &metapb.CutDisk{Disk: d.ID[:], Snapshot: x.Snapshot, BackTo: x.BackTo, Replica: x.Replica, BeforeShrink: x.BeforeShrink}, d
	if x.BackTo != "" || x.BeforeShrink {
		p.Trash = s.TrashRule(x.Permanently)
	}
	if x.TakenFrom != "" {
		if owner = s.Disk(x.TakenFrom); owner == nil {
			return nil, disks.NoDisk(x.TakenFrom)
		}
	}
	if owner != d {
		p.TakenFrom = owner.ID[:]
	}
	if x.OfCut != (meta.ID{}) {
		p.OfCut, p.CreatedMs = x.OfCut[:], x.Created.UnixMilli()
	}
	if since := x.SourceLost; since != nil {
		if p.SourceLostMs = new(int64(0)); !since.IsZero() {
			*p.SourceLostMs, p.SourceLastWrites = max(since.UnixMilli(), 1), x.SourceLastWrites
		}
	}
	return p, s.CheckCut(owner, "", x.BackTo)
}

// byGMap groups the disks by their gmap. It leaves out disks that have been deleted.
func (c *cut) byGMap(s *meta.State) (groups [][]meta.ID) {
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

// probe checks that all members answer, so that writes are not held for a cut that will fail. It probes one
// disk of each gmap, because the same members answer for all disks of a gmap.
func (c *cut) probe(s *meta.State, done func(error)) {
	groups := c.byGMap(s)
	for i := range groups {
		groups[i] = groups[i][:1]
	}
	c.awaitBarriers(s, groups, done)
}

// settle waits until all writes that were admitted before the hold are committed, and then commits the cut.
func (c *cut) settle(s *meta.State) {
	decide := func(err error) {
		if err != nil {
			c.abort(err)
			return
		}
		c.commit()
	}
	c.awaitBarriers(s, c.byGMap(s), func(err error) {
		if err == nil && c.check != nil {
			go func() { decide(c.check()) }()
			return
		}
		decide(err)
	})
}

// awaitBarriers raises one barrier for each group, and waits for all of them.
func (c *cut) awaitBarriers(s *meta.State, groups [][]meta.ID, done func(error)) {
	c.barriers = make([]*barrier.Barrier, len(groups))
	job.Join(len(groups), func(i int, done func(error)) {
		c.m.c.Barriers.Raise(s, groups[i], c.m.c.Times.Current().Admission, func(b *barrier.Barrier, err error) {
			c.barriers[i] = b
			done(err)
		})
	}, done)
}

// commit proposes the cut. If a link has changed since its barrier completed, commit calls settle again. That
// cannot repeat forever, because the leader ends a hold that lasts too long.
func (c *cut) commit() {
	s := c.m.c.State()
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
	c.m.c.Propose(meta.CommandBy(c.caller, c.cmd), func(s *meta.State, err error) {
		switch {
		case errors.Is(err, change.ErrNotYet):
			c.settle(c.m.c.State())
		case err != nil:
			c.abort(err)
		default:
			c.done(s, nil)
		}
	})
}

// abort releases the hold. If the proposal to release it fails, the hold lasts until its time limit, and the leader
// then releases it.
func (c *cut) abort(err error) {
	c.m.c.Propose(meta.Command(&metapb.ReleaseHold{Cut: c.cmd.Cut}), func(*meta.State, error) { c.done(nil, err) })
}
