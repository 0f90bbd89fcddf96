package disks

import (
	"fmt"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// A copy replaces a disk only after each of its links has read it back, because the switch frees the old data. The
// verification begins when the first pass is complete. See "Switching a disk to its copy" in docs/internals/protocol.md.

// Unverified returns the links that have yet to read back the unfinished copy d. There are none if d is not to replace
// a disk, or until all nodes run petal 0.4.
func (s *Catalog) Unverified(d *Disk) (links []placement.LinkID) {
	if !d.Copy.Replaces || !s.Supports(change.VerifiedCopies) {
		return nil
	}
	for _, id := range s.LinksIn(s.Family(d.Family).GMap) {
		if !d.Copy.Verified.Has(id.Position) {
			links = append(links, id)
		}
	}
	return links
}

// VerifiedLinks returns how many links are not among the results of Unverified, and how many d has.
func (s *Catalog) VerifiedLinks(d *Disk) (done, all uint64) {
	all = uint64(s.PlacementOf(d.Family).NumLinks)
	return all - uint64(len(s.Unverified(d))), all
}

// ToVerify returns those results of Unverified that can read d back now. None can while a merge moves chunks of d,
// because a scrub could miss those.
func (s *Catalog) ToVerify(d *Disk) []placement.LinkID {
	if _, moving := s.firstMove(s.Family(d.Family)); moving || d.Copy.Pass < 2 {
		return nil
	}
	return slices.DeleteFunc(s.Unverified(d), func(id placement.LinkID) bool {
		l := s.LinkInfo(id)
		return !s.FullyRedundant(id) || !l.Whole().Has(l.Head) // an incomplete head may lack seals
	})
}

// DamageReport returns the command that cancels the copy whose family has blocks without a good copy, other than lost seals. It returns
// nil if the family is not that of a copy which is to replace a disk, and until all nodes run petal 0.4.
func (s *Catalog) DamageReport(f placement.Family) *metapb.CopyVerified {
	for _, d := range s.Copies() {
		if d.Family == f && d.Copy.Replaces && s.Supports(change.VerifiedCopies) {
			return &metapb.CopyVerified{Disk: d.ID[:], Damaged: true}
		}
	}
	return nil
}

// MarkVerified records that a link has read a copy back, and returns the copy. If c.Damaged is set, the caller must delete it.
func (n Edit) MarkVerified(c *metapb.CopyVerified) (*Disk, error) {
	id, err := uuid.Decode(c.Disk, "disk id")
	if err != nil {
		return nil, err
	}
	d := n.disks.Get(id)
	if d == nil || d.Copy == nil || !d.Copy.Replaces || d.Copy.Pass < 2 && !c.Damaged {
		return nil, change.Refuse(change.ErrStale, fmt.Sprintf("disk copy %x", id), "it does not wait for a verification", "")
	}
	if c.Damaged {
		return d, nil
	}
	l, err := n.LinkAt(n.Family(d.Family).GMap, c.Position, c.Ver)
	if err != nil {
		return nil, err
	}
	if uint32(l.Filling) != c.Filling { // the member may have given up on blocks that the verification had passed
		return nil, change.Refuse(change.ErrStale, layout.LinkThing(l.ID), "a member has finished copying in the meantime", "")
	}
	d = d.withOwnCopy()
	d.Copy.Verified.Add(c.Position)
	n.disks.Set(id, d)
	return d, nil
}

// DoubtCopies is called when a member has given up on some blocks of a link. The link must then read back its unfinished copies again.
func (n Edit) DoubtCopies(id placement.LinkID) {
	for _, d := range n.Copies() {
		if n.Family(d.Family).GMap == id.GMap && d.Copy.Verified.Has(id.Position) {
			d = d.withOwnCopy()
			d.Copy.Verified.Remove(id.Position)
			n.disks.Set(d.ID, d)
		}
	}
}

// withOwnCopy returns a duplicate of an unfinished copy, whose field Copy may be modified too.
func (d *Disk) withOwnCopy() *Disk {
	d = new(*d)
	d.Copy = new(*d.Copy)
	return d
}
