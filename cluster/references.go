package cluster

import (
	"errors"
	"fmt"
	"slices"
	"sync"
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
func (n *Node) SourceAsync(disk meta.ID, ranges []Range, done func(snapshot string)) {
	n.findSource(disk, ranges, func(name string) {
		if name != "" {
			done(name)
			return
		}
		n.cutForCopies(disk, func() { n.findSource(disk, ranges, done) })
	})
}

// findSource looks whether the disk's latest source will do.
func (n *Node) findSource(disk meta.ID, ranges []Range, done func(snapshot string)) {
	s := n.State()
	x := latestSource(s, disk)
	v, err := n.Volume(disk)
	if x == nil || err != nil || n.env.Wall().Sub(x.Created).Abs() > meta.SourceLife/2 && s.Referenced()[meta.Source{Disk: disk, Snapshot: x.Name}] == 0 {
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

// sourceCuts has those who wait for the cut of a disk that this node has asked for.
type sourceCuts struct {
	mu      sync.Mutex
	waiting map[meta.ID][]func()
}

// cutForCopies makes a new source of a disk if that is allowed, and calls done in any case. A disk gets one
// in five leases at most, because each holds its writers up.
func (n *Node) cutForCopies(disk meta.ID, done func()) {
	s, now, c := n.State(), n.env.Wall(), &n.sourceCuts
	d, sources := s.DiskByID(disk), s.Sources(disk)
	recent := func(x *meta.Snapshot) bool { return now.Sub(x.Created).Abs() < 5*n.opt.Times.Lease }
	if !s.CopiesByMap(d) || len(sources) >= meta.MaxSources || slices.ContainsFunc(sources, recent) {
		done()
		return
	}
	c.mu.Lock()
	if c.waiting == nil {
		c.waiting = map[meta.ID][]func(){}
	}
	c.waiting[disk] = append(c.waiting[disk], done)
	first := len(c.waiting[disk]) == 1
	c.mu.Unlock()
	if !first {
		return
	}
	id := n.newID() // a token must not find another snapshot of the same name
	name := fmt.Sprintf("offload-%s-%x", now.UTC().Format(time.DateOnly), id[:6])
	n.SnapshotAsync([]CutDisk{{Disk: d.Name, Snapshot: name}}, []string{meta.SourceLabel}, func(*meta.State, error) { // all look what has come of it
		c.mu.Lock()
		all := c.waiting[disk]
		delete(c.waiting, disk)
		c.mu.Unlock()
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
func (n *Node) ReferAsync(disk meta.ID, to Range, from meta.Source, off uint64, done func(ok bool, err error)) {
	s := n.State()
	d, source := s.DiskByID(disk), s.Snapshot(from.Disk, from.Snapshot)
	v, err := n.Volume(disk)
	if err != nil || source == nil || source.Ending || !s.MayRefer(d, source.Family) {
		done(false, nil)
		return
	}
	x := &referral{n: n, v: v, disk: disk, vver: d.VVer, began: n.env.Clock.Now(), to: to, done: done,
		reference: meta.Reference{At: placement.Chunk(to.Off / placement.ChunkSize), End: placement.Chunk((to.Off + to.N) / placement.ChunkSize), Source: from, Off: off}}
	x.ifBlank(func() { n.cutForCopies(disk, func() { x.ifBlank(x.decline) }) })
}

// referral is a reference that is being added.
type referral struct {
	n         *Node
	v         *volume.Volume
	disk      meta.ID
	vver      uint64 // at the call
	began     time.Duration
	to        Range
	reference meta.Reference
	done      func(bool, error)

	family placement.Family
	node   meta.Epoch // at which the disk was found
}

func (x *referral) decline() { x.done(false, nil) }

// ifBlank goes on if the disk's own node has nothing in the range, since that would hide the reference.
func (x *referral) ifBlank(otherwise func()) {
	s := x.n.State()
	d := s.DiskByID(x.disk)
	if d == nil {
		x.decline()
		return
	}
	if x.family, x.node = d.Family, s.Family(d.Family).Epoch(d.Epoch); x.node.Parent == 0 {
		otherwise()
		return
	}
	x.v.Untouched(x.node.Parent, x.to.Off, x.to.N, func(blank bool) {
		switch {
		case x.n.env.Clock.Now()-x.began > x.n.opt.Times.Admission:
			x.decline()
		case blank:
			x.propose()
		default:
			otherwise()
		}
	})
}

func (x *referral) propose() {
	add := &metapb.AddReference{Disk: x.disk[:], Family: uint32(x.family), Node: uint32(x.node.ID), Vver: x.vver, Reference: x.reference.Encode()}
	x.n.ProposeAsync(meta.Command(add), func(s *meta.State, err error) {
		switch {
		case err == nil:
			x.n.barriers.Raise(s, []meta.ID{x.disk}, x.n.opt.Times.Command, func(_ *barrier.Barrier, err error) { x.confirm(err) })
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
	x.v.Untouched(x.node.Parent|replica.Written, x.to.Off, x.to.N, func(blank bool) {
		d := x.n.State().DiskByID(x.disk)
		x.done(blank && d != nil && d.Family == x.family && d.Epoch == x.node.ID, nil)
	})
}

// SourceVolume returns a source as it is read here, or nil if it is gone.
func (n *Node) SourceVolume(from meta.Source) *volume.Volume { return n.sourceVolume(n.State(), from) }

func (n *Node) sourceVolume(s *meta.State, from meta.Source) *volume.Volume {
	if x := s.Snapshot(from.Disk, from.Snapshot); x != nil {
		if v, err := n.coord.Snapshot(s, x); err == nil {
			return v
		}
	}
	return nil
}

// readSource is the replica.ReadSource of this node.
func (n *Node) readSource(s *meta.State, from meta.Source, off uint64, buf []byte, done func(error)) {
	v := n.sourceVolume(s, from)
	if v == nil { // the reference has ended meanwhile
		done(volume.ErrClosed)
		return
	}
	v.Read(off, len(buf), func(vec [][]byte, lent any, err error) {
		if err == nil {
			copyVec([][]byte{buf}, vec)
			v.Release(lent)
		}
		done(err)
	})
}

// tendSources deletes the sources that nobody needs, and cuts the disks whose references are to end. What
// fails is tried again at the next look.
func (n *Node) tendSources() {
	s := n.State()
	if !n.isFirstUp(s) {
		return
	}
	for _, x := range s.NeedlessSources(n.env.Wall()) {
		n.ProposeAsync(meta.Command(&metapb.DeleteSnapshot{Disk: s.DiskByID(x.Disk).Name, Name: x.Name}), func(*meta.State, error) {})
	}
	for _, d := range s.Disks() {
		if s.AwaitsCut(d) {
			n.SnapshotAsync([]CutDisk{{Disk: d.Name}}, nil, func(*meta.State, error) {})
		}
	}
}
