package disks

import (
	"cmp"
	"fmt"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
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
	gaps := map[uint32]*placement.Positions{} // by gmap
	for _, k := range kept {
		gaps[k.Link.GMap] = new(placement.Positions)
	}
	note := func(f placement.Family, x *Gaps) {
		for _, g := range x.Lost().all() {
			if links := gaps[s.families.Get(f).GMap]; links != nil {
				for i := range links {
					links[i] |= g.Links[i]
				}
			}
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
		return !exists || !gaps[k.Link.GMap].Has(k.Link.Position) && s.Scrubbed(k.Link).Lost == 0 && s.lostBlocks.Get(k.Link) == nil
	})
}

// Lacks reports whether a disk, or a snapshot as a disk, may have lost blocks in a link. It does not follow references.
func (s *Catalog) Lacks(d *Disk, id placement.LinkID) bool {
	last := s.Scrubbed(id)
	unlisted := last.Lost > 0 && len(last.Findings) == layout.MaxFindings
	return unlisted && s.families.Get(d.Family).GMap == id.GMap || s.knownToLack(d, id)
}

// knownToLack is Lacks without the losses that a scrub had no room to list, which may belong to any disk.
func (s *Catalog) knownToLack(d *Disk, id placement.LinkID) bool {
	if s.families.Get(d.Family).GMap != id.GMap {
		return false
	}
	last := s.Scrubbed(id)
	damaged := last.Lost > 0 && slices.ContainsFunc(last.Findings, func(f layout.Finding) bool { return f.Family == d.Family })
	return d.Gaps.Lost().In(id.Position) != nil || damaged || slices.Contains(s.MarkedFamilies(id), uint32(d.Family))
}

// anyLacks reports whether any of the snapshots may have lost blocks in a link.
func (s *Catalog) anyLacks(snapshots []*Snapshot, id placement.LinkID) bool {
	return slices.ContainsFunc(snapshots, func(x *Snapshot) bool { return s.Lacks(x.AsDisk(), id) })
}

// CanRepair returns the kept copies of the links in which a disk, or a snapshot as a disk, may have lost blocks, or in which its
// sources may have. It includes the copies that are away.
func (s *Catalog) CanRepair(d *Disk) []layout.KeptCopy { return s.keptWhere(d, s.Lacks) }

// keptWhere returns the kept copies of the links in which lacks is true for a disk or for one of its sources.
func (s *Catalog) keptWhere(d *Disk, lacks func(*Disk, placement.LinkID) bool) []layout.KeptCopy {
	kept := s.Kept()
	if len(kept) == 0 {
		return nil
	}
	var sources []*Snapshot
	if s.Supports(change.LastingRepairs) {
		sources = s.SourcesOf(d)
	}
	return slices.DeleteFunc(kept, func(k layout.KeptCopy) bool {
		_, exists := s.KeptAt(k)
		sourceLacks := func(x *Snapshot) bool { return lacks(x.AsDisk(), k.Link) }
		return !exists || !lacks(d, k.Link) && !slices.ContainsFunc(sources, sourceLacks)
	})
}

// NeededBy returns the kept copies from which the next salvage of a disk fills it. These are the copies of CanRepair, except in the links
// with a copy that is away. A block is filled only once, so those links are left for a later salvage.
func (s *Catalog) NeededBy(d *Disk) []layout.KeptCopy {
	if !s.Supports(change.LastingRepairs) {
		return slices.DeleteFunc(s.CanRepair(d), s.Away)
	}
	return slices.DeleteFunc(s.CanRepair(d), s.waitsForReturn)
}

// waitsForReturn reports whether the link of a kept copy has a copy that is away.
func (s *Catalog) waitsForReturn(k layout.KeptCopy) bool {
	return slices.ContainsFunc(s.KeptOf(k.Link), s.Away)
}

// Inexact returns the copies of NeededBy that may bring back data which hosts have overwritten or discarded. A salvage from the other
// copies leaves each block either right or lost.
func (s *Catalog) Inexact(d *Disk) []layout.KeptCopy {
	inexact := s.keptWhere(d, func(x *Disk, id placement.LinkID) bool {
		readable := slices.DeleteFunc(slices.Clone(s.KeptOf(id)), func(k layout.KeptCopy) bool { return !s.KeptReadable(k) })
		return s.Lacks(x, id) && !x.Gaps.Lost().In(id.Position).restoredBy(readable)
	})
	return slices.DeleteFunc(inexact, s.waitsForReturn)
}

