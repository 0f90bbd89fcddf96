package replica

import (
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/wire"
	"petal/placement"
)

// A host can fill the last tenth of a brick before the trash has given way. The head then answers NotReady instead of
// NoSpace. The coordinator resends the write, and eventually makes the host retry it, so the write is delayed but does
// not fail.

// noteEmptiedTrash records the time if an entry has left the trash between two states.
func (s *Server) noteEmptiedTrash(old, now *meta.State) {
	if old == nil {
		return
	}
	now.DisksSince(&old.Catalog, func(then, now *disks.Disk) {
		if now == nil && then.Trash != nil {
			s.meter.trashFreedBy.Store(int64(s.now() + s.c.Times.Current().Barrier))
		}
	})
}

// noSpaceStatus returns the status of a write for which some members have no space. It is NotReady if the trash
// can give way on the bricks of all these members, or if the space of a removed entry may still be being freed.
func (t *task) noSpaceStatus(full placement.Members) wire.Status {
	s := t.s.view.Load().state
	switch {
	case t.d.merges || s == nil:
		return wire.NoSpace
	case int64(t.s.now()) < t.s.meter.trashFreedBy.Load():
		return wire.NotReady
	}
	for m, b := range s.LinkBricks(t.l.id) {
		if member := placement.Member(m); full.Has(member) && hasRemovableTrash(s, b) {
			full = full.Without(member)
		}
	}
	if full != 0 {
		return wire.NoSpace
	}
	return wire.NotReady
}

func hasRemovableTrash(s *meta.State, b placement.Brick) bool {
	for range s.RemovableOn(b) {
		return true
	}
	return false
}
