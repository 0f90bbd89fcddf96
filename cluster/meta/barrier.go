package meta

import (
	"fmt"
	"slices"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// revoke makes the disk's operations in flight check their access rights again. An operation whose host has
// lost its right fails, and is not resent.
func (n *State) revoke(d *Disk) {
	nd := *d
	nd.VVer++
	nd.Revoked = nd.VVer
	n.disks.set(nd.ID, &nd)
}

func (n *State) bumpVVer(c *metapb.BumpVVer) error {
	d, err := n.diskWithID(c.Disk)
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

// Answer is a member's confirmation, under link version Ver, that the member knows the new version of a disk
// (Disk.VVer), and that all operations which it admitted under an older version are committed.
type Answer struct {
	Link   placement.LinkID
	Ver    uint64
	Member placement.Member
}

// Outstanding returns the links of a disk for which these answers do not complete a barrier. A link is
// complete when every member in sync has answered under the link's current version
// (docs/internals/protocol.md, Barriers).
//
// An outstanding link needs further answers, the exclusion of a member without a lease (M13) or, if no member
// has a lease, CompleteBarrier (M17). s must already contain the disk version that the barrier is for.
func (s *State) Outstanding(disk ID, answers []Answer) (out []placement.LinkID) {
	d := s.disks.get(disk)
	if d == nil {
		return nil
	}
	for _, id := range s.LinksIn(s.families.get(d.Family).GMap) {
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

// completeBarrier completes a barrier. A link in which no member has a lease gets a new version, so no
// message of the old version is accepted later, and the link is opened (R10) before it serves again (M17).
// Any other link needs answers from all members in sync. A member without a lease must be excluded first,
// because opening the link later would commit a record that is durable only on that member (M13). The leader
// grants no lease to the nodes in c.Over until this command is decided.
func (n *State) completeBarrier(c *metapb.CompleteBarrier) error {
	d, err := n.diskWithID(c.Disk)
	if err != nil {
		return err
	}
	if d.VVer < c.Vver {
		return refuse(ErrInvalid, diskThing(d.Name), fmt.Sprintf("it has vver %d, not %d yet", d.VVer, c.Vver), "")
	}
	var answers []Answer
	for _, a := range c.Answers {
		if a.Member < placement.MaxSlots {
			answers = append(answers, Answer{Link: linkID(a.Gmap, a.Position), Ver: a.Ver, Member: placement.Member(a.Member)})
		}
	}
	for _, open := range n.Outstanding(d.ID, answers) {
		l := n.LinkInfo(open)
		for m, node := range l.Members() {
			if l.InSync.Has(m) && !slices.Contains(c.Over, uint32(node)) {
				return refuse(ErrNotYet, "barrier of "+diskThing(d.Name), fmt.Sprintf(
					"%s: not all members in sync have answered under version %d, and node %s may hold a lease", linkThing(open), l.Ver, n.NameOf(node)), "")
			}
		}
		n.newVersion(&l)
	}
	return nil
}
