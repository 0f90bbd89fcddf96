package volume

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"petal/cluster/meta"
	"petal/placement"
)

// volumes are those in use, and where the chunks of all disks are.
type volumes struct {
	mu     sync.Mutex
	now    atomic.Pointer[agreed] // that all here was brought up to; changed under mu
	open   map[meta.ID]*Volume
	closed bool
}

// agreed is an agreed state with the routes that follow from it.
type agreed struct {
	*meta.State
	routes map[uint32]*routes // by gmap
}

// routesOf returns the routes of a family, nil if it is no more.
func (vs *volumes) routesOf(id placement.Family) *routes {
	now := vs.now.Load()
	if f := now.Family(id); f != nil {
		return now.routes[f.GMap]
	}
	return nil
}

// Volume returns the volume of a disk, which lives as long as the disk does. s is
// the latest state that the caller knows of.
func (c *Coordinator) Volume(s *meta.State, id meta.ID) (*Volume, error) {
	vs := &c.volumes
	vs.mu.Lock()
	defer vs.mu.Unlock()
	if vs.closed {
		return nil, ErrClosed
	}
	if v := vs.open[id]; v != nil {
		return v, nil
	}
	if now := vs.now.Load(); s.Index() < now.Index() {
		s = now.State
	}
	d := s.DiskByID(id)
	if d == nil {
		return nil, &meta.Error{Kind: meta.ErrNotFound, Thing: fmt.Sprintf("disk %x", id[:])}
	}
	return vs.openDisk(c, s, d), nil
}

// Snapshot returns the volume of a snapshot, which lives as long as the snapshot does. It
// can only be read. s is the state that the snapshot was found in.
func (c *Coordinator) Snapshot(s *meta.State, x *meta.Snapshot) (*Volume, error) {
	vs := &c.volumes
	vs.mu.Lock()
	defer vs.mu.Unlock()
	d := x.AsDisk()
	if vs.closed {
		return nil, ErrClosed
	}
	if v := vs.open[d.ID]; v != nil {
		return v, nil
	}
	if now := vs.now.Load().Snapshot(x.Disk, x.Name); s.Index() < vs.now.Load().Index() && (now == nil || now.AsDisk().ID != d.ID) {
		return nil, &meta.Error{Kind: meta.ErrNotFound, Thing: fmt.Sprintf("snapshot %q", x.Name)}
	}
	v := vs.openDisk(c, s, d)
	v.snapshot = d
	return v, nil
}

// Fold returns the volume by which a fold is done: it reads the child and writes into the node. It
// lives as long as the fold is to be done. s is the state that the fold was found in.
func (c *Coordinator) Fold(s *meta.State, x meta.Merge) (*Volume, error) {
	vs := &c.volumes
	vs.mu.Lock()
	defer vs.mu.Unlock()
	d := x.AsDisk()
	switch v := vs.open[d.ID]; {
	case vs.closed:
		return nil, ErrClosed
	case v != nil:
		return v, nil
	case s.Index() < vs.now.Load().Index():
		return nil, ErrClosed // it may be done
	}
	v := vs.openDisk(c, s, d)
	v.snapshot = d
	return v, nil
}

// openDisk makes the volume of a disk. mu is held.
func (vs *volumes) openDisk(c *Coordinator, s *meta.State, d *meta.Disk) *Volume {
	gmap := s.Family(d.Family).GMap
	r := vs.now.Load().routes[gmap]
	if r == nil { // s is newer than what Apply has been told
		r = newRoutes(s, s.GMap(gmap))
	}
	v := newVolume(c, d, r)
	vs.open[d.ID] = v
	return v
}

// Apply brings the volumes up to a new agreed state. Those whose disk is gone
// refuse new commands. What waits is tried again with the next Wake.
func (c *Coordinator) Apply(s *meta.State) {
	var ids []placement.NodeID
	for _, srv := range s.Nodes() {
		ids = append(ids, srv.ID)
	}
	c.copies.grow(ids)
	vs := &c.volumes
	vs.mu.Lock()
	defer vs.mu.Unlock()
	old := vs.now.Load().State
	moved := vs.reroute(s)
	update := func(d *meta.Disk) {
		if v := vs.open[d.ID]; v != nil {
			v.update(d, vs.routesOf(d.Family))
		}
	}
	change := func(then, now *meta.Disk) {
		if now != nil && (then == nil || !then.Copy.TakenOver(now.Copy)) {
			update(now)
		} else if v := vs.open[then.ID]; v != nil {
			v.shut()
			delete(vs.open, then.ID)
		}
	}
	s.DisksSince(old, change)
	s.SnapshotsSince(old, func(then, now *meta.Snapshot) { change(then.AsDisk(), now.AsDisk()) })
	s.FamiliesSince(old, func(then, now *meta.Family) {
		is := s.Merges(now)
		for _, was := range old.Merges(then) {
			if !slices.Contains(is, was) {
				change(was.AsDisk(), nil)
			}
		}
	})
	if moved {
		for _, id := range vs.sorted() {
			update(cmp.Or(vs.open[id].snapshot, s.DiskByID(id)))
		}
	}
}

// reroute takes a new state and brings the routes up to it, and reports whether one has changed that
// volumes may have.
func (vs *volumes) reroute(s *meta.State) (moved bool) {
	before, kept := vs.now.Load().routes, map[uint32]*routes{}
	for _, g := range s.GMaps() {
		r := newRoutes(s, g)
		if old := before[g.ID]; old != nil && old.equal(r) {
			r = old
		} else if old != nil {
			moved = true
		}
		kept[g.ID] = r
	}
	vs.now.Store(&agreed{s, kept})
	return moved
}

// sorted are the ids of the open volumes in order, so that a simulation repeats.
func (vs *volumes) sorted() []meta.ID {
	return slices.SortedFunc(maps.Keys(vs.open), func(a, b meta.ID) int { return slices.Compare(a[:], b[:]) })
}

// CloseVolumes closes all volumes, one after the other; there are no new ones. See
// Volume.Close.
func (c *Coordinator) CloseVolumes(ctx context.Context) (first error) {
	vs := &c.volumes
	vs.mu.Lock()
	vs.closed = true
	ids, open := vs.sorted(), vs.open
	vs.open = map[meta.ID]*Volume{}
	vs.mu.Unlock()
	for _, id := range ids {
		if err := open[id].Close(ctx); err != nil && first == nil {
			first = err
		}
	}
	return first
}
