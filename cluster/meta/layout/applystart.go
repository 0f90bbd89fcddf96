package layout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// BeginStart checks a Start command, and returns the modifiable node. Each brick records the latest incarnation and
// link versions that it has seen, which is called its history. BeginStart compares the history of the first brick with
// the state, to detect a brick or a state that was restored from a backup (R14). Unless the result is AsKnown, the
// caller must invalidate the brick's data before it calls FinishStart. See checkCompatible for needs3.
func (n Edit) BeginStart(c *metapb.Start, needs3 bool) (*Node, BrickHistory, error) {
	node, err := n.nodeForChange(c.Node)
	if err != nil {
		return nil, 0, err
	}
	if err := n.checkCompatible(NamedNodeThing(node.Name), node.ID, max(c.Release, 1), c.TimesPermille, needs3); err != nil {
		return nil, 0, err
	}
	if c.TakeAddresses {
		n.takeAddresses(node, c.Addresses)
	}
	if err := n.checkAddressesFree(node, c.Addresses); err != nil {
		return nil, 0, err
	}
	bricks, err := uuid.DecodeAll(c.Bricks, "brick id")
	if err != nil {
		return nil, 0, err
	}
	if len(c.FirstPath) > MaxPath {
		return nil, 0, change.Refuse(change.ErrInvalid, NodeThing(node.ID), fmt.Sprintf("the path of its brick is too long (%d bytes)", len(c.FirstPath)), "")
	}
	past, err := n.compareHistory(node, c, bricks)
	if err != nil {
		return nil, 0, err
	}
	node.Release = max(c.Release, 1)
	n.nodes[node.ID] = node
	return node, past, nil
}

// FinishStart assigns an incarnation to a node's new process, and gives the node's links new versions. A restart loses
// all data that was not durable, so each link must be opened again (R10) before it serves.
func (n Edit) FinishStart(c *metapb.Start, node *Node, past BrickHistory) error {
	node.Incarnation++
	for _, b := range node.bricks {
		b.Failed, b.Locked, b.JournalFailed, b.NoSpace = time.Time{}, false, false, false
		if b.Number == 0 && past == EmptyBrick {
			b.Draining = false
		}
		node.SetBrick(b)
	}
	node.BricksFollow = c.BricksFollow
	if !c.BricksFollow {
		bricks, err := uuid.DecodeAll(c.Bricks, "brick id")
		if err != nil {
			return err
		}
		first := node.firstBrick()
		first.Path = cmp.Or(c.FirstPath, first.Path)
		node.setFirstBrick(first, bricks)
		node.NoFirst = node.NoFirst && len(bricks) == 0
	}
	if len(c.Addresses) > 0 {
		node.Addresses = slices.Clone(c.Addresses)
	}
	if len(c.Portals) > 0 {
		node.Portals = slices.Clone(c.Portals)
	}
	if err := checkNode(node.Name, node.Site, node.Addresses, node.Portals); err != nil {
		return err
	}
	n.times = cmp.Or(n.times, c.TimesPermille)
	n.reopenLinks(node.ID, n.LinksOf(node.ID), true)
	n.recheckShards(n.PlacesOf(node.ID))
	n.Log(change.NodeStarted, change.AboutNode(node.ID), "node %s starts (start number %d)", n.NameOf(node.ID), node.Incarnation)
	return nil
}

// BrickHistory is the result of comparing the history that a brick has recorded with the state (R14).
type BrickHistory uint8

// The data of a brick is valid only if its history is AsKnown.
const (
	AsKnown        BrickHistory = iota
	SetBack                     // the same brick, restored to an older state
	JournalLost                 // like SetBack, but the brick lacks only its last writes
	LastWritesLost              // like JournalLost, and the disks record that they lack no more than that
	EmptyBrick                  // a different brick, or one that never served; it has none of the data
)

// compareHistory compares the history that the bricks have recorded with the state (R14). If their history
// ends earlier than the state expects, the bricks were replaced or restored to an older state, so their data
// is invalid.
func (s *Layout) compareHistory(node *Node, c *metapb.Start, bricks []uuid.ID) (past BrickHistory, err error) {
	if err := s.checkNotOlderThanBrick(node, c.Witnessed, c.Links); err != nil {
		return 0, err
	}
	switch {
	case !c.HasWitness || node.Kind == Witness:
		return AsKnown, nil
	case len(node.startIDs) > 0 && !slices.Equal(node.startIDs, bricks), c.Witnessed == 0 && node.firstBrick().Confirmed > 0:
		return EmptyBrick, nil
	case node.firstBrick().Outdates(c.Witnessed, c.Sequence):
		return SetBack, nil
	}
	return AsKnown, nil
}

