package snapshot

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"petal/cluster/barrier"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/replica"
	"petal/cluster/volume"
	"petal/placement"
)

// A copy by map has two steps (docs/protocol.md, References):
//
//	SourceAsync   finds or makes a snapshot that has what the source range has now
//	ReferAsync    has the destination range read from that snapshot
//
// Either may decline, and the caller then copies the data.

// Range is N bytes of a disk at Off.
type Range struct{ Off, N uint64 }

// SourceAsync calls done with the name of a snapshot that has in the ranges what the disk has had at some
// moment since the call, or with an empty one. The snapshot stays for half of meta.SourceLife at least, unless
// somebody deletes it.
func (m *Manager) SourceAsync(disk meta.ID, ranges []Range, done func(snapshot string)) {
	m.findSource(disk, ranges, func(name string) {
		if name != "" {
			done(name)
			return
		}
		m.cutForCopies(disk, func() { m.findSource(disk, ranges, done) })
	})
}

// findSource looks whether the disk's latest source will do.
func (m *Manager) findSource(disk meta.ID, ranges []Range, done func(snapshot string)) {
	s := m.c.State()
	x := latestSource(s, disk)
	v, err := m.c.Volumes.Volume(s, disk)
	if x == nil || err != nil || m.c.Wall().Sub(x.Created).Abs() > meta.SourceLife/2 && s.Referenced()[meta.Source{Disk: disk, Snapshot: x.Name}] == 0 {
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

// latestSource returns the latest source on which a disk builds, if the disk copies by map.
func latestSource(s *meta.State, disk meta.ID) *meta.Snapshot {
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

// cutForCopies makes a new source of a disk if that is allowed, and calls done in any case. A disk gets one
// in five leases at most, because each holds its writers up.
func (m *Manager) cutForCopies(disk meta.ID, done func()) {
	s, now := m.c.State(), m.c.Wall()
	d, sources := s.DiskByID(disk), s.Sources(disk)
	recent := func(x *meta.Snapshot) bool { return now.Sub(x.Created).Abs() < 5*m.c.Times.Lease }
	if !s.CopiesByMap(d) || len(sources) >= meta.MaxSources || slices.ContainsFunc(sources, recent) {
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
	id := m.c.NewID() // a token must not find another snapshot of the same name
	name := fmt.Sprintf("offload-%s-%x", now.UTC().Format(time.DateOnly), id[:6])
	m.TakeAsync([]CutDisk{{Disk: d.Name, Snapshot: name}}, []string{meta.SourceLabel}, func(*meta.State, error) { // all look what has come of it
		m.mu.Lock()
		all := m.sourceCuts[disk]
		delete(m.sourceCuts, disk)
		m.mu.Unlock()
		for _, done := range all {
			done()
		}
	})
}

// ReferAsync has whole chunks of a disk read as a source does from off on. It is a write that is admitted
// at the call: it has no effect after a revocation is complete that began later.
//
// With done(true, nil) it is durable, and all nodes read accordingly. With done(false, nil) the caller has to
// copy the data, and each block may be old or new meanwhile. After an error it may still take effect, for
// Times.Lease by the nodes' clocks, in the blocks that have not been written since.
func (m *Manager) ReferAsync(disk meta.ID, to Range, from meta.Source, off uint64, done func(ok bool, err error)) {
	s := m.c.State()
	d, source := s.DiskByID(disk), s.Snapshot(from.Disk, from.Snapshot)
	v, err := m.c.Volumes.Volume(s, disk)
	if err != nil || source == nil || source.Ending || !s.MayRefer(d, source.Family) {
		done(false, nil)
		return
	}
	x := &referral{m: m, v: v, disk: disk, vver: d.VVer, began: m.c.Clock.Now(), to: to, done: done,
		reference: meta.Reference{At: placement.Chunk(to.Off / placement.ChunkSize), End: placement.Chunk((to.Off + to.N) / placement.ChunkSize), Source: from, Off: off}}
	x.ifBlank(func() { m.cutForCopies(disk, func() { x.ifBlank(x.decline) }) })
}

// referral is a reference that is being added.
type referral struct {
	m         *Manager
	v         *volume.Volume
	disk      meta.ID
	vver      uint64 // at the call
	began     time.Duration
	to        Range
	reference meta.Reference
	done      func(bool, error)

	family placement.Family
	epoch  meta.Epoch // at which the disk was found
}

func (x *referral) decline() { x.done(false, nil) }

// ifBlank goes on if the disk's own node has nothing in the range, since that would hide the reference.
func (x *referral) ifBlank(otherwise func()) {
	s := x.m.c.State()
	d := s.DiskByID(x.disk)
	if d == nil {
		x.decline()
		return
	}
	if x.family, x.epoch = d.Family, s.Family(d.Family).Epoch(d.Epoch); x.epoch.Parent == 0 {
		otherwise()
		return
	}
	x.v.Untouched(x.epoch.Parent, x.to.Off, x.to.N, func(blank bool) {
		switch {
		case x.m.c.Clock.Now()-x.began > x.m.c.Times.Admission:
			x.decline()
		case blank:
			x.propose()
		default:
			otherwise()
		}
	})
}

func (x *referral) propose() {
	add := &metapb.AddReference{Disk: x.disk[:], Family: uint32(x.family), Node: uint32(x.epoch.ID), Vver: x.vver, Reference: x.reference.Encode()}
	x.m.c.Propose(meta.Command(add), func(s *meta.State, err error) {
		switch {
		case err == nil:
			x.m.c.Barriers.Raise(s, []meta.ID{x.disk}, x.m.c.Times.Command, func(_ *barrier.Barrier, err error) { x.confirm(err) })
		case slices.ContainsFunc([]error{meta.ErrStale, meta.ErrInUse, meta.ErrNotFound, meta.ErrInvalid}, func(refusal error) bool { return errors.Is(err, refusal) }):
			x.decline()
		default:
			x.done(false, err)
		}
	})
}

// confirm looks again when all members know of the reference. A write of less than a block that was admitted
// before has completed its block with old data, which hide the copy.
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

// SourceVolume returns a source as it is read here, or nil if it is gone.
func (m *Manager) SourceVolume(from meta.Source) *volume.Volume {
	return m.sourceVolume(m.c.State(), from)
}

func (m *Manager) sourceVolume(s *meta.State, from meta.Source) *volume.Volume {
	if x := s.Snapshot(from.Disk, from.Snapshot); x != nil {
		if v, err := m.c.Volumes.Snapshot(s, x); err == nil {
			return v
		}
	}
	return nil
}

// ReadSource is the replica.ReadSource of this node.
func (m *Manager) ReadSource(s *meta.State, from meta.Source, off uint64, buf []byte, done func(error)) {
	v := m.sourceVolume(s, from)
	if v == nil { // the reference has ended meanwhile
		done(volume.ErrClosed)
		return
	}
	read(v, off, buf, done)
}
