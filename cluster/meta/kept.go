package meta

import (
	"fmt"
	"slices"

	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// A brick loses its part of a link if it is replaced while it is out of service, if it is given up, or if it returns as
// an older version of itself. It does not erase that data yet, because the current copies may have been damaged:
//
//	kept --> the brick serves again --> a scrub of the link --> nothing is lost --> released, and erased
//	                                                        '-> a loss: Salvage --'
//
// See "Kept copies" in docs/internals/protocol.md.

// KeptCopy is a former copy of a link, or former shards of it, on one brick. Hosts never read it.
type KeptCopy struct {
	Link     placement.LinkID
	Node     placement.NodeID
	Brick    ID
	GivenUp  bool // an administrator has given up the brick, so nothing waits for it
	Checked  bool // the link has been scrubbed since the brick returned
	Latest   bool // the link got its last gap because this copy was given up, so it is newer than what the gap hides
	Salvages []ID // the disks that wait for its blocks, oldest request first; replaced, not modified
}

// At returns the brick of the copy. The result is false if that brick was removed or replaced.
func (k KeptCopy) At(s *State) (placement.Brick, bool) {
	node := s.nodes[k.Node]
	if node == nil {
		return placement.Brick{}, false
	}
	b, ok := node.BrickWithID(k.Brick)
	return placement.Brick{Server: k.Node, Number: b.Number}, ok
}

// Readable reports whether the brick of the copy is in service.
func (k KeptCopy) Readable(s *State) bool {
	at, ok := k.At(s)
	return ok && s.Serves(at)
}

// ReleaseKept returns the command that lets the bricks erase one or more copies, even if these may be needed.
func ReleaseKept(copies []KeptCopy) *metapb.UpdateKept {
	all := mapAll(copies, func(k KeptCopy) *metapb.UpdateKept {
		return &metapb.UpdateKept{Gmap: k.Link.GMap, Position: k.Link.Position, Brick: k.Brick[:], AcceptLoss: true}
	})
	all[0].More = all[1:]
	return all[0]
}

// Salvaged returns the command that ends the salvage of a disk from the copy.
func (k KeptCopy) Salvaged(disk ID) *metapb.UpdateKept {
	return &metapb.UpdateKept{Gmap: k.Link.GMap, Position: k.Link.Position, Brick: k.Brick[:], Salvaged: disk[:]}
}

// Salvaging reports whether a disk waits for the blocks of the copy.
func (k KeptCopy) Salvaging(disk ID) bool { return slices.Contains(k.Salvages, disk) }

// KeptOf returns the kept copies of a link, oldest first. The caller must not modify the result.
func (s *State) KeptOf(id placement.LinkID) []KeptCopy { return s.kept.get(id) }

// Kept returns the kept copies of all links, sorted by link.
func (s *State) Kept() []KeptCopy { return slices.Concat(s.kept.values()...) }

// KeptChanged reports whether the kept copies may differ from those of an older state.
func (s *State) KeptChanged(old *State) bool { return s.kept.root != old.kept.root }

// Keeps reports whether a brick must not erase its former data of a link.
func (s *State) Keeps(id placement.LinkID, b placement.Brick) bool {
	return slices.ContainsFunc(s.kept.get(id), func(k KeptCopy) bool {
		at, ok := k.At(s)
		return ok && at == b
	})
}

// Unchecked returns the IDs of the bricks whose kept copies wait for a scrub of the link.
func (s *State) Unchecked(id placement.LinkID) (bricks [][]byte) {
	for _, k := range s.kept.get(id) {
		if !k.Checked && k.Readable(s) {
			bricks = append(bricks, k.Brick[:])
		}
	}
	return bricks
}

// keepsAny reports whether any link of a placement has a kept copy.
func (s *State) keepsAny(gmap uint32) bool {
	for id := range s.kept.from(placement.LinkID{GMap: gmap}) {
		return id.GMap == gmap
	}
	return false
}

// AskToKeep sets Command.keeps if the command can take a copy out of its link, and all nodes support kept copies.
func AskToKeep(s *State, cmd *metapb.Command) {
	switch cmd.Kind.(type) {
	case *metapb.Command_DropMember, *metapb.Command_ShardsChecked, *metapb.Command_AcceptLoss, *metapb.Command_ForceLink,
		*metapb.Command_Start, *metapb.Command_OpenBrick, *metapb.Command_ReplaceNode:
		cmd.Keeps = s.Supports(KeptCopies)
	}
}

// keep records that a brick has former data of a link, if the command that is being applied asks for that. A salvage
// from an earlier copy on that brick is canceled.
func (n *State) keep(id placement.LinkID, at placement.Brick, givenUp bool) {
	node := n.nodes[at.Server]
	if !n.keeps || node == nil || node.Brick(at.Number).ID == (ID{}) {
		return
	}
	brick := node.Brick(at.Number).ID
	if !n.Keeps(id, at) {
		n.kept.set(id, append(slices.Clip(n.kept.get(id)), KeptCopy{Link: id, Node: at.Server, Brick: brick}))
	}
	var waiting []ID
	n.changeKept(id, func(k *KeptCopy) {
		if k.Brick == brick {
			k.GivenUp, k.Checked, waiting = givenUp, false, k.Salvages
		}
	})
	n.cancelSalvages(waiting, "an older copy was given up")
}

// placedCopy names the copy of a link on one brick.
type placedCopy struct {
	link placement.LinkID
	at   placement.Brick
}

// markLatest sets KeptCopy.Latest for those of the copies that are kept.
func (n *State) markLatest(copies []placedCopy) {
	for _, x := range copies {
		n.changeKept(x.link, func(k *KeptCopy) {
			at, exists := k.At(n)
			k.Latest = k.Latest || exists && at == x.at
		})
	}
}

// changeKept calls change with a modifiable copy of each kept copy of a link. Those with Latest then come last.
func (n *State) changeKept(id placement.LinkID, change func(*KeptCopy)) {
	var older, latest []KeptCopy
	for _, k := range n.kept.get(id) {
		if change(&k); k.Latest {
			latest = append(latest, k)
		} else {
			older = append(older, k)
		}
	}
	if all := append(older, latest...); len(all) > 0 {
		n.kept.set(id, all)
	}
}

// Needed returns the kept copies of the links in which any disk or snapshot has lost blocks.
func (s *State) Needed() []KeptCopy {
	if s.kept.len() == 0 {
		return nil
	}
	gaps := map[placement.LinkID]bool{}
	note := func(f placement.Family, x *Gaps) {
		if x == nil {
			return
		}
		gmap := s.families.get(f).GMap
		for id := range s.kept.all() {
			gaps[id] = gaps[id] || id.GMap == gmap && x.In(id.Position) != nil
		}
	}
	for _, d := range s.disks.all() {
		note(d.Family, d.Gaps)
	}
	for _, x := range s.snapshots.all() {
		note(x.Family, x.Gaps)
	}
	return slices.DeleteFunc(s.Kept(), func(k KeptCopy) bool {
		_, exists := k.At(s)
		return !exists || !gaps[k.Link] && s.Scrubbed(k.Link).Lost == 0 && s.lostBlocks.get(k.Link) == nil
	})
}

// NeededBy returns the kept copies of the links in which a disk may have lost blocks. It omits those that were given up and
// have not returned.
func (s *State) NeededBy(d *Disk) []KeptCopy {
	gmap := s.families.get(d.Family).GMap
	return slices.DeleteFunc(s.Kept(), func(k KeptCopy) bool {
		if _, exists := k.At(s); !exists || k.Link.GMap != gmap || k.GivenUp && !k.Readable(s) {
			return true
		}
		last := s.Scrubbed(k.Link)
		damaged := last.Lost > 0 && (len(last.Findings) == MaxFindings ||
			slices.ContainsFunc(last.Findings, func(f Finding) bool { return f.Family == d.Family }))
		return d.Gaps.In(k.Link.Position) == nil && !damaged && !slices.Contains(MarkedFamilies(s, k.Link), uint32(d.Family))
	})
}

// Wanted returns the result of Needed without the copies that were given up and have not returned.
func (s *State) Wanted() []KeptCopy {
	return slices.DeleteFunc(s.Needed(), func(k KeptCopy) bool { return k.GivenUp && !k.Readable(s) })
}

// WantedOn returns the links of which a brick has a copy that Wanted lists.
func (s *State) WantedOn(b placement.Brick) (links []placement.LinkID) {
	for _, k := range s.Wanted() {
		if at, _ := k.At(s); at == b {
			links = append(links, k.Link)
		}
	}
	return links
}

// checkNotWanted refuses to remove a brick that may have the only good copy of some lost blocks.
func (n *State) checkNotWanted(node *Node, b Brick) error {
	links := n.WantedOn(placement.Brick{Server: node.ID, Number: b.Number})
	if len(links) == 0 {
		return nil
	}
	return refuse(ErrInUse, brickThing(node, &b), "it keeps an older copy of lost data of "+n.disksText(links),
		"`petal cluster status` shows how to use that copy; `petal cluster accept-loss "+node.Name+"` gives it up")
}

// KeptBricks returns the sorted bricks of some kept copies.
func KeptBricks(s *State, copies []KeptCopy) (bricks []placement.Brick) {
	for _, k := range copies {
		if at, ok := k.At(s); ok {
			bricks = append(bricks, at)
		}
	}
	return sortedBricks(bricks)
}

// releases returns the command that releases the kept copies that nobody can need any more, or nil.
func (v *Situation) releases() *metapb.UpdateKept {
	s := v.State
	due := slices.DeleteFunc(s.Kept(), func(k KeptCopy) bool {
		_, exists := k.At(s)
		return exists && (!k.Checked || len(k.Salvages) > 0 || !v.copied(new(s.LinkInfo(k.Link))) || len(AwaitedBy(s, k.Link)) > 0)
	})
	if len(due) == 0 {
		return nil
	}
	needed := s.Needed()
	var all []*metapb.UpdateKept
	for _, k := range due {
		if !slices.ContainsFunc(needed, func(o KeptCopy) bool { return o.Link == k.Link && o.Brick == k.Brick }) {
			_, exists := k.At(s)
			all = append(all, &metapb.UpdateKept{Gmap: k.Link.GMap, Position: k.Link.Position, Brick: k.Brick[:], AcceptLoss: !exists})
		}
	}
	if len(all) == 0 {
		return nil
	}
	all[0].More = all[1:]
	return all[0]
}

// salvageDisk asks the bricks of NeededBy to write their blocks to a disk, wherever the disk cannot be read.
func (n *State) salvageDisk(c *metapb.Salvage) error {
	id, err := idOf(c.Disk, "disk id")
	d := n.disks.get(id)
	if err != nil || d == nil {
		return refuse(ErrNotFound, "disk", "it has been deleted", "see `petal disk list`")
	}
	needed := n.NeededBy(d)
	if err := n.checkSalvage(d, needed); err != nil {
		return err
	}
	for _, x := range needed {
		n.changeKept(x.Link, func(k *KeptCopy) {
			if k.Brick == x.Brick && !k.Salvaging(id) {
				k.Salvages = append(slices.Clip(k.Salvages), id)
			}
		})
	}
	n.eventOnce("disk.salvage-started", AboutDisk(d),
		fmt.Sprintf("filling the lost blocks of disk %s from the older copy on %s", d.Name, someOf(BrickNames(n, KeptBricks(n, needed)))))
	return nil
}

func (n *State) checkSalvage(d *Disk, needed []KeptCopy) error {
	if len(needed) == 0 {
		return refuse(ErrStale, diskThing(d.Name), "no brick keeps an older copy of its lost blocks any more", "repeat the command")
	}
	away := KeptBricks(n, slices.DeleteFunc(slices.Clone(needed), func(k KeptCopy) bool { return k.Readable(n) }))
	switch {
	case len(away) > 0:
		who := phrase.And(BrickNames(n, away))
		return refuse(ErrInUse, diskThing(d.Name), "an older copy of its lost blocks is on "+who+", which is out of service",
			"bring "+who+" back, and repeat the command; if that is impossible, first run `petal cluster accept-loss "+n.NameOf(away[0].Server)+"`")
	case d.ReadOnly || d.Replica:
		return refuse(ErrInvalid, diskThing(d.Name), "its lost blocks cannot be filled from the older copy, because the disk is read-only",
			"make the disk writable, or clone one of its snapshots and clear the loss of the clone")
	}
	if err := d.checkWhole(); err != nil {
		return err
	}
	return checkNoOrphans(n, d)
}

// updateKept ends a salvage from a kept copy, or releases the copy. A disk's loss is cleared when its last salvage ends.
func (n *State) updateKept(c *metapb.UpdateKept) error {
	link := linkID(c.Gmap, c.Position)
	all := slices.Clone(n.kept.get(link))
	i := slices.IndexFunc(all, func(k KeptCopy) bool { return slices.Equal(k.Brick[:], c.Brick) })
	if i < 0 {
		return refuse(ErrStale, linkThing(link), "that brick keeps no copy of it", "")
	}
	k := all[i]
	if len(c.Salvaged) > 0 {
		disk, err := idOf(c.Salvaged, "disk id")
		if err == nil && k.Salvaging(disk) {
			all[i].endSalvage(disk)
			n.kept.set(link, all)
			n.clearIfSalvaged(disk)
		}
		return err
	}
	if !c.AcceptLoss && (!k.Checked || len(k.Salvages) > 0 || n.Scrubbed(link).Lost > 0) {
		return refuse(ErrStale, linkThing(link), "its kept copy may still be needed", "")
	}
	if n.kept.remove(link); len(all) > 1 {
		n.kept.set(link, slices.Delete(all, i, i+1))
	}
	n.cancelSalvages(k.Salvages, "an older copy was given up")
	return nil
}

func (k *KeptCopy) endSalvage(disk ID) {
	k.Salvages = append([]ID(nil), slices.DeleteFunc(slices.Clone(k.Salvages), func(x ID) bool { return x == disk })...)
}

// clearIfSalvaged clears the loss of a disk, unless it waits for another copy.
func (n *State) clearIfSalvaged(disk ID) {
	if d := n.disks.get(disk); d != nil && !slices.ContainsFunc(n.Kept(), func(k KeptCopy) bool { return k.Salvaging(disk) }) {
		d = new(*d)
		n.event("disk.salvaged", AboutDisk(d), "filled the lost blocks of disk %s from an older copy, as far as that copy had them", d.Name)
		n.clearLoss(d)
		n.disks.set(d.ID, d)
	}
}

// cancelSalvages ends the salvages of some disks from all copies. The disks keep their losses, so the copies stay too.
func (n *State) cancelSalvages(disks []ID, why string) {
	for _, disk := range disks {
		for _, k := range n.Kept() {
			if k.Salvaging(disk) {
				n.changeKept(k.Link, func(k *KeptCopy) { k.endSalvage(disk) })
			}
		}
		if d := n.disks.get(disk); d != nil {
			n.event("disk.salvage-canceled", AboutDisk(d), "stopped filling the lost blocks of disk %s, because %s; "+
				"`petal disk set --clear-loss` starts again", d.Name, why)
		}
	}
}

// cancelOutdatedSalvages cancels the salvages whose disks have other contents or other losses than in the state before a
// command. The blocks that were filled so far would not justify clearing the loss.
func (n *State) cancelOutdatedSalvages(old *State, unixMs int64) {
	var disks []ID
	for _, all := range n.kept.all() {
		for _, k := range all {
			for _, id := range k.Salvages {
				if !slices.Contains(disks, id) {
					disks = append(disks, id)
				}
			}
		}
	}
	n.now = unixMs
	for _, id := range disks {
		switch was, d := old.disks.get(id), n.disks.get(id); {
		case d == nil || d.Trash != nil:
			n.cancelSalvages([]ID{id}, "the disk was deleted")
		case was == nil || d.Family != was.Family || d.Epoch != was.Epoch && d.Revoked != was.Revoked:
			n.cancelSalvages([]ID{id}, "the disk was rolled back or converted")
		case n.families.get(d.Family).Losses != old.families.get(d.Family).Losses:
			n.cancelSalvages([]ID{id}, "more data was lost")
		}
	}
	n.now = 0
}

func (s *State) encodeKept(p *metapb.State) {
	for id, all := range s.kept.all() {
		p.Kept = append(p.Kept, &metapb.KeptCopies{Gmap: id.GMap, Position: id.Position, Copies: mapAll(all, func(k KeptCopy) *metapb.KeptCopy {
			return &metapb.KeptCopy{Node: uint32(k.Node), Brick: k.Brick[:], GivenUp: k.GivenUp, Checked: k.Checked, Latest: k.Latest,
				Salvages: mapAll(k.Salvages, func(disk ID) *metapb.Salvage { return &metapb.Salvage{Disk: disk[:]} })}
		})})
	}
}

func (s *State) decodeKept(p *metapb.State) error {
	for _, x := range p.Kept {
		id := linkID(x.Gmap, x.Position)
		all, err := decodeAll(x.Copies, func(c *metapb.KeptCopy) (k KeptCopy, err error) {
			k = KeptCopy{Link: id, Node: placement.NodeID(c.Node), GivenUp: c.GivenUp, Checked: c.Checked, Latest: c.Latest}
			if k.Brick, err = idOf(c.Brick, "brick id"); err != nil {
				return k, err
			}
			k.Salvages, err = decodeAll(c.Salvages, func(x *metapb.Salvage) (ID, error) { return idOf(x.Disk, "disk id") })
			return k, err
		})
		if err != nil || len(all) == 0 || s.initialMembers(id) == nil {
			return fmt.Errorf("meta: the list of kept copies of %s is invalid", linkThing(id))
		}
		s.kept.set(id, all)
	}
	return nil
}