// Uncovers reports whether a disk has a gap that no kept copy can fill. If its loss is cleared, hosts read zeros or older data there.
func (s *Catalog) Uncovers(d *Disk) bool {
	var kept placement.Positions
	for _, k := range s.CanRepair(d) {
		kept.Add(k.Link.Position)
	}
	return d.Gaps.Lost().without(kept) != nil
}

// CheckFillable refuses to clear the loss of a disk if Uncovers is true. The error is of kind ErrInvalid.
func (s *Catalog) CheckFillable(d *Disk) error {
	if !s.Uncovers(d) {
		return nil
	}
	return change.Refuse(change.ErrInvalid, DiskThing(d.Name),
		"no drive keeps a copy of some of its lost blocks, so hosts could read zeros there, or data that was overwritten or discarded",
		"overwrite or discard the ranges that `petal status` lists, or accept such data with `petal disk set "+d.Name+" --clear-loss --force`")
}

// AwayBricks returns the sorted bricks of those copies that are away.
func (s *Catalog) AwayBricks(copies []layout.KeptCopy) []placement.Brick {
	return s.KeptBricks(slices.DeleteFunc(slices.Clone(copies), func(k layout.KeptCopy) bool { return !s.Away(k) }))
}

// CheckNoneAway refuses to clear the loss of a disk while a copy that can repair it is away. The error is of kind ErrInUse.
func (s *Catalog) CheckNoneAway(d *Disk) error {
	away := s.AwayBricks(s.CanRepair(d))
	if len(away) == 0 {
		return nil
	}
	return s.refuseForAway(DiskThing(d.Name), "it has lost blocks; ", "repeat the command", away)
}

// NeededOn returns the copies of Needed that are on the selected bricks.
func (s *Catalog) NeededOn(selected func(placement.Brick) bool) []layout.KeptCopy {
	return slices.DeleteFunc(s.Needed(), func(k layout.KeptCopy) bool {
		at, _ := s.KeptAt(k)
		return !selected(at)
	})
}

// CheckDispensable refuses to remove or replace the selected bricks while one of them is away with a copy that can repair a loss. The
// commands themselves protect only the copies that were not given up. The error is of kind ErrInUse.
func (s *Catalog) CheckDispensable(selected func(placement.Brick) bool) error {
	copies := s.NeededOn(selected)
	away := s.AwayBricks(copies)
	if len(away) == 0 {
		return nil
	}
	why := "blocks of " + phrase.Named("disk", s.DiskNamesOn(linksOfCopies(copies))) + " are lost; "
	return s.refuseForAway("", why, "fill them with `petal disk set DISK --clear-loss`", away)
}

// refuseForAway returns the refusal of a command after which some bricks could no longer repair lost blocks.
func (s *Catalog) refuseForAway(thing, why, repair string, away []placement.Brick) error {
	who := s.BrickNames(away)[0]
	return change.Refuse(change.ErrInUse, thing, why+who+" was given up, but may still return with them",
		"bring "+who+" back, and "+repair+"; if it will never return, first give up its copy with `petal cluster accept-loss --away-copies "+
			s.NameOf(away[0].Server)+"`")
}

// CheckCopyable refuses to copy a disk, or its snapshot x if that is not nil, while a kept copy can repair it. The copy would have the
// lost blocks in other links, where no repair reaches them. The error is of kind ErrInUse. The last arguments name links in which the
// caller has met unreadable blocks, which a scrub may not have listed yet.
func (s *Catalog) CheckCopyable(d *Disk, x *Snapshot, unreadable ...placement.LinkID) error {
	thing, repair := DiskThing(d.Name), "run `petal disk set "+d.Name+" --clear-loss` to fill them"
	if x != nil && !x.Internal() {
		thing, repair = SnapshotThing(d.Name, x.Name), "clone the snapshot, and run `petal disk set CLONE --clear-loss` to fill them"
	}
	copies := s.keptWhere(cmp.Or(x.AsDisk(), d), s.knownToLack)
	for _, id := range unreadable {
		for _, k := range s.KeptOf(id) {
			if _, exists := s.KeptAt(k); exists {
				copies = append(copies, k)
			}
		}
	}
	if len(copies) == 0 {
		return nil
	}
	const why = "it has lost blocks that could not be repaired after a copy or a conversion; "
	if away := s.AwayBricks(copies); len(away) > 0 {
		return s.refuseForAway(thing, why, repair, away)
	}
	return change.Refuse(change.ErrInUse, thing, why+phrase.And(s.BrickNames(s.KeptBricks(copies)))+" keeps an older copy of them",
		"first "+repair+"; if you do not need the older copy, or have used it already, give it up with `petal cluster accept-loss --older-copies "+
			s.NameOf(copies[0].Node)+"`")
}

