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

// revoke makes the disk's operations in flight check their access rights again. An operation whose host has
// lost its right fails, and is not resent.
func (n Edit) revoke(d *Disk) {
	nd := *d
	nd.VVer++
	nd.Revoked = nd.VVer
	n.disks.Set(nd.ID, &nd)
}

func (n Edit) bumpVVer(c *metapb.BumpVVer) error {
	d, err := n.DiskWithID(c.Disk)
	if err != nil {
		return err
	}
	nd := *d
	if nd.Resets++; c.Hard {
		nd.HardResets++
	}
	n.revoke(&nd)
	return nil
}

// Answer is a member's reply to a barrier, given under link version Ver. It confirms two things: the member
// knows the new version of the disk (Disk.VVer), and all operations that it admitted under older versions of
// the disk are committed.
type Answer struct {
	Link   placement.LinkID
	Ver    uint64
	Member placement.Member
}

// Outstanding returns the links of a disk in which a barrier is not yet complete, given the answers so far.
// The barrier is complete in a link when every member in sync has answered under the link's current version.
// s must already contain the disk version that the barrier is for.
//
// An outstanding link usually just needs more answers. If a member has no lease, that member must be
// excluded. If no member has a lease, the command CompleteBarrier completes the link. See Barriers in
// docs/internals/protocol.md, and the faults M13 and M17 there.
func (s *Catalog) Outstanding(disk uuid.ID, answers []Answer) (out []placement.LinkID) {
	d := s.disks.Get(disk)
	if d == nil {
		return nil
	}
	for _, id := range s.LinksIn(s.families.Get(d.Family).GMap) {
		c := s.Link(id)
		if missing := c.InSync &^ answered(id, c.Ver, answers); missing != 0 {
			out = append(out, id)
		}
	}
	return out
}

func answered(id placement.LinkID, ver uint64, answers []Answer) (have placement.Members) {
	for _, a := range answers {
		if a.Link == id && a.Ver == ver && a.Member < placement.MaxSlots {
			have = have.With(a.Member)
		}
	}
	return have
}

// completeBarrier completes a barrier. It distinguishes two kinds of links:
//   - If no member in sync has a lease, the link gets a new version. No message of the old version is
//     accepted afterwards, and the link must be opened (R10) before it serves again (M17).
//   - Any other link needs answers from all its members in sync, so a member without a lease must be excluded
//     first. That member may have the only durable copy of a record, which would be committed after the
//     barrier when the link is next opened (M13).
//
// c.Over lists the nodes without a lease. The leader grants them none until this command is decided.
func (n Edit) completeBarrier(c *metapb.CompleteBarrier) error {
	d, err := n.DiskWithID(c.Disk)
	if err != nil {
		return err
	}
	if d.VVer < c.Vver {
		return change.Refuse(change.ErrInvalid, DiskThing(d.Name), fmt.Sprintf("it has version %d, but the request is for the later version %d",
			d.VVer, c.Vver), "")
	}
	var answers []Answer
	for _, a := range c.Answers {
		if a.Member < placement.MaxSlots {
			answers = append(answers, Answer{Link: layout.LinkID(a.Gmap, a.Position), Ver: a.Ver, Member: placement.Member(a.Member)})
		}
	}
	for _, open := range n.Outstanding(d.ID, answers) {
		l := n.LinkInfo(open)
		for m, node := range l.Members() {
			if l.InSync.Has(m) && !slices.Contains(c.Over, uint32(node)) {
				return change.Refuse(change.ErrNotYet, "pausing I/O to "+DiskThing(d.Name), fmt.Sprintf(
					"%s (version %d) is still waiting for an answer from an up-to-date copy, and node %s may still hold a lease",
					layout.LinkThing(open), l.Ver, n.NameOf(node)), "")
			}
		}
		n.layout().NewVersion(&l)
	}
	return nil
}
