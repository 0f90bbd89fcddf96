package snapshot

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"petal/cluster/barrier"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/volume"
	"petal/placement"
)

// A copy by reference has two steps (docs/internals/protocol.md, References):
//
//	SourceAsync   finds or takes a snapshot, the source, that has the current contents of the source range
//	ReferAsync    makes the destination range read from that snapshot
//
// Either step may decline, and the caller then copies the data.

// Range is N bytes of a disk at the offset Off.
type Range struct{ Off, N uint64 }

// SourceAsync finds or takes a snapshot of a disk, and calls done with its name. In the given ranges, the
// snapshot has the contents that the disk had at some moment during the call. The name is empty if
// SourceAsync declines. The snapshot exists for at least half of disks.SourceLife, unless an administrator
// deletes it, or it is an older one whose last reference ends.
func (m *Manager) SourceAsync(disk meta.ID, ranges []Range, done func(snapshot string)) {
	m.findSource(disk, ranges, func(name string) {
		if name != "" {
			done(name)
			return
		}
		m.cutForCopies(disk, func() { m.findSource(disk, ranges, done) })
	})
}

// findSource calls done with the name of the disk's latest source if that source can be reused, and otherwise
// with the empty name. A source can be reused if it is recent or still referenced, and the ranges have not
// been written since it was taken.
func (m *Manager) findSource(disk meta.ID, ranges []Range, done func(snapshot string)) {
	s := m.c.State()
	x := latestSource(s, disk)
	v, err := m.c.Volumes.Volume(s, disk)
	if x == nil || err != nil || m.c.Wall().Sub(x.Created).Abs() > disks.SourceLife/2 && s.Referenced()[disks.Source{Disk: disk, Snapshot: x.Name}] == 0 {
		done("")
		return
	}
	var next func(bool)
	next = func(same bool) {
		switch {
		case !same:
			done("")
		case len(ranges) == 0:
			done(x.Name)
		case ranges[0].Off+ranges[0].N > x.Size:
			done("")
		default:
			r := ranges[0]
			ranges = ranges[1:]
			v.Untouched(x.Epoch, r.Off, r.N, next)
		}
	}
	next(true)
}

// latestSource returns the latest source snapshot from which a disk's current epoch descends, or nil if there
// is none or the disk cannot copy by reference.
func latestSource(s *meta.State, disk meta.ID) *disks.Snapshot {
	d := s.DiskByID(disk)
	if !s.CopiesByMap(d) {
		return nil
	}
	lineage := s.Family(d.Family).Lineage(d.Epoch)
	for _, x := range slices.Backward(s.Sources(disk)) {
		if !x.Ending && x.Family == d.Family && slices.Contains(lineage, x.Epoch) {
			return x
		}
	}
	return nil
}

// cutForCopies takes a new source snapshot of a disk if that is allowed, and calls done in any case. The sources of
// a disk are taken at least five lease times apart, because each snapshot delays the disk's writes.
func (m *Manager) cutForCopies(disk meta.ID, done func()) {
	s, now := m.c.State(), m.c.Wall()
	d, sources := s.DiskByID(disk), s.Sources(disk)
	recent := func(x *disks.Snapshot) bool { return now.Sub(x.Created).Abs() < 5*m.c.Times.Current().Lease }
	if !s.CopiesByMap(d) || len(sources) >= disks.MaxSources || slices.ContainsFunc(sources, recent) {
		done()
		return
	}
	m.mu.Lock()
	m.sourceCuts[disk] = append(m.sourceCuts[disk], done)
	first := len(m.sourceCuts[disk]) == 1
	m.mu.Unlock()
	if !first {
		return
	}
	id := m.c.NewID() // the name must be unique, so that an old copy token cannot match a later snapshot
	name := fmt.Sprintf("offload-%s-%x", now.UTC().Format(time.DateOnly), id[:6])
	// The result is ignored here, because each waiting caller looks for the snapshot in the cluster state.
	m.TakeAsync([]CutDisk{{Disk: d.Name, ID: d.ID, Snapshot: name}}, []string{disks.SourceLabel}, func(*meta.State, error) {
		m.mu.Lock()
		all := m.sourceCuts[disk]
		delete(m.sourceCuts, disk)
		m.mu.Unlock()
		for _, done := range all {
			done()
		}
	})
}

