package disks

import (
	"fmt"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// The layout records the kept copies (see layout.KeptCopy). This file decides which of them the disks still need, and
// fills lost blocks from them.

// Needed returns the kept copies of the links in which any disk or snapshot has lost blocks.
func (s *Catalog) Needed() []layout.KeptCopy {
	kept := s.Kept()
	if len(kept) == 0 {
		return nil
	}
	gaps := map[placement.LinkID]bool{}
	note := func(f placement.Family, x *Gaps) {
		if x = x.Lost(); x == nil {
			return
		}
		gmap := s.families.Get(f).GMap
		for _, k := range kept {
			id := k.Link
			gaps[id] = gaps[id] || id.GMap == gmap && x.In(id.Position) != nil
		}
	}
	for _, d := range s.disks.All() {
		note(d.Family, d.Gaps)
	}
	for _, x := range s.snapshots.All() {
		note(x.Family, x.Gaps)
	}
	return slices.DeleteFunc(kept, func(k layout.KeptCopy) bool {
		_, exists := s.KeptAt(k)
		return !exists || !gaps[k.Link] && s.Scrubbed(k.Link).Lost == 0 && s.lostBlocks.Get(k.Link) == nil
	})
}

// NeededBy returns the kept copies of the links in which a disk may have lost blocks. It omits those that were given up and
// have not returned.
func (s *Catalog) NeededBy(d *Disk) []layout.KeptCopy {
	gmap := s.families.Get(d.Family).GMap
	return slices.DeleteFunc(s.Kept(), func(k layout.KeptCopy) bool {
		if _, exists := s.KeptAt(k); !exists || k.Link.GMap != gmap || k.GivenUp && !s.KeptReadable(k) {
			return true
		}
		last := s.Scrubbed(k.Link)
		damaged := last.Lost > 0 && (len(last.Findings) == layout.MaxFindings ||
			slices.ContainsFunc(last.Findings, func(f layout.Finding) bool { return f.Family == d.Family }))
		return d.Gaps.Lost().In(k.Link.Position) == nil && !damaged && !slices.Contains(s.MarkedFamilies(k.Link), uint32(d.Family))
	})
}

// Wanted returns the result of Needed without the copies that were given up and have not returned.
func (s *Catalog) Wanted() []layout.KeptCopy {
	return slices.DeleteFunc(s.Needed(), func(k layout.KeptCopy) bool { return k.GivenUp && !s.KeptReadable(k) })
}

// WantedOn returns the links of which a brick has a copy that Wanted lists.
func (s *Catalog) WantedOn(b placement.Brick) (links []placement.LinkID) {
	for _, k := range s.Wanted() {
		if at, _ := s.KeptAt(k); at == b {
			links = append(links, k.Link)
		}
	}
	return links
}

// OutOfService returns the sorted bricks of a node that hold data, or a wanted kept copy, and do not serve it.
func (s *Catalog) OutOfService(node placement.NodeID) []placement.Brick {
	bricks := s.KeptBricks(s.Wanted())
	for _, id := range s.PartsOf(node) {
		bricks = append(bricks, s.BricksOfLink(id)...)
	}
	return slices.DeleteFunc(layout.SortedBricks(bricks), func(b placement.Brick) bool { return b.Server != node || s.Serves(b) })
}

// salvageDisk asks the bricks of NeededBy to write their blocks to a disk, wherever the disk cannot be read.
func (n Edit) salvageDisk(c *metapb.Salvage) error {
	id, err := uuid.Decode(c.Disk, "disk id")
	d := n.disks.Get(id)
	if err != nil || d == nil {
		return change.Refuse(change.ErrNotFound, "disk", "it has been deleted", "see `petal disk list`")
	}
	needed := n.NeededBy(d)
	if err := n.checkSalvage(d, needed); err != nil {
		return err
	}
	for _, x := range needed {
		n.layout().ChangeKept(x.Link, func(k *layout.KeptCopy) {
			if k.Brick == x.Brick && !k.Salvaging(id) {
				k.Salvages = append(slices.Clip(k.Salvages), id)
			}
		})
	}
	n.LogOnce("disk.salvage-started", AboutDisk(d),
		fmt.Sprintf("filling the lost blocks of disk %s from the older copy on %s", d.Name, change.SomeOf(n.BrickNames(n.KeptBricks(needed)))))
	return nil
}

func (s *Catalog) checkSalvage(d *Disk, needed []layout.KeptCopy) error {
	if len(needed) == 0 {
		return change.Refuse(change.ErrStale, DiskThing(d.Name), "no brick keeps an older copy of its lost blocks any more", "repeat the command")
	}
	away := s.KeptBricks(slices.DeleteFunc(slices.Clone(needed), func(k layout.KeptCopy) bool { return s.KeptReadable(k) }))
	switch {
	case len(away) > 0:
		who := phrase.And(s.BrickNames(away))
		return change.Refuse(change.ErrInUse, DiskThing(d.Name), "an older copy of its lost blocks is on "+who+", which is out of service",
			"bring "+who+" back, and repeat the command; if that is impossible, first run `petal cluster accept-loss "+s.NameOf(away[0].Server)+"`")
	case d.ReadOnly || d.Replica:
		return change.Refuse(change.ErrInvalid, DiskThing(d.Name), "its lost blocks cannot be filled from the older copy, because the disk is read-only",
			"make the disk writable, or clone one of its snapshots and clear the loss of the clone")
	}
	if err := d.CheckWhole(); err != nil {
		return err
	}
	return s.checkNoOrphans(d)
}

// updateKept ends a salvage from a kept copy, or releases the copy. A disk's loss is cleared when its last salvage ends.
func (n Edit) updateKept(c *metapb.UpdateKept) error {
	salvaged, interrupted, err := n.layout().UpdateKept(c)
	if salvaged {
		n.clearIfSalvaged(uuid.ID(c.Salvaged))
	}
	n.ReportInterrupted(interrupted)
	return err
}

// clearIfSalvaged clears the loss of a disk, unless it waits for another copy.
func (n Edit) clearIfSalvaged(disk uuid.ID) {
	if d := n.disks.Get(disk); d != nil && !slices.ContainsFunc(n.Kept(), func(k layout.KeptCopy) bool { return k.Salvaging(disk) }) {
		d = new(*d)
		n.Log("disk.salvaged", AboutDisk(d), "filled the lost blocks of disk %s from an older copy, as far as that copy had them", d.Name)
		n.clearLoss(d)
		n.disks.Set(d.ID, d)
	}
}

// ReportInterrupted logs the salvages that have ended because one of their copies was given up.
func (n Edit) ReportInterrupted(disks layout.Interrupted) {
	n.reportCanceled(disks, "an older copy was given up")
}

func (n Edit) reportCanceled(disks layout.Interrupted, why string) {
	for _, disk := range disks {
		if d := n.disks.Get(disk); d != nil {
			n.Log("disk.salvage-canceled", AboutDisk(d), "stopped filling the lost blocks of disk %s, because %s; "+
				"`petal disk set --clear-loss` starts again", d.Name, why)
		}
	}
}

// CancelOutdatedSalvages cancels the salvages whose disks have other contents or other losses than in the state before a
// command. The blocks that were filled so far would not justify clearing the loss.
func (n Edit) CancelOutdatedSalvages(old *Catalog) {
	for _, id := range n.SalvagingDisks() {
		switch was, d := old.disks.Get(id), n.disks.Get(id); {
		case d == nil || d.Trash != nil:
			n.reportCanceled(n.layout().CancelSalvages(id), "the disk was deleted")
		case was == nil || d.Family != was.Family || d.Epoch != was.Epoch && d.Revoked != was.Revoked:
			n.reportCanceled(n.layout().CancelSalvages(id), "the disk was rolled back or converted")
		case n.families.Get(d.Family).Losses != old.families.Get(d.Family).Losses:
			n.reportCanceled(n.layout().CancelSalvages(id), "more data was lost")
		}
	}
}
