package disks

import (
	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// If a link with parity loses all its members, it loses its seals, but many of its shards may survive. Its stripes are then
// orphaned until the head has restored the seals from the labels of the shards. See docs/internals/protocol.md, Labels.

// orphanStripes records that links have lost all their seals.
func (n Edit) orphanStripes(links []placement.LinkID) {
	lost := positionsByGMap(links)
	for _, f := range n.Families() {
		positions, hit := lost[f.GMap]
		if !hit || f.Dropped || !n.GMap(f.GMap).Scheme.Seals() {
			continue
		}
		f = f.clone()
		for i := range positions {
			f.Orphaned[i] |= positions[i]
		}
		n.setFamily(f)
	}
}

// hasOrphans reports whether the seals of a family are still being restored in any link. Merges wait for that, because the
// restored seals belong in the epochs as they were at the time of the loss.
func (f *Family) hasOrphans() bool { return f.Orphaned != placement.Positions{} }

// checkNoOrphans returns an error if the seals of the disk's family are still being restored. It is called before a
// disk is resized or its loss is cleared, because these changes could make hidden blocks readable.
func (s *Catalog) checkNoOrphans(d *Disk) error {
	if !s.families.Get(d.Family).hasOrphans() {
		return nil
	}
	return change.Refuse(change.ErrNotYet, DiskThing(d.Name), "petal is still recovering its older data from the remaining shards",
		"try again when `petal status jobs` no longer shows a rebuild job; if nodes are down, start them or give them up first")
}

// sealsRestored records that the head of a link has restored the seals of all families.
func (n Edit) sealsRestored(c *metapb.SealsRestored) error {
	l, err := n.LinkAt(c.Gmap, c.Position, c.Ver)
	if err != nil {
		return err
	}
	for _, f := range n.Families() {
		if f.GMap == l.ID.GMap && f.Orphaned.Has(c.Position) {
			f = f.clone()
			f.Orphaned[c.Position/8] &^= 1 << (c.Position % 8)
			n.setFamily(f)
		}
	}
	return nil
}

// encodeLosses adds a family's fields that concern lost links to p.
func (f *Family) encodeLosses(p *metapb.Family) {
	p.GapBounds, p.Losses = conv.Map(f.GapBounds, func(e placement.Epoch) uint32 { return uint32(e) }), f.Losses
	f.encodeHeirs(p)
	if f.hasOrphans() {
		p.Orphaned = f.Orphaned[:]
	}
}

// decodeLosses is the inverse of encodeLosses.
func decodeLosses(p *metapb.Family, f *Family) {
	f.GapBounds, f.Losses = conv.Map(p.GapBounds, func(e uint32) placement.Epoch { return placement.Epoch(e) }), p.Losses
	decodeHeirs(p, f)
	copy(f.Orphaned[:], p.Orphaned)
}