// ReferAsync adds a reference to a disk, so that reads of the range "to" return the data of a source, beginning at
// the source's offset off. The range must consist of whole chunks. The reference is treated like a write that was
// admitted at the time of the call. If a host's right is revoked later, the reference cannot take effect after that
// revocation has completed. The claim applies as it does to a write.
//
// After done(true, nil) the reference is durable, and all nodes read through it. After done(false, nil) the
// caller must copy the data, and meanwhile each block may be old or new. After an error, the reference may
// still take effect, if the raft leader has accepted it within Times.Lease. It then affects only the blocks
// that have not been written or zeroed since (R13).
func (m *Manager) ReferAsync(claim volume.Claim, disk meta.ID, to Range, from disks.Source, off uint64, done func(ok bool, err error)) {
	s := m.c.State()
	d, source := s.DiskByID(disk), s.Snapshot(from.Disk, from.Snapshot)
	v, err := m.c.Volumes.Volume(s, disk)
	if err != nil || source == nil || source.Ending || !s.MayRefer(d, source.Family) {
		done(false, nil)
		return
	}
	if !v.Honours(claim, d) {
		done(false, nil)
		return
	}
	x := &referral{m: m, v: v, disk: disk, vver: d.VVer, renew: claim.Renew, began: m.c.Clock.Now(), to: to, done: done,
		reference: disks.Reference{
			At: placement.Chunk(to.Off / placement.ChunkSize), End: placement.Chunk((to.Off + to.N) / placement.ChunkSize), Source: from, Off: off,
		}}
	x.ifBlank(func() { m.cutForCopies(disk, func() { x.ifBlank(x.decline) }) })
}

// referral is a reference that is being added.
type referral struct {
	m         *Manager
	v         *volume.Volume
	disk      meta.ID
	vver      uint64 // the disk's vver at the time of the call
	began     time.Duration
	renew     func() (age time.Duration, err error) // of the claim; may be nil
	to        Range
	reference disks.Reference
	done      func(bool, error)

	family placement.Family
	epoch  disks.Epoch // the disk's epoch when ifBlank checked it
}

func (x *referral) decline() { x.done(false, nil) }

// late reports whether the copy has taken too long, or its host may no longer wait for it (R13).
func (x *referral) late() bool {
	limit := x.m.c.Times.Current().Admission
	if x.renew != nil {
		if age, err := x.renew(); err != nil || age > limit {
			return true
		}
	}
	return x.m.c.Clock.Now()-x.began > limit
}

// ifBlank proposes the reference if the disk's current epoch has no data in the range, because such data
// would hide the reference. If there is data, it calls the function "otherwise".
func (x *referral) ifBlank(otherwise func()) {
	s := x.m.c.State()
	d := s.DiskByID(x.disk)
	if d == nil || x.late() {
		x.decline()
		return
	}
	if x.family, x.epoch = d.Family, s.Family(d.Family).Epoch(d.Epoch); x.epoch.Parent == 0 {
		otherwise()
		return
	}
	x.v.Untouched(x.epoch.Parent, x.to.Off, x.to.N, func(blank bool) {
		stamp := x.m.c.Wall() // read before the check, so that a later stall counts toward the proposal's age
		switch {
		case x.late():
			x.decline()
		case blank:
			x.propose(stamp)
		default:
			otherwise()
		}
	})
}

func (x *referral) propose(stamp time.Time) {
	add := &metapb.AddReference{Disk: x.disk[:], Family: uint32(x.family), Epoch: uint32(x.epoch.ID), Vver: x.vver, Reference: x.reference.Encode()}
	cmd := meta.Command(add)
	cmd.UnixMs = stamp.UnixMilli()
	x.m.c.Propose(cmd, func(s *meta.State, err error) {
		switch {
		case err == nil:
			x.m.c.Barriers.Raise(s, []meta.ID{x.disk}, x.m.c.Times.Current().Command, func(_ *barrier.Barrier, err error) { x.confirm(err) })
		case errors.Is(err, change.ErrStale), errors.Is(err, change.ErrInUse), errors.Is(err, change.ErrNotFound), errors.Is(err, change.ErrInvalid):
			x.decline()
		default:
			x.done(false, err)
		}
	})
}

// confirm checks the range again when all members know of the reference. A host may have written part of a
// block since the first check. The head has then filled the rest of that block with the old data, which would
// hide the reference.
func (x *referral) confirm(err error) {
	if err != nil {
		x.done(false, err)
		return
	}
	x.v.Untouched(x.epoch.Parent|replica.Written, x.to.Off, x.to.N, func(blank bool) {
		d := x.m.c.State().DiskByID(x.disk)
		x.done(blank && d != nil && d.Family == x.family && d.Epoch == x.epoch.ID, nil)
	})
}

// SourceVolume returns the volume of a source, or nil if the source is gone.
func (m *Manager) SourceVolume(from disks.Source) *volume.Volume {
	return m.sourceVolume(m.c.State(), from)
}

func (m *Manager) sourceVolume(s *meta.State, from disks.Source) *volume.Volume {
	if x := s.Snapshot(from.Disk, from.Snapshot); x != nil {
		if v, err := m.c.Volumes.Snapshot(s, x); err == nil {
			return v
		}
	}
	return nil
}

// ReadSource fills buf from a source. It is the node's replica.Config.ReadSource.
func (m *Manager) ReadSource(s *meta.State, from disks.Source, off uint64, buf []byte, done func(error)) {
	v := m.sourceVolume(s, from)
	if v == nil { // the reference has ended meanwhile
		done(volume.ErrClosed)
		return
	}
	read(v, off, buf, done)
}