// CheckConvertible is like CheckCopyable, for a copy that replaces the disk and its snapshots. That also erases the outdated copies or
// the shards that their gaps hide. A disk with a single copy has neither.
func (s *Catalog) CheckConvertible(d *Disk) error {
	if err := s.CheckCopyable(d, nil); err != nil {
		return err
	}
	const why = "it has lost ranges, and a conversion would erase the older data that may be left there"
	if s.hidesData(d.Family, d.Gaps) {
		return change.Refuse(change.ErrInUse, DiskThing(d.Name), why,
			"first overwrite the ranges that `petal status` lists, or accept that data with `petal disk set "+d.Name+" --clear-loss --force`")
	}
	for x := range s.EachSnapshot(d.ID) {
		if !x.Internal() && s.hidesData(x.Family, x.Gaps) {
			return change.Refuse(change.ErrInUse, SnapshotThing(d.Name, x.Name), why,
				"first delete the snapshot; to keep that data, clone it before, and run `petal disk set CLONE --clear-loss --force`")
		}
	}
	return nil
}

// hidesData reports whether clearing some gaps of a family may uncover data.
func (s *Catalog) hidesData(f placement.Family, gaps *Gaps) bool {
	return gaps.Lost() != nil && s.GMap(s.families.Get(f).GMap).Scheme != placement.Stripe
}

// KeepsReferences returns a function that reports whether a merge must wait, because it would replace references that a salvage needs. A
// kept copy lacks the data that such a merge writes, and the source's lost blocks could not be traced any more. The function visits the
// disks and snapshots at most once, and is not safe for concurrent use.
func (s *Catalog) KeepsReferences() func(Merge) bool {
	var gmaps []uint32
	listed := false
	return func(x Merge) bool {
		f := s.Family(x.Family)
		if !x.Itself() || f == nil {
			return false
		}
		if !listed {
			gmaps = slices.Compact(conv.Map(s.Needed(), func(k layout.KeptCopy) uint32 { return k.Link.GMap }))
			listed = true
		}
		return slices.Contains(gmaps, f.GMap)
	}
}

// Wanted returns the result of Needed without the copies that were given up and have not returned.
func (s *Catalog) Wanted() []layout.KeptCopy {
	return slices.DeleteFunc(s.Needed(), s.Away)
}

// WantedOn returns the links of which a brick has a copy that Wanted lists.
func (s *Catalog) WantedOn(b placement.Brick) []placement.LinkID {
	copies := s.NeededOn(func(at placement.Brick) bool { return at == b })
	return linksOfCopies(slices.DeleteFunc(copies, s.Away))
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
	if n.Supports(change.LastingRepairs) {
		if err := n.approve(d, needed, c.Force); err != nil {
			return err
		}
	}
	n.beginSalvages(id, needed)
	n.LogOnce("disk.salvage-started", AboutDisk(d),
		fmt.Sprintf("filling the lost blocks of disk %s from the older copy on %s", d.Name, change.SomeOf(n.BrickNames(n.KeptBricks(needed)))))
	return nil
}

// approve records which copies a request for a salvage includes. Without force, it refuses inexact ones, and gaps without a copy.
func (n Edit) approve(d *Disk, needed []layout.KeptCopy, force bool) error {
	if err := n.CheckFillable(d); err != nil && !force {
		return err
	}
	if inexact := n.Inexact(d); len(inexact) > 0 && !force {
		who := phrase.And(n.BrickNames(n.KeptBricks(inexact)))
		return change.Refuse(change.ErrInvalid, DiskThing(d.Name),
			"the copy of its lost blocks on "+who+" may be outdated, so hosts could read data that was overwritten or discarded",
			"overwrite the ranges that `petal status` lists from a backup, or accept such data with `petal disk set "+d.Name+" --clear-loss --force`")
	}
	links := linksOfCopies(needed)
	for _, id := range linksOfCopies(n.Kept()) {
		n.layout().ChangeKept(id, func(k *layout.KeptCopy) { k.Approve(d.ID, slices.Contains(links, id)) })
	}
	return nil
}

