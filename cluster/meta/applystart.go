package meta

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// start assigns an incarnation to a node's new process, and gives the node's links new versions. A restart
// loses all data that was not durable, so each link must be opened again (R10) before it serves.
//
// Each brick records the latest incarnation and link versions that it has seen, which this file calls its
// history. start compares that history with the state, to detect a brick or a state that was restored from a
// backup (R14).
func (n *State) start(c *metapb.Start) error {
	node, err := n.nodeForChange(c.Node)
	if err != nil {
		return err
	}
	if err := n.checkCompatible(namedNodeThing(node.Name), node.ID, max(c.Release, 1), c.TimesPermille); err != nil {
		return err
	}
	if c.TakeAddresses {
		n.takeAddresses(node, c.Addresses)
	}
	if err := n.checkAddressesFree(node, c.Addresses); err != nil {
		return err
	}
	bricks, err := idsOf(c.Bricks, "brick id")
	if err != nil {
		return err
	}
	if len(c.FirstPath) > maxPath {
		return refuse(ErrInvalid, nodeThing(node.ID), fmt.Sprintf("the path of its brick is too long (%d bytes)", len(c.FirstPath)), "")
	}
	past, err := n.compareHistory(node, c, bricks)
	if err != nil {
		return err
	}
	node.Release = max(c.Release, 1)
	n.nodes[node.ID] = node
	if past != asKnown {
		if err := n.blankBrick(node, 0, past, c.AcceptLoss); err != nil {
			return err
		}
	}
	node.Incarnation++
	for _, b := range node.bricks {
		b.Failed, b.Locked, b.JournalFailed = time.Time{}, false, false
		if b.Number == 0 && past == empty {
			b.Draining = false
		}
		node.SetBrick(b)
	}
	node.BricksFollow = c.BricksFollow
	if !c.BricksFollow {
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
	n.event(NodeStarted, AboutNode(node.ID), "node %s starts (start number %d)", n.NameOf(node.ID), node.Incarnation)
	return nil
}

// brickHistory is the result of comparing the history that a brick has recorded with the state (R14).
type brickHistory uint8

const (
	asKnown        brickHistory = iota
	setBack                     // the same brick, restored to an older state
	journalLost                 // like setBack, but the brick lacks only its last writes
	lastWritesLost              // like journalLost, and the disks record that they lack no more than that
	empty                       // a different brick, or one that never served; it has none of the data
)

// compareHistory compares the history that the bricks have recorded with the state (R14). If their history
// ends earlier than the state expects, the bricks were replaced or restored to an older state, so their data
// is invalid.
func (n *State) compareHistory(node *Node, c *metapb.Start, bricks []ID) (past brickHistory, err error) {
	if err := n.checkNotOlderThanBrick(node, c.Witnessed, c.Links); err != nil {
		return 0, err
	}
	switch {
	case !c.HasWitness || node.Kind == Witness:
		return asKnown, nil
	case len(node.startIDs) > 0 && !slices.Equal(node.startIDs, bricks), c.Witnessed == 0 && node.firstBrick().Confirmed > 0:
		return empty, nil
	case c.Witnessed < node.firstBrick().Confirmed:
		return setBack, nil
	}
	return asKnown, nil
}

// checkNotOlderThanBrick refuses a start if the brick has seen a later incarnation or link version than the
// state has (R14). That can happen only if the state was restored from a backup.
func (n *State) checkNotOlderThanBrick(node *Node, witnessed uint64, links []*metapb.SeenLink) error {
	thing := fmt.Sprintf("the cluster state that node %s starts with", n.NameOf(node.ID))
	if witnessed > node.Incarnation {
		why := fmt.Sprintf("it records %d starts of the node, but the bricks record %d", node.Incarnation, witnessed)
		return refuse(ErrOld, thing, "it is older than the data on the bricks: "+why, adviceOlder)
	}
	for _, seen := range links {
		l := n.LinkInfo(linkID(seen.Gmap, seen.Position))
		if l.Ver != 0 && seen.Ver > l.Ver {
			why := fmt.Sprintf("it has %s at version %d, but the bricks have version %d", linkThing(l.ID), l.Ver, seen.Ver)
			return refuse(ErrOld, thing, "it is older than the data on the bricks: "+why, adviceOlder)
		}
	}
	return nil
}

// blankBrick invalidates the data on a brick that was replaced or restored to an older state. The brick is
// excluded from every link that has another complete member. In the remaining links, acknowledged writes are
// lost, so blankBrick fails unless acceptLoss is set. It fails even with acceptLoss if an empty brick would
// become the valid copy while another node still has a copy, however old.
func (n *State) blankBrick(node *Node, brick uint32, past brickHistory, acceptLoss bool) error {
	var only []placement.LinkID
	old, others := 0, map[placement.NodeID][]placement.LinkID{} // links of which other nodes have an older copy
	for _, id := range n.LinksOn(node.ID, brick) {
		m, _ := n.MemberOn(id, placement.Brick{Server: node.ID, Number: brick})
		l, self := n.LinkInfo(id), placement.Members(0).With(m)
		was, twin := l.InSync, l.On(node.ID)&^self&^l.Blank // twin is the node's other member, if the link is moving between two of its bricks
		if last := was&^l.Filling&^self == 0 && !l.Blank.Has(m); last {
			only = append(only, id)
			if have := l.Slots &^ self &^ twin &^ l.Blank; past == empty && was == self && have != 0 {
				old++
				who := l.Nodes[have.First()]
				others[who] = append(others[who], id)
			}
		}
		if past != empty && !l.Blank.Has(m) && was != self {
			n.keep(id, placement.Brick{Server: node.ID, Number: brick}, false)
		}
		switch {
		case was == self && past == empty && twin != 0:
			l.force(twin.First()) // the loss was accepted, and this is the remaining copy
			n.links.set(id, &l)
		case (past == journalLost || past == lastWritesLost) && was&^l.Coming == self:
			// A new member may have only a small part of the data. It serves nothing, because the link cannot
			// open without this brick, and the leases from before the node's start have expired (R6).
			l.force(m)
			n.links.set(id, &l)
		case was == self:
			// The other copies are older and belong to a different history, so they are invalid.
			l.Blank = l.Slots.Without(m)
			n.links.set(id, &l) // reopenLinks gives it its new version
		case was.Has(m):
			l.Blank = l.Blank.With(m)
			l.InSync = was.Without(m)
			if l.InSync&^l.Coming == 0 {
				l.Coming = 0 // the loss was accepted, and no member has more data
			}
			l.Head = l.headOf()
			n.newVersion(&l)
		default:
			l.Blank = l.Blank.With(m)
			n.links.set(id, &l)
		}
	}
	thing := fmt.Sprintf("the bricks of node %s", n.NameOf(node.ID))
	switch {
	case old > 0:
		var take []string
		for _, who := range slices.Sorted(maps.Keys(others)) {
			links := strings.Join(mapAll(others[who], placement.LinkID.String), " ")
			take = append(take, fmt.Sprintf("`petal link force %s --node %s --accept-loss`", links, n.NameOf(who)))
		}
		return refuse(ErrOld, thing, fmt.Sprintf("they are empty, and other nodes have only older or incomplete copies of some of their data (%d links); "+
			"starting this node now would discard those copies too", old),
			"to keep those copies, run the following on a node that is up, and then start this node: "+strings.Join(take, ", "))
	case len(only) > 0 && !acceptLoss:
		return refuse(ErrOld, thing,
			fmt.Sprintf("they were replaced or restored from an older backup, and no other node has a complete copy; "+
				"acknowledged writes to %s would be lost (links %s)",
				n.disksText(only), someOf(mapAll(only, placement.LinkID.String))),
			"put back the original drives, or accept the loss with `petal serve --accept-loss`; "+
				"if `petal link list` shows an older copy on another node, `petal link force` can use that copy instead")
	case len(only) > 0 && past == lastWritesLost:
		n.markLost(true, only...)
		n.event("loss.bricks", AboutNode(node.ID), "the last writes to %s may be lost: their only current copy was in a lost journal of node %s",
			n.disksText(only), n.NameOf(node.ID))
	case len(only) > 0:
		n.recordLoss(only...)
		n.event("loss.bricks", AboutNode(node.ID), "writes to %s are lost: their only current copy was on a brick of node %s that was replaced or restored "+
			"from an older backup; an administrator accepted the loss, and older copies on other nodes are discarded too", n.disksText(only), n.NameOf(node.ID))
	}
	n.event("link.discarded", AboutNode(node.ID),
		"a brick of node %s was replaced or restored from an older backup: its data will be copied again from other nodes", n.NameOf(node.ID))
	return n.blankShards(placement.Brick{Server: node.ID, Number: brick}, acceptLoss)
}

// reopenLinks gives new versions to those of the links in which a node is in sync. If all is true, it gives
// new versions to the other links too. That is necessary when the node starts: the restart may have lost data
// on which a Rejoined command of the previous process relied, and the new version keeps that command from
// taking effect.
func (n *State) reopenLinks(id placement.NodeID, links []placement.LinkID, all bool) {
	for _, l := range links {
		if info := n.LinkInfo(l); all || info.InSync&info.On(id) != 0 {
			n.newVersion(&info)
		}
	}
}

// confirm records that a brick has stored its node's incarnation. If the brick later reports an older one, it
// must have been restored to an older state (R14).
func (n *State) confirm(c *metapb.Confirm) error {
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
	first.Confirmed = c.Incarnation
	node.SetBrick(first)
	n.nodes[node.ID] = node
	return nil
}

// brickFailed records that a node has stopped serving a brick, so that all nodes can report it. The
// controller reconfigures the brick's links.
func (n *State) brickFailed(c *metapb.BrickFailed) error {
	node, err := n.processForChange(c.Node, c.Incarnation)
	if err != nil {
		return err
	}
	b, err := node.knownBrick(c.Brick)
	if err != nil || !b.Failed.IsZero() && b.Locked == c.Locked && (b.JournalFailed || !c.JournalFailed) {
		return err
	}
	b.Failed, b.Locked, b.JournalFailed = cmp.Or(b.Failed, unixMs(max(n.now, 1))), c.Locked, c.JournalFailed
	node.SetBrick(b)
	n.nodes[node.ID] = node
	if c.Locked {
		n.event("brick.locked", AboutBrick(node.ID, b.Number, b.Path), "%s is missing: %v", brickThing(node, &b), ErrDriveLocked)
		return nil
	}
	until := "the node is restarted"
	if c.Stalled {
		until = "its drive responds normally"
	} else if node.Absent(b.Number) { // a reload opens the bricks that are not open
		until = "the cause is removed and the node is reloaded"
	}
	n.event(BrickFailed, AboutBrick(node.ID, b.Number, b.Path),
		"%s of node %s has failed and is out of service until %s: %s", node.inEvent(&b), n.NameOf(node.ID), until, c.Why)
	return nil
}

// brickSpace records the capacity and usage of a brick, so that administrators are warned before writes fail
// and the planner can give the brick its share of the data.
func (n *State) brickSpace(c *metapb.BrickSpace) error {
	node, err := n.processForChange(c.Node, c.Incarnation)
	if err != nil {
		return err
	}
	if len(c.Path) > maxPath {
		return refuse(ErrInvalid, nodeThing(node.ID), fmt.Sprintf("the path of its brick is too long (%d bytes)", len(c.Path)), "")
	}
	if c.FullPercent > 100 {
		return refuse(ErrInvalid, nodeThing(node.ID), fmt.Sprintf("%d%% is not a valid threshold for a full brick", c.FullPercent), "")
	}
	b, err := node.knownBrick(c.Brick)
	if err != nil {
		return err
	}
	if c.Path != "" && c.Brick == 0 {
		b.Path = c.Path
	}
	was := b.Full
	b.Full, b.Capacity = int(c.FullPercent), c.Bytes
	if c.Encrypted != nil {
		b.Encrypted = *c.Encrypted
	}
	n.applyConfiguredClass(node, &b, c.Class)
	node.SetBrick(b)
	n.nodes[node.ID] = node
	about, which := AboutBrick(node.ID, b.Number, b.Path), node.inEvent(&b)
	switch {
	case b.Full > was:
		n.event(SpaceLow, about, "%s of node %s is more than %d%% full", which, n.NameOf(node.ID), b.Full)
	case b.Full == 0 && was > 0:
		n.event(SpaceRecovered, about, "%s of node %s has room again", which, n.NameOf(node.ID))
	case b.Full < was:
		n.event("space.eased", about, "%s of node %s is less than %d%% full again", which, n.NameOf(node.ID), was)
	}
	return nil
}

// processForChange is like nodeForChange, but fails with ErrStale unless incarnation is the node's latest.
func (n *State) processForChange(server uint32, incarnation uint64) (*Node, error) {
	node, err := n.nodeForChange(server)
	if err == nil && node.Incarnation != incarnation {
		return nil, refuse(ErrStale, nodeThing(node.ID),
			fmt.Sprintf("it has restarted since it sent the request (start number %d, not %d)", node.Incarnation, incarnation), "")
	}
	return node, err
}

// reopen gives a node's links new versions after its lease has expired, which is treated as a restart (R5).
func (n *State) reopen(c *metapb.Reopen) error {
	node, err := n.processForChange(c.Node, c.Incarnation)
	if err != nil {
		return err
	}
	if c.Ver != 0 {
		return n.reopenLink(node.ID, c)
	}
	n.reopenLinks(node.ID, n.LinksOf(node.ID), false)
	n.event("lease.regained", AboutNode(node.ID), "node %s has regained contact with the cluster, and serves disks again", n.NameOf(node.ID))
	return nil
}

// reopenLink gives one link a new version because a member cannot continue under the current one. Opening the
// link (R10) then resolves the records that are in doubt. The member may be in sync or about to rejoin.
func (n *State) reopenLink(node placement.NodeID, c *metapb.Reopen) error {
	l, err := n.linkAt(c.Gmap, c.Position, c.Ver)
	if err != nil {
		return err
	}
	if _, member := n.MemberOf(l.ID, node); !member {
		return refuse(ErrInvalid, linkThing(l.ID), fmt.Sprintf("node %s is not a member of it", n.NameOf(node)), "")
	}
	n.newVersion(l)
	return nil
}