// checkNotOlderThanBrick refuses a start if the brick has seen a later incarnation or link version than the
// state has (R14). That can happen only if the state was restored from a backup.
func (s *Layout) checkNotOlderThanBrick(node *Node, witnessed uint64, links []*metapb.SeenLink) error {
	thing := fmt.Sprintf("the cluster state that node %s starts with", s.NameOf(node.ID))
	if witnessed > node.Incarnation {
		why := fmt.Sprintf("it records %d starts of the node, but the bricks record %d", node.Incarnation, witnessed)
		return change.Refuse(change.ErrOld, thing, "it is older than the data on the bricks: "+why, adviceOlder)
	}
	for _, seen := range links {
		l := s.LinkInfo(LinkID(seen.Gmap, seen.Position))
		if l.Ver != 0 && seen.Ver > l.Ver {
			why := fmt.Sprintf("it has %s at version %d, but the bricks have version %d", LinkThing(l.ID), l.Ver, seen.Ver)
			return change.Refuse(change.ErrOld, thing, "it is older than the data on the bricks: "+why, adviceOlder)
		}
	}
	return nil
}

// BlankCopies invalidates the copies on a brick that was replaced or restored to an older state. The brick is excluded
// from every link that has another complete member. The result lists the other links, which lose acknowledged writes.
// BlankCopies fails if an empty brick would become the valid copy while a member on another node has a copy, however old.
func (n Edit) BlankCopies(node *Node, brick uint32, past BrickHistory) (only []placement.LinkID, interrupted Interrupted, _ error) {
	old, others := 0, map[placement.NodeID][]placement.LinkID{} // links of which other nodes have an older copy
	interrupted = n.distrustKept(placement.Brick{Server: node.ID, Number: brick})
	for _, id := range n.LinksOn(node.ID, brick) {
		m, _ := n.MemberOn(id, placement.Brick{Server: node.ID, Number: brick})
		l, self := n.LinkInfo(id), placement.Members(0).With(m)
		was, twin := l.InSync, l.On(node.ID)&^self&^l.Blank // twin is the node's other member, if the link is moving between two of its bricks
		if last := was&^l.Filling&^self == 0 && !l.Blank.Has(m); last {
			only = append(only, id)
			if have := l.Slots &^ self &^ twin &^ l.Blank; past == EmptyBrick && was == self && have != 0 {
				old++
				who := l.Nodes[have.First()]
				others[who] = append(others[who], id)
			}
		}
		if past != EmptyBrick && !l.Blank.Has(m) && was != self {
			interrupted = append(interrupted, n.keep(id, placement.Brick{Server: node.ID, Number: brick}, false)...)
		}
		switch {
		case was == self && past == EmptyBrick && twin != 0:
			l.force(twin.First()) // the loss was accepted, and this is the remaining copy
			n.links.Set(id, &l)
		case (past == JournalLost || past == LastWritesLost) && was&^l.Coming == self:
			// A new member may have only a small part of the data. It serves nothing, because the link cannot
			// open without this brick, and the leases from before the node's start have expired (R6).
			l.force(m)
			n.links.Set(id, &l)
		case was == self:
			// The other copies are older and belong to a different history, so they are invalid.
			l.Blank = l.Slots.Without(m)
			n.links.Set(id, &l) // reopenLinks gives it its new version
		case was.Has(m):
			l.Blank = l.Blank.With(m)
			l.InSync = was.Without(m)
			if l.InSync&^l.Coming == 0 {
				l.Coming = 0 // the loss was accepted, and no member has more data
			}
			l.Head = l.HeadOf()
			n.NewVersion(&l)
		default:
			l.Blank = l.Blank.With(m)
			n.links.Set(id, &l)
		}
	}
	if old == 0 {
		return only, interrupted, nil
	}
	var take []string
	for _, who := range slices.Sorted(maps.Keys(others)) {
		links := strings.Join(conv.Map(others[who], placement.LinkID.String), " ")
		take = append(take, fmt.Sprintf("`petal cluster link force %s --copy-on %s --accept-loss`", links, n.NameOf(who)))
	}
	return nil, nil, change.Refuse(change.ErrOld, "the bricks of node "+n.NameOf(node.ID),
		fmt.Sprintf("they are empty, and other nodes have only older or incomplete copies of some of their data (%d links); "+
			"starting this node now would discard those copies too", old),
		"to keep those copies, run the following on a node that is up, and then start this node: "+strings.Join(take, ", "))
}