// withheld returns the links that a running salvage of a disk must leave alone. They have an inexact copy that the request has not included,
// such as one on a reverted drive that has returned since.
func (s *Catalog) withheld(d *Disk) []placement.LinkID {
	return linksOfCopies(slices.DeleteFunc(s.Inexact(d), func(k layout.KeptCopy) bool { return slices.Contains(k.Approved, d.ID) }))
}

// linksOfCopies returns the links of some copies, which must be sorted by link.
func linksOfCopies(copies []layout.KeptCopy) []placement.LinkID {
	return slices.Compact(conv.Map(copies, func(k layout.KeptCopy) placement.LinkID { return k.Link }))
}

func (n Edit) beginSalvages(disk uuid.ID, copies []layout.KeptCopy) {
	for _, x := range copies {
		n.layout().ChangeKept(x.Link, func(k *layout.KeptCopy) {
			if k.Brick == x.Brick && !k.Salvaging(disk) {
				k.Salvages = append(slices.Clip(k.Salvages), disk)
			}
		})
	}
}

// endGap takes a link out of the gaps of a disk, and reports whether it was in one.
func (n Edit) endGap(disk uuid.ID, id placement.LinkID) bool {
	d := *n.disks.Get(disk)
	if d.Gaps.Lost().In(id.Position) == nil {
		return false
	}
	var link placement.Positions
	link.Add(id.Position)
	d.Gaps = d.Gaps.without(link)
	n.disks.Set(disk, &d)
	return true
}

