package meta

import (
	"fmt"
	"slices"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// revoke makes ops in flight of a disk look again, and those that lost a right
// fail to be resent.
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

// Answer is a member's word that it has applied a vver, and that all ops which
// it admitted under an older one are committed; under the link's version Ver.
type Answer struct {
	Link   placement.LinkID
	Ver    uint64
	Member placement.Member
}

// Outstanding returns the links of a disk for which a barrier is not complete
// with these answers: for each link each member in sync has to have answered
// under the present version (docs/internals/protocol.md, Barriers). What is left is for answers that are
// still to come, for the exclusion of a member without lease (M13), or, where
// nobody of a link has a lease, for CompleteBarrier (M17). s must be at least
// as new as the state that brought the vver.
func (s *State) Outstanding(disk ID, answers []Answer) []placement.LinkID {
	var out []placement.LinkID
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

func answered(id placement.LinkID, ver uint64, answers []Answer) placement.Members {
	var have placement.Members
	for _, a := range answers {
		if a.Link == id && a.Ver == ver && a.Member < placement.MaxSlots {
			have = have.With(a.Member)
		}
	}
	return have
}

// completeBarrier ends a barrier. A link none of whose members has a lease gets
// a new version: nothing of the old one is accepted later, and R10 precedes
// any service (M17). Any other link needs the answers of all in sync: an
// unleased one must be excluded first, since a record that is durable only
// there would be committed by a later union (M13). The leader gives no lease to
// those in c.Over until this is decided.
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
				return refuse(ErrNotYet, "barrier of "+diskThing(d.Name), fmt.Sprintf("%s: not all members in sync have answered under version %d, and node %s may hold a lease", linkThing(open), l.Ver, n.NameOf(node)), "")
			}
		}
		n.newVersion(&l)
	}
	return nil
}
