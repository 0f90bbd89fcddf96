package meta

import (
	"fmt"
	"slices"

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

// Hide reports whether any gap hides an epoch. Hosts cannot write to a gap while it hides the disk's current epoch.
func (x *Gaps) Hide(epoch placement.Epoch) bool {
	return slices.ContainsFunc(x.all(), func(g Gap) bool { return epoch < g.Below })
}

// HasBound reports whether any gap has this value of Below.
func (x *Gaps) HasBound(below placement.Epoch) bool {
	return slices.ContainsFunc(x.all(), func(g Gap) bool { return g.Below == below })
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

// addGaps gives a gap to every disk and snapshot that has blocks in the links, and returns the names of the affected disks. An
// unfinished copy is deleted instead, because its source may still have the data.
func addGaps(n *State, links []placement.LinkID) (names []string) {
	lost := positionsByGMap(links)
	for _, id := range links {
		n.lostBlocks.remove(id)
		n.changeKept(id, func(k *KeptCopy) { k.Checked, k.Latest = false, false })
	}
	restartWork(n, links)
	with := func(d *Disk, old *Gaps, family placement.Family, size uint64) *Gaps {
		f := n.families.get(family)
		positions := linksWithin(n.gmaps[f.GMap], family, size, lost[f.GMap])
		if positions == (placement.Positions{}) {
			return old
		}
		names = append(names, d.Name)
		if !slices.Contains(f.GapBounds, f.NextEpoch) {
			f = f.clone()
			f.GapBounds = append(slices.Clip(f.GapBounds), f.NextEpoch)
			n.setFamily(f)
		}
		return old.without(positions, Gap{positions, f.NextEpoch, size})
	}
	for _, old := range AllDisks(n) {
		d := *old
		if d.Gaps = with(&d, d.Gaps, d.Family, d.Size); d.Gaps != old.Gaps {
			n.disks.set(d.ID, &d)
		}
		for _, old := range n.Snapshots(d.ID) {
			x := *old
			if x.Gaps = with(&d, x.Gaps, x.Family, x.Size); x.Gaps != old.Gaps {
				n.snapshots.set(snapshotKey{x.Disk, x.Name}, &x)
			}
		}
	}
	return slices.Compact(names)
}

// restartWork keeps background work from completing with writes that the links have lost. It deletes the unfinished copies
// in their placements, and makes the merges that move a child start over.
func restartWork(n *State, links []placement.LinkID) {
	lost := positionsByGMap(links)
	for _, d := range n.Copies() {
		if _, hit := lost[n.families.get(d.Family).GMap]; hit {
			n.dropSnapshots(append(n.Snapshots(d.ID), d.asSnapshot())...)
			n.forgetDisk(d)
			n.event("disk.copy-lost", AboutDisk(d), "canceled the copy to disk %s, because a part of it was lost; start the copy again", d.Name)
		}
	}
	for _, f := range n.Families() {
		if _, hit := lost[f.GMap]; hit && !f.Dropped {
			f = f.clone()
			f.Losses++
			n.setFamily(f)
		}
	}
}

// restartOwnMerges makes the merges of an epoch into itself start over, in the placements of some links.
func restartOwnMerges(n *State, links []placement.LinkID) {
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

// pruneGapBounds removes the values from Family.GapBounds that no gap uses as its Gap.Below any more.
func pruneGapBounds(n *State) {
	used := map[placement.Key]bool{}
	note := func(f placement.Family, gaps *Gaps) {
		for _, g := range gaps.all() {
			used[placement.Key{Family: f, Node: g.Below}] = true
		}
	}
	for _, d := range n.disks.all() {
		note(d.Family, d.Gaps)
	}
	for _, x := range n.snapshots.all() {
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
	return mapAll(x.all(), func(g Gap) *metapb.Gap { return &metapb.Gap{Links: g.Links[:], Below: uint32(g.Below), Size: g.Size} })
}

func gapsOf(in []*metapb.Gap) (*Gaps, error) {
	list, err := decodeAll(in, func(p *metapb.Gap) (Gap, error) {
		if len(p.Links) != len(placement.Positions{}) || p.Size == 0 {
			return Gap{}, fmt.Errorf("meta: the record of a lost part of a disk is invalid (size %d, list of links of %d bytes)", p.Size, len(p.Links))
		}
		return Gap{placement.Positions(p.Links), placement.Epoch(p.Below), p.Size}, nil
	})
	if len(list) == 0 {
		return nil, err
	}
	return &Gaps{list}, nil
}