func (s *Catalog) checkSalvage(d *Disk, needed []layout.KeptCopy) error {
	if len(needed) == 0 {
		if err := s.CheckNoneAway(d); err != nil {
			return err
		}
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

// updateKept ends a salvage from a kept copy, or releases the copy.
func (n Edit) updateKept(c *metapb.UpdateKept) error {
	salvaged, interrupted, err := n.layout().UpdateKept(c)
	if salvaged && n.disks.Get(uuid.ID(c.Salvaged)) != nil {
		if n.Supports(change.LastingRepairs) {
			n.linkSalvaged(uuid.ID(c.Salvaged), c)
		}
		n.clearIfSalvaged(uuid.ID(c.Salvaged))
	}
	n.ReportInterrupted(interrupted)
	return err
}

// The events of a salvage that does not clear the loss.
const (
	PartlySalvaged    change.EventCode = "disk.salvaged-partly"    // some of the loss remains
	SalvageIncomplete change.EventCode = "disk.salvage-incomplete" // blocks stay lost although a kept copy may have them
)

// linkSalvaged ends the gap of a disk in a link once all the link's copies have filled it. If sources of the disk have lost
// blocks in the link too, the copies then fill the disk a second time, because only now do its reads follow the references.
func (n Edit) linkSalvaged(disk uuid.ID, c *metapb.UpdateKept) {
	d, id := n.disks.Get(disk), layout.LinkID(c.Gmap, c.Position)
	if c.LostAt != nil {
		n.Log(SalvageIncomplete, AboutDisk(d), "some blocks of disk %s stay lost, for example at offset %d, because no older copy can supply them",
			d.Name, *c.LostAt)
	} else if c.Incomplete {
		n.Log(SalvageIncomplete, AboutDisk(d), "some blocks of disk %s stay lost, because it is unknown which older copy has their data", d.Name)
	}
	if c.Incomplete {
		n.layout().ChangeKept(id, func(k *layout.KeptCopy) { k.EndSalvage(disk) }) // the other copies have older data
	}
	if n.salvagesIn(disk, id) {
		return
	}
	switch hasGap, sourcesLack := d.Gaps.Lost().In(id.Position) != nil, n.anyLacks(n.SourcesOf(d), id); {
	case hasGap && !c.Incomplete:
		n.endGap(disk, id)
		if sourcesLack && !slices.Contains(n.withheld(d), id) {
			n.beginSalvages(disk, slices.DeleteFunc(slices.Clone(n.KeptOf(id)), func(k layout.KeptCopy) bool { return !n.KeptReadable(k) }))
		}
	case !hasGap && sourcesLack:
		n.recordUnfilled(d, id, c.Incomplete)
	}
}

// salvagesIn reports whether a disk waits for any kept copy of a link.
func (s *Catalog) salvagesIn(disk uuid.ID, id placement.LinkID) bool {
	return slices.ContainsFunc(s.KeptOf(id), func(k layout.KeptCopy) bool { return k.Salvaging(disk) })
}

// recordUnfilled records in Loss.Lost whether references of a disk still lead to lost blocks in a link. No gap and no list shows such blocks.
func (n Edit) recordUnfilled(old *Disk, id placement.LinkID, unfilled bool) {
	if !unfilled && !old.Lost.Has(id.Position) {
		return
	}
	d := *old
	if unfilled {
		d.Lost.Add(id.Position)
		d.LostSince, d.LastWrites = cmp.Or(d.LostSince, conv.Time(max(n.UnixMs, 1))), false
	} else {
		d.Lost.Remove(id.Position)
	}
	if d.Lost == (placement.Positions{}) {
		d.Loss = Loss{Gaps: d.Gaps}
	}
	n.disks.Set(d.ID, &d)
}

// clearIfSalvaged clears the loss of a disk, unless it waits for another copy. The losses that a kept copy may still fill remain.
func (n Edit) clearIfSalvaged(disk uuid.ID) {
	if slices.Contains(n.SalvagingDisks(), disk) {
		return
	}
	d := new(*n.disks.Get(disk))
	var others placement.Positions
	for _, id := range n.LinksIn(n.families.Get(d.Family).GMap) {
		others.Add(id.Position)
	}
	var forSources []layout.KeptCopy // the copies in service from which the disk can get blocks of its sources
	var withheld []placement.LinkID
	if n.Supports(change.LastingRepairs) {
		sources := n.SourcesOf(d)
		withheld = n.withheld(d)
		for _, k := range n.CanRepair(d) {
			others.Remove(k.Link.Position)
			if d.Gaps.Lost().In(k.Link.Position) == nil && n.KeptReadable(k) && !n.waitsForReturn(k) && n.anyLacks(sources, k.Link) {
				forSources = append(forSources, k)
			}
		}
	}
	var usable []layout.KeptCopy
	for _, k := range forSources {
		if slices.Contains(withheld, k.Link) {
			n.recordUnfilled(d, k.Link, true)
			d = new(*n.disks.Get(disk))
		} else {
			usable = append(usable, k)
		}
	}
	left := d.Gaps.Lost().without(others)
	switch {
	case len(usable) > 0 && d.Gaps.Lost().overlap(others): // the end of these gaps uncovers further references
		d.Gaps = left
		n.beginSalvages(disk, usable)
	case left != nil || slices.ContainsFunc(forSources, func(k layout.KeptCopy) bool { return d.Lost.Has(k.Link.Position) }):
		n.Log(PartlySalvaged, AboutDisk(d), "filled some lost blocks of disk %s from an older copy; others stay lost", d.Name)
		d.Gaps = left
	default:
		n.Log("disk.salvaged", AboutDisk(d), "filled the lost blocks of disk %s from an older copy, as far as that copy had them", d.Name)
		n.clearLoss(d)
	}
	n.disks.Set(d.ID, d)
}

// ReportInterrupted logs the salvages that have ended because one of their copies was given up or has lost writes.
func (n Edit) ReportInterrupted(disks layout.Interrupted) {
	n.reportCanceled(disks, "an older copy was given up or has lost writes")
}

func (n Edit) reportCanceled(disks layout.Interrupted, why string) {
	for _, disk := range disks {
		if d := n.disks.Get(disk); d != nil {
			n.Log("disk.salvage-canceled", AboutDisk(d), "stopped filling the lost blocks of disk %s, because %s; "+
				"`petal disk set --clear-loss` starts again", d.Name, why)
		}
	}
}

// CancelAllSalvages cancels the salvages in a recovery. Their ends would also clear the losses that the recovery has recorded.
func (n Edit) CancelAllSalvages() {
	n.reportCanceled(n.layout().CancelSalvages(n.SalvagingDisks()...), "the cluster was recovered")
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
		case n.Supports(change.LastingRepairs) && n.Uncovers(d) && !old.Uncovers(was):
			n.ReportInterrupted(n.layout().CancelSalvages(id))
		}
	}
}
