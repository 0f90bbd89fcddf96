package layout

import (
	"cmp"
	"fmt"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// A brick loses its part of a link if it is replaced while it is out of service, if it is given up, if it returns as
// an older version of itself, or if it has diverged from the current copies. It does not erase that data yet, because the
// current copies may have been damaged:
//
//	kept --> the brick serves again --> a scrub of the link --> nothing is lost --> released, and erased
//	                                                        '-> a loss: Salvage --'
//
// See "Kept copies" in docs/internals/protocol.md.

// KeptCopy is a former copy of a link, or former shards of it, on one brick. Hosts never read it.
type KeptCopy struct {
	Link     placement.LinkID
	Node     placement.NodeID
	Brick    uuid.ID
	GivenUp  bool      // an administrator has given up the brick, so nothing waits for it
	Checked  bool      // the link has been scrubbed since the brick returned
	Latest   bool      // the link got its last gap because this copy was given up, so it is newer than what the gap hides
	Salvages []uuid.ID // the disks that wait for its blocks, oldest request first; replaced, not modified

	// These fields stay zero while a node lacks change.LastingRepairs.
	Approved    []uuid.ID // the disks whose last request for a salvage has included the copy, in its present state; replaced, not modified
	LaterLosses uint32    // if Latest was set, the number of times that the link has lost data since
	Intact      bool      // Latest is or was set, and the brick has lost no write since, so it lists every block that the link had
	SinceMs     int64     // time of the command that last kept the copy
}

// Rank tells which of two copies of a link is known to be newer. It is 0 unless the link got a gap because the copy was given up.
// Copies with another rank in common have the same blocks.
func (k KeptCopy) Rank() int64 {
	if !k.Latest && k.LaterLosses == 0 {
		return 0
	}
	rank := 2 * (1<<32 - int64(k.LaterLosses))
	if k.Intact {
		rank++
	}
	return rank
}

// Interrupted lists the disks whose salvages a change of kept copies has canceled. The layout does not know their names,
// so the caller must report them.
type Interrupted []uuid.ID

// KeptAt returns the brick of the copy. The result is false if that brick was removed or replaced.
func (s *Layout) KeptAt(k KeptCopy) (placement.Brick, bool) {
	node := s.nodes[k.Node]
	if node == nil {
		return placement.Brick{}, false
	}
	b, ok := node.BrickWithID(k.Brick)
	return placement.Brick{Server: k.Node, Number: b.Number}, ok
}

// KeptReadable reports whether the brick of the copy is in service.
func (s *Layout) KeptReadable(k KeptCopy) bool {
	at, ok := s.KeptAt(k)
	return ok && s.Serves(at)
}

// ReleaseKept returns the command that lets the bricks erase one or more copies, even if these may be needed.
func ReleaseKept(copies []KeptCopy) *metapb.UpdateKept {
	all := conv.Map(copies, func(k KeptCopy) *metapb.UpdateKept {
		return &metapb.UpdateKept{Gmap: k.Link.GMap, Position: k.Link.Position, Brick: k.Brick[:], AcceptLoss: true}
	})
	all[0].More = all[1:]
	return all[0]
}

// ReleaseIfUnchanged is like ReleaseKept, but spares the copies whose bricks return or go away before the command is applied.
// The command needs change.LastingRepairs.
func (s *Layout) ReleaseIfUnchanged(copies []KeptCopy) *metapb.UpdateKept {
	first := ReleaseKept(copies)
	for i, c := range append([]*metapb.UpdateKept{first}, first.More...) {
		c.IfAway = new(s.Away(copies[i]))
	}
	return first
}

// Salvaged returns the command that ends the salvage of a disk from the copy.
func (k KeptCopy) Salvaged(disk uuid.ID) *metapb.UpdateKept {
	return &metapb.UpdateKept{Gmap: k.Link.GMap, Position: k.Link.Position, Brick: k.Brick[:], Salvaged: disk[:]}
}

// Salvaging reports whether a disk waits for the blocks of the copy.
func (k KeptCopy) Salvaging(disk uuid.ID) bool { return slices.Contains(k.Salvages, disk) }

// KeptOf returns the kept copies of a link, oldest first. The caller must not modify the result.
func (s *Layout) KeptOf(id placement.LinkID) []KeptCopy { return s.kept.Get(id) }

// Kept returns the kept copies of all links, sorted by link.
func (s *Layout) Kept() []KeptCopy { return slices.Concat(s.kept.Values()...) }

// SalvagingDisks returns the disks that wait for the blocks of any kept copy, in the order of the links.
func (s *Layout) SalvagingDisks() (disks []uuid.ID) {
	seen := map[uuid.ID]bool{}
	for _, copies := range s.kept.All() {
		for _, k := range copies {
			for _, id := range k.Salvages {
				if !seen[id] {
					seen[id] = true
					disks = append(disks, id)
				}
			}
		}
	}
	return disks
}

// KeptChanged reports whether the kept copies may differ from those of an older state.
func (s *Layout) KeptChanged(old *Layout) bool { return !s.kept.Same(&old.kept) }

// Keeps reports whether a brick must not erase its former data of a link.
func (s *Layout) Keeps(id placement.LinkID, b placement.Brick) bool {
	return slices.ContainsFunc(s.kept.Get(id), func(k KeptCopy) bool {
		at, ok := s.KeptAt(k)
		return ok && at == b
	})
}

// Unchecked returns the IDs of the bricks whose kept copies wait for a scrub of the link.
func (s *Layout) Unchecked(id placement.LinkID) (bricks [][]byte) {
	for _, k := range s.kept.Get(id) {
		if !k.Checked && s.KeptReadable(k) {
			bricks = append(bricks, k.Brick[:])
		}
	}
	return bricks
}

// KeepsAny reports whether any link of a placement has a kept copy.
func (s *Layout) KeepsAny(gmap uint32) bool {
	for id := range s.kept.From(placement.LinkID{GMap: gmap}) {
		return id.GMap == gmap
	}
	return false
}

// Absences returns 0 unless a placement has copies or shards that miss its changes and may be used again: those that are kept, out of
// sync or out of service. Any other result only serves for comparison. It changes whenever there is another such copy.
func (s *Layout) Absences(gmap uint32) (sum uint64) {
	absent, versions := s.AwaitsCopies(gmap), s.Versions(gmap)
	for _, id := range s.LinksIn(gmap) {
		for _, k := range s.kept.Get(id) {
			sum += 1 + uint64(k.SinceMs)
		}
		if x := s.shards.Get(id); x != nil {
			absent = absent || slices.ContainsFunc(x.Places, func(p ShardPlace) bool { return p.At.Server != 0 && !s.Serves(p.At) })
			versions += x.Ver
		}
	}
	if absent {
		sum += versions
	}
	return sum
}

// Away reports whether the copy was given up, and its brick has neither returned nor been removed or replaced.
func (s *Layout) Away(k KeptCopy) bool {
	at, exists := s.KeptAt(k)
	return exists && k.GivenUp && !s.Serves(at)
}

// AskToKeep sets Command.keeps if the command can take a copy out of its link, and all nodes support kept copies.
func (s *Layout) AskToKeep(cmd *metapb.Command) {
	switch cmd.Kind.(type) {
	case *metapb.Command_DropMember, *metapb.Command_ShardsChecked, *metapb.Command_AcceptLoss, *metapb.Command_ForceLink,
		*metapb.Command_Start, *metapb.Command_OpenBrick, *metapb.Command_ReplaceNode, *metapb.Command_Diverged:
		cmd.Keeps = s.Supports(change.KeptCopies)
	}
}

// keep records that a brick has former data of a link, if the command that is being applied asks for that. A salvage
// from an earlier copy on that brick is canceled.
func (n Edit) keep(id placement.LinkID, at placement.Brick, givenUp bool) Interrupted {
	node := n.nodes[at.Server]
	if !n.KeepsCopies || node == nil || node.Brick(at.Number).ID == (uuid.ID{}) {
		return nil
	}
	brick := node.Brick(at.Number).ID
	if !n.Keeps(id, at) {
		n.kept.Set(id, append(slices.Clip(n.kept.Get(id)), KeptCopy{Link: id, Node: at.Server, Brick: brick}))
	}
	var waiting []uuid.ID
	n.ChangeKept(id, func(k *KeptCopy) {
		if k.Brick == brick {
			k.GivenUp, k.Checked, waiting = givenUp, false, k.Salvages
			if n.Supports(change.LastingRepairs) {
				k.SinceMs = n.UnixMs
			}
		}
	})
	return n.CancelSalvages(waiting...)
}

// distrustKept records that the kept copies on a brick may lack writes that they had. It cancels the salvages that have relied on those writes.
func (n Edit) distrustKept(b placement.Brick) (interrupted Interrupted) {
	for _, x := range n.Kept() {
		if at, exists := n.KeptAt(x); exists && at == b && x.Intact {
			n.ChangeKept(x.Link, func(k *KeptCopy) {
				if k.Brick == x.Brick {
					k.Intact = false
					k.Approved = nil
				}
			})
			for _, disk := range x.Salvages {
				if !slices.Contains(interrupted, disk) {
					interrupted = append(interrupted, disk)
				}
			}
		}
	}
	return n.CancelSalvages(interrupted...)
}

// CancelSalvages ends the salvages of some disks from all copies. The disks keep their losses, so the copies stay too.
func (n Edit) CancelSalvages(disks ...uuid.ID) Interrupted {
	for _, disk := range disks {
		for _, k := range n.Kept() {
			if k.Salvaging(disk) {
				n.ChangeKept(k.Link, func(k *KeptCopy) { k.EndSalvage(disk) })
			}
		}
	}
	return disks
}

// EndSalvage makes a disk stop waiting for the blocks of the copy.
func (k *KeptCopy) EndSalvage(disk uuid.ID) {
	k.Salvages = withoutDisk(k.Salvages, disk)
}

// Approve records whether the last request for a salvage of a disk includes the copy.
func (k *KeptCopy) Approve(disk uuid.ID, included bool) {
	k.Approved = withoutDisk(k.Approved, disk)
	if included {
		k.Approved = append(k.Approved, disk)
	}
}

// withoutDisk returns a new list, which is nil if it is empty.
func withoutDisk(disks []uuid.ID, disk uuid.ID) []uuid.ID {
	return append([]uuid.ID(nil), slices.DeleteFunc(slices.Clone(disks), func(x uuid.ID) bool { return x == disk })...)
}

// ChangeKept calls change with a modifiable copy of each kept copy of a link. Those with Latest then come last, by Rank.
func (n Edit) ChangeKept(id placement.LinkID, change func(*KeptCopy)) {
	var older, latest []KeptCopy
	for _, k := range n.kept.Get(id) {
		if change(&k); k.Latest {
			latest = append(latest, k)
		} else {
			older = append(older, k)
		}
	}
	slices.SortStableFunc(latest, func(a, b KeptCopy) int { return cmp.Compare(a.Rank(), b.Rank()) })
	if all := append(older, latest...); len(all) > 0 {
		n.kept.Set(id, all)
	}
}

// KeptBricks returns the sorted bricks of some kept copies.
func (s *Layout) KeptBricks(copies []KeptCopy) (bricks []placement.Brick) {
	for _, k := range copies {
		if at, ok := s.KeptAt(k); ok {
			bricks = append(bricks, at)
		}
	}
	return SortedBricks(bricks)
}

// UpdateKept ends a salvage from a kept copy, or releases the copy. salvaged reports that the disk c.Salvaged was
// waiting for the copy.
func (n Edit) UpdateKept(c *metapb.UpdateKept) (salvaged bool, _ Interrupted, _ error) {
	link := LinkID(c.Gmap, c.Position)
	all := slices.Clone(n.kept.Get(link))
	i := slices.IndexFunc(all, func(k KeptCopy) bool { return slices.Equal(k.Brick[:], c.Brick) })
	if i < 0 {
		return false, nil, change.Refuse(change.ErrStale, LinkThing(link), "that brick keeps no copy of it", "")
	}
	k := all[i]
	if len(c.Salvaged) > 0 {
		disk, err := uuid.Decode(c.Salvaged, "disk id")
		salvaged = err == nil && k.Salvaging(disk)
		if salvaged {
			all[i].EndSalvage(disk)
			n.kept.Set(link, all)
		}
		return salvaged, nil, err
	}
	if c.IfAway != nil && *c.IfAway != n.Away(k) {
		return false, nil, change.Refuse(change.ErrStale, "the copy of lost data", "its drive has just returned or gone away", "see `petal status --cluster`")
	}
	if !c.AcceptLoss && (!k.Checked || len(k.Salvages) > 0 || n.Scrubbed(link).Lost > 0) {
		return false, nil, change.Refuse(change.ErrStale, LinkThing(link), "its kept copy may still be needed", "")
	}
	for j := range all {
		all[j].Approved = nil // the others may be inexact without this copy
	}
	if n.kept.Remove(link); len(all) > 1 {
		n.kept.Set(link, slices.Delete(all, i, i+1))
	}
	return false, n.CancelSalvages(k.Salvages...), nil
}

func (s *Layout) encodeKept(p *metapb.State) {
	for id, all := range s.kept.All() {
		p.Kept = append(p.Kept, &metapb.KeptCopies{Gmap: id.GMap, Position: id.Position, Copies: conv.Map(all, func(k KeptCopy) *metapb.KeptCopy {
			return &metapb.KeptCopy{Node: uint32(k.Node), Brick: k.Brick[:], GivenUp: k.GivenUp, Checked: k.Checked, Latest: k.Latest,
				LaterLosses: k.LaterLosses, Intact: k.Intact, SinceMs: k.SinceMs,
				Approved: conv.Map(k.Approved, func(disk uuid.ID) []byte { return disk[:] }),
				Salvages: conv.Map(k.Salvages, func(disk uuid.ID) *metapb.Salvage { return &metapb.Salvage{Disk: disk[:]} })}
		})})
	}
}

func (n Edit) decodeKept(p *metapb.State) error {
	for _, x := range p.Kept {
		id := LinkID(x.Gmap, x.Position)
		all, err := conv.TryMap(x.Copies, func(c *metapb.KeptCopy) (k KeptCopy, err error) {
			k = KeptCopy{Link: id, Node: placement.NodeID(c.Node), GivenUp: c.GivenUp, Checked: c.Checked, Latest: c.Latest,
				LaterLosses: c.LaterLosses, Intact: c.Intact, SinceMs: c.SinceMs}
			if k.Brick, err = uuid.Decode(c.Brick, "brick id"); err != nil {
				return k, err
			}
			if k.Approved, err = conv.TryMap(c.Approved, func(disk []byte) (uuid.ID, error) { return uuid.Decode(disk, "disk id") }); err != nil {
				return k, err
			}
			k.Salvages, err = conv.TryMap(c.Salvages, func(x *metapb.Salvage) (uuid.ID, error) { return uuid.Decode(x.Disk, "disk id") })
			return k, err
		})
		if err != nil || len(all) == 0 || n.InitialMembers(id) == nil {
			return fmt.Errorf("meta: the list of kept copies of %s is invalid", LinkThing(id))
		}
		n.kept.Set(id, all)
	}
	return nil
}