// Salvageable returns the links whose only current copy is on brick b, and whose data may survive in kept copies or shards. The
// results are those that GiveUp would have for these links.
func (s *Layout) Salvageable(b placement.Brick) (unknown, empty []placement.LinkID) {
	for _, id := range s.LinksOn(b.Server, b.Number) {
		l := s.LinkInfo(id)
		left := l.Remainder(l.MembersOn([]placement.Brick{b}))
		if left < OutdatedCopy || len(s.KeptOf(id)) == 0 && !s.GMap(id.GMap).Scheme.Seals() {
			continue
		}
		if unknown = append(unknown, id); left == NoCopy {
			empty = append(empty, id)
		}
	}
	return unknown, empty
}

// reopenLinks gives new versions to those of the links in which a node is in sync. If all is true, it gives
// new versions to the other links too. That is necessary when the node starts: the restart may have lost data
// on which a Rejoined command of the previous process relied, and the new version keeps that command from
// taking effect.
func (n Edit) reopenLinks(id placement.NodeID, links []placement.LinkID, all bool) {
	for _, l := range links {
		if info := n.LinkInfo(l); all || info.InSync&info.On(id) != 0 {
			n.NewVersion(&info)
		}
	}
}

// confirm records that a brick has stored its node's incarnation. If the brick later reports an older one, it
// must have been restored to an older state (R14).
func (n Edit) confirm(c *metapb.Confirm) error {
	node, err := n.processForChange(c.Node, c.Incarnation)
	if err != nil {
		return err
	}
	if (c.Encrypted != nil || c.Class != "") && node.has(c.Brick) {
		b := node.Brick(c.Brick)
		if c.Encrypted != nil {
			b.Encrypted = *c.Encrypted
		}
		n.applyConfiguredClass(node, &b, c.Class)
		node.SetBrick(b)
	}
	if c.Brick != 0 || node.BricksFollow {
		return n.confirmBrick(node, c.Brick)
	}
	first := node.firstBrick()
	first.Confirmed, first.Sequence = c.Incarnation, 0
	node.SetBrick(first)
	n.nodes[node.ID] = node
	return nil
}

// processForChange is like nodeForChange, but fails with ErrStale unless incarnation is the node's latest.
func (s *Layout) processForChange(server uint32, incarnation uint64) (*Node, error) {
	node, err := s.nodeForChange(server)
	if err == nil && node.Incarnation != incarnation {
		return nil, change.Refuse(change.ErrStale, NodeThing(node.ID),
			fmt.Sprintf("it has restarted since it sent the request (start number %d, not %d)", node.Incarnation, incarnation), "")
	}
	return node, err
}

// reopen gives a node's links new versions after its lease has expired, which is treated as a restart (R5).
func (n Edit) reopen(c *metapb.Reopen) error {
	node, err := n.processForChange(c.Node, c.Incarnation)
	if err != nil {
		return err
	}
	if c.Ver != 0 {
		return n.reopenLink(node.ID, c)
	}
	n.reopenLinks(node.ID, n.LinksOf(node.ID), false)
	n.Log("lease.regained", change.AboutNode(node.ID), "node %s has regained contact with the cluster, and serves disks again", n.NameOf(node.ID))
	return nil
}

// reopenLink gives one link a new version because a member cannot continue under the current one. Opening the
// link (R10) then resolves the records that are in doubt. The member may be in sync or about to rejoin.
func (n Edit) reopenLink(node placement.NodeID, c *metapb.Reopen) error {
	l, err := n.LinkAt(c.Gmap, c.Position, c.Ver)
	if err != nil {
		return err
	}
	if _, member := n.MemberOf(l.ID, node); !member {
		return change.Refuse(change.ErrInvalid, LinkThing(l.ID), fmt.Sprintf("node %s is not a member of it", n.NameOf(node)), "")
	}
	n.NewVersion(l)
	return nil
}
