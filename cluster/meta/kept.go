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
	GivenUp  bool          // an administrator has given up the brick, so nothing waits for it
	Checked  bool          // the link has been scrubbed since the brick returned
	Salvages []DiskSalvage // oldest first; replaced, not modified
}

// DiskSalvage is a request to fill the lost blocks of a disk from a kept copy.
type DiskSalvage struct {
	Disk   ID
	losses uint32 // Family.Losses at the time of the request
}

// KeptAt returns the brick of the copy. The result is false if that brick was removed or replaced.
func (s *State) KeptAt(k KeptCopy) (placement.Brick, bool) {
	node := s.nodes[k.Node]
	if node == nil {
		return placement.Brick{}, false
	}
	b, ok := node.BrickWithID(k.Brick)
	return placement.Brick{Server: k.Node, Number: b.Number}, ok
}

// KeptReadable reports whether the brick of the copy is in service.
func (s *State) KeptReadable(k KeptCopy) bool {
	at, ok := s.KeptAt(k)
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
func (k KeptCopy) Salvaging(disk ID) bool {
	return slices.ContainsFunc(k.Salvages, func(x DiskSalvage) bool { return x.Disk == disk })
}

// KeptOf returns the kept copies of a link, oldest first. The caller must not modify the result.
func (s *State) KeptOf(id placement.LinkID) []KeptCopy { return s.kept.get(id) }

// Kept returns the kept copies of all links, sorted by link.
func (s *State) Kept() []KeptCopy { return slices.Concat(s.kept.values()...) }

// KeptChanged reports whether the kept copies may differ from those of an older state.
func (s *State) KeptChanged(old *State) bool { return s.kept.root != old.kept.root }

// Keeps reports whether a brick must not erase its former data of a link.
func (s *State) Keeps(id placement.LinkID, b placement.Brick) bool {
	return slices.ContainsFunc(s.kept.get(id), func(k KeptCopy) bool {
		at, ok := s.KeptAt(k)
		return ok && at == b
	})
}

// Unchecked returns the IDs of the bricks whose kept copies wait for a scrub of the link.
func (s *State) Unchecked(id placement.LinkID) (bricks [][]byte) {
	for _, k := range s.kept.get(id) {
		if !k.Checked && s.KeptReadable(k) {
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
func (s *State) AskToKeep(cmd *metapb.Command) {
	switch cmd.Kind.(type) {
	case *metapb.Command_DropMember, *metapb.Command_ShardsChecked, *metapb.Command_AcceptLoss, *metapb.Command_ForceLink,
		*metapb.Command_Start, *metapb.Command_OpenBrick, *metapb.Command_ReplaceNode:
		cmd.Keeps = s.Supports(KeptCopies)
	}
}

// keep records that a brick has former data of a link, if the command that is being applied asks for that. A salvage
// from an earlier copy on that brick ends without clearing the loss.
func (n *State) keep(id placement.LinkID, at placement.Brick, givenUp bool) {
	node := n.nodes[at.Server]
	if !n.keeps || node == nil || node.Brick(at.Number).ID == (ID{}) {
		return
	}
	k, all := KeptCopy{Link: id, Node: at.Server, Brick: node.Brick(at.Number).ID, GivenUp: givenUp}, slices.Clone(n.kept.get(id))
	n.kept.set(id, append(slices.DeleteFunc(all, func(o KeptCopy) bool { return o.Brick == k.Brick }), k))
}

// changeKept calls change with a modifiable copy of each kept copy of a link.
func (n *State) changeKept(id placement.LinkID, change func(*KeptCopy)) {
	all := slices.Clone(n.kept.get(id))
	for i := range all {
		change(&all[i])
	}
	if len(all) > 0 {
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
		_, exists := s.KeptAt(k)
		return !exists || !gaps[k.Link] && s.Scrubbed(k.Link).Lost == 0 && s.lostBlocks.get(k.Link) == nil
	})
}

// NeededBy returns the kept copies of the links in which a disk may have lost blocks. It omits those that were given up and
// have not returned.
func (s *State) NeededBy(d *Disk) []KeptCopy {
	gmap := s.families.get(d.Family).GMap
	return slices.DeleteFunc(s.Kept(), func(k KeptCopy) bool {
		if _, exists := s.KeptAt(k); !exists || k.Link.GMap != gmap || k.GivenUp && !s.KeptReadable(k) {
			return true
		}
		last := s.Scrubbed(k.Link)
		damaged := last.Lost > 0 && (len(last.Findings) == MaxFindings ||
			slices.ContainsFunc(last.Findings, func(f Finding) bool { return f.Family == d.Family }))
		return d.Gaps.In(k.Link.Position) == nil && !damaged && !slices.Contains(s.MarkedFamilies(k.Link), uint32(d.Family))
	})
}

// Wanted returns the result of Needed without the copies that were given up and have not returned.
func (s *State) Wanted() []KeptCopy {
	return slices.DeleteFunc(s.Needed(), func(k KeptCopy) bool { return k.GivenUp && !s.KeptReadable(k) })
}

// WantedOn returns the links of which a brick has a copy that Wanted lists.
func (s *State) WantedOn(b placement.Brick) (links []placement.LinkID) {
	for _, k := range s.Wanted() {
		if at, _ := s.KeptAt(k); at == b {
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
func (s *State) KeptBricks(copies []KeptCopy) (bricks []placement.Brick) {
	for _, k := range copies {
		if at, ok := s.KeptAt(k); ok {
			bricks = append(bricks, at)
		}
	}
	return sortedBricks(bricks)
}

// releases returns the command that releases the kept copies that nobody can need any more, or nil.
func (v *Situation) releases() *metapb.UpdateKept {
	s := v.State
	due := slices.DeleteFunc(s.Kept(), func(k KeptCopy) bool {
		_, exists := s.KeptAt(k)
		return exists && (!k.Checked || len(k.Salvages) > 0 || !v.copied(new(s.LinkInfo(k.Link))) || len(s.AwaitedBy(k.Link)) > 0)
	})
	if len(due) == 0 {
		return nil
	}
	needed := s.Needed()
	var all []*metapb.UpdateKept
	for _, k := range due {
		if !slices.ContainsFunc(needed, func(o KeptCopy) bool { return o.Link == k.Link && o.Brick == k.Brick }) {
			_, exists := s.KeptAt(k)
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
				k.Salvages = append(slices.Clip(k.Salvages), DiskSalvage{id, n.families.get(d.Family).Losses})
			}
		})
	}
	n.eventOnce("disk.salvage-started", AboutDisk(d),
		fmt.Sprintf("filling the lost blocks of disk %s from the older copy on %s", d.Name, someOf(n.BrickNames(n.KeptBricks(needed)))))
	return nil
}

func (n *State) checkSalvage(d *Disk, needed []KeptCopy) error {
	if len(needed) == 0 {
		return refuse(ErrStale, diskThing(d.Name), "no brick keeps an older copy of its lost blocks any more", "repeat the command")
	}
	away := n.KeptBricks(slices.DeleteFunc(slices.Clone(needed), func(k KeptCopy) bool { return n.KeptReadable(k) }))
	switch {
	case len(away) > 0:
		who := phrase.And(n.BrickNames(away))
		return refuse(ErrInUse, diskThing(d.Name), "an older copy of its lost blocks is on "+who+", which is out of service",
			"bring "+who+" back, and repeat the command; if that is impossible, first run `petal cluster accept-loss "+n.NameOf(away[0].Server)+"`")
	case d.ReadOnly || d.Replica:
		return refuse(ErrInvalid, diskThing(d.Name), "its lost blocks cannot be filled from the older copy, because the disk is read-only",
			"make the disk writable, or clone one of its snapshots and clear the loss of the clone")
	}
	if err := d.checkWhole(); err != nil {
		return err
	}
	return n.checkNoOrphans(d)
}

// updateKept ends a salvage from a kept copy, or releases the copy. A disk's loss is cleared when its last salvage ends,
// unless the disk has lost more data in the meantime.
func (n *State) updateKept(c *metapb.UpdateKept) error {
	link := linkID(c.Gmap, c.Position)
	all := slices.Clone(n.kept.get(link))
	i := slices.IndexFunc(all, func(k KeptCopy) bool { return slices.Equal(k.Brick[:], c.Brick) })
	if i < 0 {
		return refuse(ErrStale, linkThing(link), "that brick keeps no copy of it", "")
	}
	k := all[i]
	switch {
	case len(c.Salvaged) > 0:
		all[i].Salvages = slices.DeleteFunc(slices.Clone(k.Salvages), func(x DiskSalvage) bool { return slices.Equal(x.Disk[:], c.Salvaged) })
	case !c.AcceptLoss && (!k.Checked || len(k.Salvages) > 0 || n.Scrubbed(link).Lost > 0):
		return refuse(ErrStale, linkThing(link), "its kept copy may still be needed", "")
	default:
		all = slices.Delete(all, i, i+1)
	}
	if n.kept.remove(link); len(all) > 0 {
		n.kept.set(link, all)
	}
	for _, x := range k.Salvages {
		d := n.disks.get(x.Disk)
		waits := slices.ContainsFunc(n.Kept(), func(o KeptCopy) bool { return o.Salvaging(x.Disk) })
		if d != nil && !waits && n.families.get(d.Family).Losses == x.losses {
			d = new(*d)
			n.event("disk.salvaged", AboutDisk(d), "filled the lost blocks of disk %s from an older copy, as far as that copy had them", d.Name)
			n.clearLoss(d)
			n.disks.set(d.ID, d)
		}
	}
	return nil
}

func (s *State) encodeKept(p *metapb.State) {
	for id, all := range s.kept.all() {
		p.Kept = append(p.Kept, &metapb.KeptCopies{Gmap: id.GMap, Position: id.Position, Copies: mapAll(all, func(k KeptCopy) *metapb.KeptCopy {
			return &metapb.KeptCopy{Node: uint32(k.Node), Brick: k.Brick[:], GivenUp: k.GivenUp, Checked: k.Checked,
				Salvages: mapAll(k.Salvages, func(x DiskSalvage) *metapb.Salvage { return &metapb.Salvage{Disk: x.Disk[:], Losses: x.losses} })}
		})})
	}
}

func (s *State) decodeKept(p *metapb.State) error {
	for _, x := range p.Kept {
		id := linkID(x.Gmap, x.Position)
		all, err := decodeAll(x.Copies, func(c *metapb.KeptCopy) (k KeptCopy, err error) {
			k = KeptCopy{Link: id, Node: placement.NodeID(c.Node), GivenUp: c.GivenUp, Checked: c.Checked}
			if k.Brick, err = idOf(c.Brick, "brick id"); err != nil {
				return k, err
			}
			k.Salvages, err = decodeAll(c.Salvages, func(x *metapb.Salvage) (DiskSalvage, error) {
				disk, err := idOf(x.Disk, "disk id")
				return DiskSalvage{disk, x.Losses}, err
			})
			return k, err
		})
		if err != nil || len(all) == 0 || s.initialMembers(id) == nil {
			return fmt.Errorf("meta: the list of kept copies of %s is invalid", linkThing(id))
		}
		s.kept.set(id, all)
	}
	return nil
}
