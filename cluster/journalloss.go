package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"petal/cluster/brick"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// checkJournalLoss is called by a brick whose journal has lost acknowledged writes, before the brick's recovery erases the evidence.
// Nobody knows which blocks are affected, so the brick would silently serve older data. It is refused unless the loss is accepted. It
// then gives up the affected copies that other members can replace, and the disks of the remaining ones record the loss.
func (n *Node) checkJournalLoss(b *configuredBrick, number uint32, rec *brick.Recovery) error {
	for {
		replaceable, lost, err := damagedCopies(n.State(), placement.Brick{Server: n.self, Number: number}, rec)
		switch {
		case err != nil:
			return err
		case !b.AcceptLoss:
			return change.Refuse(change.ErrInvalid, "the brick's journal",
				fmt.Sprintf("it is damaged, so some acknowledged writes are lost (records %d to %d, in %s); petal cannot tell which blocks they were for",
					rec.Lost[0].From, rec.Lost[len(rec.Lost)-1].To, strings.Join(rec.LostIn, ", ")),
				strings.Replace(brick.HintLoss, "PATH", phrase.ShellWord(b.Path), 1))
		case len(replaceable) == 0:
			rec.GivenUp = n.soleCopies(number)
			return n.recordJournalLoss(lost)
		}
		cmd := replaceable[0]
		cmd.More = replaceable[1:min(len(replaceable), linkChangesMax)]
		_, err = job.Wait(n.ctx, func(done func(*meta.State, error)) { n.proposeUntilDecided(meta.Command(cmd), done) })
		if err != nil && !errors.Is(err, change.ErrStale) && !errors.Is(err, change.ErrNotFound) { // these mean that the links have changed
			return err
		}
	}
}

// damagedCopies examines the valid copies on a brick that its lost records may belong to. It returns the commands that give up those
// which another member has in full, and the links of the others. It fails if an older node does not know these commands.
func damagedCopies(s *meta.State, at placement.Brick, rec *brick.Recovery) (replaceable []*metapb.Diverged, lost []*metapb.SeenLink, _ error) {
	for _, id := range s.LinksOn(at.Server, at.Number) {
		l := s.LinkInfo(id)
		switch m, _ := l.MemberOn(at); {
		case l.Blank.Has(m) || rec.LostUnknown == 0 && !slices.ContainsFunc(rec.Gaps, func(g brick.Gap) bool { return g.Link == id }):
		case l.Whole().Without(m) == 0:
			lost = append(lost, &metapb.SeenLink{Gmap: id.GMap, Position: id.Position})
		case s.Supports(change.DivergedCopies):
			replaceable = append(replaceable, &metapb.Diverged{Gmap: id.GMap, Position: id.Position, Ver: l.Ver, Member: uint32(m)})
		default: // the copy would stay in sync, and could continue alone
			return nil, nil, change.Refuse(change.ErrNotYet, "the brick's journal",
				"it is damaged, and has lost writes that other nodes have; that loss can be accepted only after all nodes are upgraded",
				"replace the drive with an empty one (`petal drive replace`); if that would lose data, "+
					"upgrade the other nodes or remove those that are lost, and then start this node once with --accept-loss-of")
		}
	}
	return replaceable, lost, nil
}

// recordJournalLoss records in the cluster state which links have lost writes.
func (n *Node) recordJournalLoss(lost []*metapb.SeenLink) error {
	if len(lost) == 0 {
		return nil
	}
	name := n.State().NameOf(n.self)
	text := "node " + name + " has lost acknowledged writes of data that has no other complete copy: its journal is damaged, and the loss was accepted"
	if !n.State().Supports(change.LossRecords) {
		lost = nil
	}
	cmd := change.Note(change.JournalLoss, change.AboutNode(n.self), text)
	cmd.GetNote().Lost, cmd.GetNote().LastWrites = lost, n.State().Supports(change.LastWrites)
	_, err := n.Propose(n.ctx, cmd)
	return err
}

// soleCopies returns the links whose only member in sync is on the given brick of this node.
func (n *Node) soleCopies(number uint32) (links []brick.GivenUp) {
	s := n.State()
	for _, id := range s.LinksOn(n.self, number) {
		m, _ := s.MemberOn(id, placement.Brick{Server: n.self, Number: number})
		l, self := s.Link(id), placement.Members(0).With(m)
		if l.InSync == self {
			links = append(links, brick.GivenUp{Link: id, Ver: l.Ver, Lacking: l.Slots &^ self})
		}
	}
	return links
}
