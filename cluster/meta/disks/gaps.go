package disks

import (
	"fmt"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Gap is a part of a disk or snapshot whose contents are unknown, because its links had to continue with an empty or an
// outdated copy. A read in a gap searches only the epochs that were created after the loss. It fails with a medium error
// for every block that those epochs do not hold. See docs/internals/protocol.md, Giving up data.
type Gap struct {
	Links placement.Positions
	Below placement.Epoch // reads in the gap ignore the epochs with lower numbers, which are called hidden
	Size  uint64          // bytes that the disk had at the time of the loss

	Earlier []placement.Epoch // if the links have lost data repeatedly, the former values of Below, ascending; not modified
}

// BoundOf returns the value that Below got when a kept copy was given up. That copy has the latest writes to the epochs with lower numbers,
// unless an earlier loss has taken them. The result is 0 if the loss of the copy is no cause of the gap. g may be nil.
func (g *Gap) BoundOf(k layout.KeptCopy) placement.Epoch {
	switch {
	case g == nil || k.Rank() == 0 || int(k.LaterLosses) > len(g.Earlier):
		return 0
	case k.Latest:
		return g.Below
	}
	return g.Earlier[len(g.Earlier)-int(k.LaterLosses)]
}

// BeganWith reports whether a kept copy was the link's current one until the gap began, and lists every block that the link had then. g may be nil.
func (g *Gap) BeganWith(k layout.KeptCopy) bool {
	return g != nil && k.Intact && int(k.LaterLosses) == len(g.Earlier)
}

// restoredBy reports whether the copies have every write that the gap has taken. That needs an intact copy for each of its losses. g may be nil.
func (g *Gap) restoredBy(copies []layout.KeptCopy) bool {
	if g == nil {
		return false
	}
	for later := range len(g.Earlier) + 1 {
		if !slices.ContainsFunc(copies, func(k layout.KeptCopy) bool { return k.Intact && int(k.LaterLosses) == later }) {
			return false
		}
	}
	return true
}

// Gaps holds the gaps of a disk or snapshot. No two of them share a link. A Gaps is immutable, and nil if there are no gaps.
type Gaps struct{ list []Gap }

// In returns the gap that includes a link, or nil. x may be nil.
func (x *Gaps) In(position uint32) *Gap {
	for i := range x.all() {
		if x.list[i].Links.Has(position) {
			return &x.list[i]
		}
	}
	return nil
}

func (x *Gaps) all() []Gap {
	if x == nil {
		return nil
	}
	return x.list
}

// Covers reports whether chunk c was within the disk's size at the time of the loss. The chunk must belong to
// one of the gap's links. g may be nil.
func (g *Gap) Covers(c placement.Chunk) bool {
	return g != nil && uint64(c) <= (g.Size-1)/placement.ChunkSize
}

// Inferred reports whether the gap covers a disk whose placement a recovery has inferred. Such a gap hides no epoch. It only keeps
// petal from returning zeros for a block that may be stored on another brick. g may be nil.
func (g *Gap) Inferred() bool { return g != nil && g.Below == 1 }

// Inferred reports whether any gap is that of an inferred placement.
func (x *Gaps) Inferred() bool { return x.HasBound(1) }

// Lost returns x without the gap of an inferred placement.
func (x *Gaps) Lost() *Gaps {
	if i := slices.IndexFunc(x.all(), func(g Gap) bool { return g.Inferred() }); i >= 0 {
		return x.without(x.list[i].Links)
	}
	return x
}

// MayHaveStrays reports whether bricks may hold the only copy of some of a family's blocks outside its placement. Nothing of the
// family may then be erased because it seems to be misplaced or unused. That ends when the found disk is deleted or made writable, or loses its gap.
func (s *Catalog) MayHaveStrays(family placement.Family) bool {
	f := s.families.Get(family)
	return f != nil && slices.Contains(f.GapBounds, 1) &&
		slices.ContainsFunc(s.AllDisks(), func(d *Disk) bool { return d.Family == family && d.ReadOnly && d.Gaps.Inferred() })
}

// Hide reports whether any gap hides an epoch. Hosts cannot write to a gap while it hides the disk's current epoch.
func (x *Gaps) Hide(epoch placement.Epoch) bool {
	return slices.ContainsFunc(x.all(), func(g Gap) bool { return epoch < g.Below })
}

// HasBound reports whether any gap has or had this value of Below.
func (x *Gaps) HasBound(below placement.Epoch) bool {
	return slices.ContainsFunc(x.all(), func(g Gap) bool { return g.Below == below || slices.Contains(g.Earlier, below) })
}

// overlap reports whether any gap includes one of the links.
func (x *Gaps) overlap(links placement.Positions) bool {
	for _, g := range x.all() {
		for i := range links {
			if g.Links[i]&links[i] != 0 {
				return true
			}
		}
	}
	return false
}

// without returns a copy of x in which no gap includes the given links. It then appends the additional gaps
// to that copy.
func (x *Gaps) without(links placement.Positions, more ...Gap) *Gaps {
	var list []Gap
	for _, g := range x.all() {
		for i := range links {
			g.Links[i] &^= links[i]
		}
		if g.Links != (placement.Positions{}) {
			list = append(list, g)
		}
	}
	if list = append(list, more...); len(list) == 0 {
		return nil
	}
	return &Gaps{list}
}

// addGaps gives a gap to every disk and snapshot that has blocks in the links, and returns the names of the affected
// disks.
func (n Edit) addGaps(links []placement.LinkID) (names []string) {
	lost := positionsByGMap(links)
	for _, id := range links {
		n.lostBlocks.Remove(id)
		n.layout().ChangeKept(id, func(k *layout.KeptCopy) {
			if k.Rank() > 0 && n.Supports(change.LastingRepairs) {
				k.LaterLosses++
			}
			k.Checked, k.Latest = false, false
		})
	}
	with := func(d *Disk, old *Gaps, family placement.Family, size uint64) *Gaps {
		f := n.families.Get(family)
		positions := linksWithin(n.GMap(f.GMap), family, size, lost[f.GMap])
		if positions == (placement.Positions{}) {
			return old
		}
		names = append(names, d.Name)
		if !slices.Contains(f.GapBounds, f.NextEpoch) {
			f = f.clone()
			f.GapBounds = append(slices.Clip(f.GapBounds), f.NextEpoch)
			n.setFamily(f)
		}
		added := &Gaps{[]Gap{{Links: positions, Below: f.NextEpoch, Size: size}}}
		for _, g := range old.Lost().all() {
			for i := range g.Links {
				g.Links[i] &= positions[i]
			}
			if g.Links != (placement.Positions{}) && n.Supports(change.LastingRepairs) {
				added = added.without(g.Links, Gap{g.Links, f.NextEpoch, size, append(slices.Clip(g.Earlier), g.Below)})
			}
		}
		return old.without(positions, added.list...)
	}
	for _, old := range n.AllDisks() {
		d := *old
		if d.Gaps = with(&d, d.Gaps, d.Family, d.Size); d.Gaps != old.Gaps {
			n.disks.Set(d.ID, &d)
		}
		for _, old := range n.Snapshots(d.ID) {
			x := *old
			if x.Gaps = with(&d, x.Gaps, x.Family, x.Size); x.Gaps != old.Gaps {
				n.snapshots.Set(snapshotKey{x.Disk, x.Name}, &x)
			}
		}
	}
	return slices.Compact(names)
}

// RestartMoves makes the merges that move a child start over, in the placements of some links that have lost writes.
func (n Edit) RestartMoves(links []placement.LinkID) {
	lost := positionsByGMap(links)
	for _, f := range n.Families() {
		if _, hit := lost[f.GMap]; hit && !f.Dropped {
			f = f.clone()
			f.Losses++
			n.setFamily(f)
		}
	}
}

// RestartOwnMerges makes the merges of an epoch into itself start over, in the placements of some links.
func (n Edit) RestartOwnMerges(links []placement.LinkID) {
	lost := positionsByGMap(links)
	for _, old := range n.Families() {
		if _, hit := lost[old.GMap]; hit && !old.Dropped {
			f := old.clone()
			for x := range old.Referring() {
				x.Round++
				f.set(x)
			}
			n.setFamily(f)
		}
	}
}

// LoseLinks records that the contents of some links are unknown. The links in empty are among them, and have no copy
// left at all. The caller must have deleted the unfinished copies in these links, and called RestartMoves.
func (n Edit) LoseLinks(unknown, empty []placement.LinkID) {
	if disks := n.addGaps(unknown); len(disks) > 0 {
		n.Log(change.RangesLost, change.About{}, "parts of disks %s are lost: hosts get an I/O error there until they are overwritten", change.SomeOf(disks))
	}
	n.orphanStripes(empty)
	n.DropAllFreed()
}

// linksWithin returns the subset of the given links that hold any part of the byte range [0, size) of a family.
func linksWithin(g *placement.GMap, f placement.Family, size uint64, some placement.Positions) (out placement.Positions) {
	for c := placement.Chunk(0); c < placement.Buckets && uint64(c)*placement.ChunkSize < size && out != some; c++ {
		if p := g.Position(placement.BucketOf(f, c)); some.Has(p) {
			out.Add(p)
		}
	}
	return out
}

func positionsByGMap(links []placement.LinkID) map[uint32]placement.Positions {
	out := map[uint32]placement.Positions{}
	for _, id := range links {
		positions := out[id.GMap]
		positions.Add(id.Position)
		out[id.GMap] = positions
	}
	return out
}

// separates reports whether there might be a gap that hides an epoch but does not hide its child. The child must
// then not be merged into the epoch, because the child's blocks would become hidden too.
func (f *Family) separates(epoch, child placement.Epoch) bool {
	return slices.ContainsFunc(f.GapBounds, func(below placement.Epoch) bool { return epoch < below && below <= child })
}

// pruneGapBounds removes the values from Family.GapBounds that no gap has in Below or Earlier any more.
func (n Edit) pruneGapBounds() {
	used := map[placement.Key]bool{}
	note := func(f placement.Family, gaps *Gaps) {
		for _, g := range gaps.all() {
			used[placement.Key{Family: f, Node: g.Below}] = true
			for _, below := range g.Earlier {
				used[placement.Key{Family: f, Node: below}] = true
			}
		}
	}
	for _, d := range n.disks.All() {
		note(d.Family, d.Gaps)
	}
	for _, x := range n.snapshots.All() {
		note(x.Family, x.Gaps)
	}
	for _, f := range n.Families() {
		var kept []placement.Epoch
		for _, below := range f.GapBounds {
			if used[placement.Key{Family: f.ID, Node: below}] {
				kept = append(kept, below)
			}
		}
		if len(kept) < len(f.GapBounds) {
			f = f.clone()
			f.GapBounds = kept
			n.setFamily(f)
		}
	}
}

func (x *Gaps) encode() []*metapb.Gap {
	return conv.Map(x.all(), func(g Gap) *metapb.Gap {
		earlier := conv.Map(g.Earlier, func(e placement.Epoch) uint32 { return uint32(e) })
		return &metapb.Gap{Links: g.Links[:], Below: uint32(g.Below), Size: g.Size, Earlier: earlier}
	})
}

func gapsOf(in []*metapb.Gap) (*Gaps, error) {
	list, err := conv.TryMap(in, func(p *metapb.Gap) (Gap, error) {
		if len(p.Links) != len(placement.Positions{}) || p.Size == 0 {
			return Gap{}, fmt.Errorf("meta: the record of a lost part of a disk is invalid (size %d, list of links of %d bytes)", p.Size, len(p.Links))
		}
		earlier := conv.Map(p.Earlier, func(e uint32) placement.Epoch { return placement.Epoch(e) })
		return Gap{placement.Positions(p.Links), placement.Epoch(p.Below), p.Size, earlier}, nil
	})
	if len(list) == 0 {
		return nil, err
	}
	return &Gaps{list}, nil
}
