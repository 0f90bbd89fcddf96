package snapshot

import (
	"cmp"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
)

// Switch is a switch in progress. A switch replaces the data of a disk with a copy of that data. The copy may have
// another scheme or gmap. Hosts' reads and writes wait from BeginSwitch until End, but for at most Times.Admission.
// After that time the leader ends the hold, and End fails.
//
// After a switch the disk has the family, scheme and gmap of the copy, and the copy is gone. The disk keeps
// its ID, name, LUNs, reservations, size, schedules and snapshots.
type Switch struct {
	cut      *cut
	disk, to meta.ID
}

// BeginSwitch pauses the commands to a disk, and takes a snapshot with the given name. The argument "to"
// is the copy, a disk that is not in use and has the contents of an earlier snapshot. The caller must
// durably write the changes between the two snapshots to that copy, and call End.
//
// The cluster deletes the snapshot about 10 seconds after the switch. Until then the snapshot keeps the old family
// in existence, so that coordinators can ask the old heads whether unanswered writes took effect. The snapshot may
// also exist after a failure.
func (m *Manager) BeginSwitch(disk, to meta.ID, name string, done func(*Switch, error)) {
	s := m.c.State()
	d, other := s.DiskByID(disk), s.DiskByID(to)
	var err error
	switch {
	case d == nil:
		err = disks.NoDiskWithID(disk)
	case other == nil:
		err = disks.NoDiskWithID(to)
	default:
		err = cmp.Or(s.CheckSwitch(d, other), s.CheckConvertible(d)) // the first includes the second only after an upgrade is complete
	}
	if err != nil {
		done(nil, err)
		return
	}
	c := &cut{m: m, cmd: &metapb.Cut{Labels: []string{other.CopyLabel()}, HoldOn: true}}
	c.done = func(_ *meta.State, err error) { done(&Switch{c, d.ID, other.ID}, err) }
	c.begin(s, []CutDisk{{Disk: d.Name, Snapshot: name}})
}

// End completes the switch durably. The argument "copied" is the error from copying the changes; if it is not
// nil, End aborts the switch. After an error the disk continues with its old data; if the error is
// job.Temporary, another switch may succeed.
func (x *Switch) End(copied error, done func(error)) {
	c := x.cut
	c.done = func(_ *meta.State, err error) { done(err) }
	if copied != nil {
		c.abort(copied)
		return
	}
	c.cmd.HoldOn, c.cmd.Disks = false, []*metapb.CutDisk{{Disk: x.disk[:], Become: x.to[:]}}
	c.settle(c.m.c.State())
}
