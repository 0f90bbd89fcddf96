package layout

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// LinkThing names a link for change.Error.Thing.
func LinkThing(l placement.LinkID) string { return "link " + l.String() }

// LinkID returns the link that two fields of a message name.
func LinkID(gmap, position uint32) placement.LinkID {
	return placement.LinkID{GMap: gmap, Position: position}
}

// linkForChange returns a modifiable copy of a link.
func (s *Layout) linkForChange(gmap, position uint32) (*Link, error) {
	l := s.LinkInfo(LinkID(gmap, position))
	if l.Ver == 0 {
		return nil, change.Refuse(change.ErrNotFound, LinkThing(LinkID(gmap, position)), "", "see `petal cluster link list`")
	}
	return &l, nil
}

// LinkAt is like linkForChange, but fails with ErrStale unless the link still has version ver.
func (s *Layout) LinkAt(gmap, position uint32, ver uint64) (*Link, error) {
	l, err := s.linkForChange(gmap, position)
	if err == nil && l.Ver != ver {
		return nil, change.Refuse(change.ErrStale, LinkThing(l.ID), fmt.Sprintf("it has version %d, not %d", l.Ver, ver), "")
	}
	return l, err
}

// NewVersion increments the version of a link, and cancels its fences. No member serves the new version until
// the head has opened the link (R10).
func (n Edit) NewVersion(l *Link) {
	l.Ver++
	l.Fenced, l.Confirmed, l.Leaving = 0, 0, 0
	l.Filling &= l.InSync
	l.Blank &^= l.InSync
	l.Changed = n.Now()
	n.updateDegraded(l)
	n.links.Set(l.ID, l)
}

// updateDegraded records when a link began to have fewer complete copies than its scheme requires.
func (n Edit) updateDegraded(l *Link) {
	switch {
	case l.Copies(l.Whole()) >= n.CopiesRequired(l.ID):
		l.Degraded = conv.Time(0)
	case l.Degraded.IsZero():
		l.Degraded = conv.Time(max(n.UnixMs, 1))
	}
}

// HeadOf chooses the head of a link. It keeps the current head if that member is in sync. Otherwise it
// returns the first complete member or, if there is none, the first member in sync.
func (l *Link) HeadOf() placement.Member {
	switch whole := l.InSync &^ l.Filling; {
	case l.InSync.Has(l.Head):
		return l.Head
	case whole != 0:
		return whole.First()
	}
	return l.InSync.First()
}

// Reconfigured is what Reconfigure has done.
type Reconfigured struct {
	Vacated bool // some member has lost its slot, so its node may no longer hold data of a placement

	out           map[placement.NodeID]int // the number of links from which each node was excluded
	why           string
	heads, spread bool // a head has moved in a placement that is not uniform, or in one that is
}

// Reconfigure excludes members from links and changes heads. The controller proposes the command, and has
// checked that each exclusion is safe (R6). A link whose version has changed since the proposal is skipped.
// The caller must then call FinishReconfigure.
func (n Edit) Reconfigure(c *metapb.Reconfigure) (Reconfigured, error) {
	r, changed := Reconfigured{out: map[placement.NodeID]int{}}, 0
	for _, ch := range c.Links {
		l, err := n.linkForChange(ch.Gmap, ch.Position)
		if err != nil {
			return r, err
		}
		if l.Ver != ch.Ver {
			continue
		}
		next := placement.Members(ch.InSync)
		if ch.InSync > 0xff || ch.Head >= placement.MaxSlots || next == 0 || next&^l.InSync != 0 || !next.Has(placement.Member(ch.Head)) {
			return r, change.Refuse(change.ErrInvalid, LinkThing(l.ID),
				fmt.Sprintf("its set of up-to-date members cannot change from %#x to %#x with member %d as the head", uint8(l.InSync), ch.InSync, ch.Head), "")
		}
		if next&^l.Coming == 0 && l.InSync&^l.Coming != 0 {
			return r, change.Refuse(change.ErrInvalid, LinkThing(l.ID), "no remaining member has ever had a complete copy", "")
		}
		leaving := l.Leaving &^ next
		leaving &^= n.NeededMembers(l, leaving, next&^l.Filling) // if another member has failed meanwhile, the link may still need the leaving copy
		for m, id := range l.Members() {
			if (l.InSync &^ next &^ leaving).Has(m) {
				r.out[id]++
			}
		}
		if next == l.InSync && l.Head != placement.Member(ch.Head) {
			if n.gmaps[ch.Gmap].Uniform {
				r.spread = true
			} else {
				r.heads = true
			}
		}
		l.InSync, l.Head = next, placement.Member(ch.Head)
		n.vacate(l, leaving)
		n.NewVersion(l)
		changed++
		r.Vacated = r.Vacated || leaving != 0
		r.why = cmp.Or(r.why, ch.Reason)
	}
	if changed == 0 && len(c.Links) > 0 && len(c.Down)+len(c.Up) == 0 {
		return r, change.Refuse(change.ErrStale, "links", "all of them have changed since the request was made", "")
	}
	return r, nil
}

// FinishReconfigure records which nodes have gone down or come up, and logs the events of the command. The function
// "aside" reports whether a node is down only because it was set aside.
func (n Edit) FinishReconfigure(c *metapb.Reconfigure, r Reconfigured, aside func(placement.NodeID) bool) {
	n.recordDown(c.Down, c.Up, aside)
	for _, v := range n.Nodes() {
		if r.out[v.ID] > 0 {
			n.Log("link.excluded", change.AboutNode(v.ID), "other nodes have taken over the data of node %s: %s", n.NameOf(v.ID), r.why)
		}
	}
	const rebalanced = "spread the work of coordinating writes evenly over the nodes"
	if r.heads {
		n.Log("link.heads-moved", change.About{}, rebalanced)
	}
	if r.spread { // in a uniform placement, many commands each move a few heads, so log the event only once
		n.LogOnce("link.rebalanced", change.About{}, rebalanced)
	}
}

func (n Edit) recordDown(down, up []uint32, aside func(placement.NodeID) bool) {
	for _, id := range down {
		if node, err := n.nodeForChange(id); err == nil && node.Down.IsZero() {
			node.Down = conv.Time(max(n.UnixMs, 1))
			n.nodes[node.ID] = node
			if aside(node.ID) {
				n.Log(change.NodeDown, change.AboutNode(node.ID), "node %s is out of service", n.NameOf(node.ID))
			} else {
				n.Log(change.NodeDown, change.AboutNode(node.ID), "node %s does not answer", n.NameOf(node.ID))
			}
		}
	}
	for _, id := range up {
		if node, err := n.nodeForChange(id); err == nil && !node.Down.IsZero() {
			node.Down = conv.Time(0)
			n.nodes[node.ID] = node
			n.Log(change.NodeUp, change.AboutNode(node.ID), "node %s answers again", n.NameOf(node.ID))
		}
	}
}

// memberAt is like LinkAt, and also validates the number of a member.
func (s *Layout) memberAt(gmap, position uint32, ver uint64, member uint32) (*Link, placement.Member, error) {
	l, err := s.LinkAt(gmap, position, ver)
	if err != nil {
		return nil, 0, err
	}
	if !l.Has(member) {
		return nil, 0, change.Refuse(change.ErrNotFound, fmt.Sprintf("member %d of %s", member, LinkThing(l.ID)), "", "")
	}
	return l, placement.Member(member), nil
}

// fence orders a member that still has a lease to stop serving a link. The member is excluded later, once it
// has confirmed that it stopped. If c.Lift is set, fence instead cancels the order, and all members continue
// under a new version of the link.
func (n Edit) fence(c *metapb.Fence) error {
	l, m, err := n.memberAt(c.Gmap, c.Position, c.Ver, c.Member)
	if err != nil {
		return err
	}
	who := l.Nodes[m]
	if c.Lift {
		if !l.Fenced.Has(m) {
			return change.Refuse(change.ErrNotFound, LinkThing(l.ID), fmt.Sprintf("the copy on node %s is not being taken out of service", n.NameOf(who)), "")
		}
		n.NewVersion(l)
		return nil
	}
	if !l.InSync.Has(m) || l.InSync&^(l.Fenced|l.Coming).With(m) == 0 {
		return change.Refuse(change.ErrInvalid, LinkThing(l.ID), fmt.Sprintf("node %s has its only up-to-date copy", n.NameOf(who)), "")
	}
	l.Fenced = l.Fenced.With(m)
	n.links.Set(l.ID, l)
	from := LinkThing(l.ID)
	if more := n.fenceMore(c.More); more > 0 {
		from = fmt.Sprintf("%d links", more+1)
	}
	n.Log("link.fenced", change.AboutNode(who), "other nodes are taking over data from node %s (%s): %s", n.NameOf(who), from, c.Reason)
	return nil
}

func (n Edit) fenceMore(more []*metapb.Fence) (fenced int) {
	for _, c := range more {
		l, m, err := n.memberAt(c.Gmap, c.Position, c.Ver, c.Member)
		if err == nil && l.Fenced == 0 && l.InSync.Has(m) && l.InSync&^l.Coming.With(m) != 0 {
			l.Fenced = l.Fenced.With(m)
			n.links.Set(l.ID, l)
			fenced++
		}
	}
	return fenced
}

func (n Edit) fenceConfirm(c *metapb.FenceConfirm) error {
	l, m, err := n.memberAt(c.Gmap, c.Position, c.Ver, c.Member)
	if err != nil {
		return err
	}
	if !l.Fenced.Has(m) {
		return change.Refuse(change.ErrStale, LinkThing(l.ID), "the copy is not being taken out of service", "")
	}
	l.Confirmed = l.Confirmed.With(m)
	n.links.Set(l.ID, l)
	return nil
}

// rejoined records that a member has completed the first part of rejoining (R9): it now receives every write,
// and knows which blocks it lacks.
//
// A member that is already in sync sends the same command if it finds, while the link is opening, that it
// lacks blocks (R10, R11). Such a member resumes serving only after the command has been applied.
func (n Edit) rejoined(c *metapb.Rejoined) error {
	l, m, err := n.memberAt(c.Gmap, c.Position, c.Ver, c.Member)
	if err != nil {
		return err
	}
	who := l.Nodes[m]
	if l.InSync.Has(m) {
		if !l.Filling.Has(m) {
			l.Filling = l.Filling.With(m)
			if n.NeededMembers(l, l.Leaving, l.Whole()&^l.Leaving) != 0 {
				n.NewVersion(l) // the leaving member is needed again; a new version cancels its removal, even if that is already proposed
			}
			n.updateDegraded(l)
			n.links.Set(l.ID, l)
			n.linkEvent(l, who, "link.refilling", "node %s has lost some of its data and is copying it from other nodes")
		}
		return nil
	}
	returning := !l.Coming.Has(m)
	if l.Blank.Has(m) && n.Supports(change.DataMoves) { // a newly added member is already Coming
		l.Coming = l.Coming.With(m)
	}
	l.InSync, l.Filling = l.InSync.With(m), l.Filling.With(m)
	n.NewVersion(l)
	if returning || !n.gmaps[c.Gmap].Uniform { // addMember has already logged an event for a new member
		n.linkEvent(l, who, "link.catching-up", "node %s is copying the writes that it missed")
	}
	return nil
}

// Filled records that a member has copied all the blocks that it lacked, which completes its rejoining (R9).
func (n Edit) Filled(c *metapb.Filled) error {
	l, err := n.linkForChange(c.Gmap, c.Position)
	if err != nil {
		return err
	}
	if !l.Has(c.Member) || !l.Filling.Has(placement.Member(c.Member)) {
		return change.Refuse(change.ErrStale, LinkThing(l.ID), fmt.Sprintf("member %d was not copying missed writes", c.Member), "")
	}
	if c.Ver != l.Ver && (c.Ver != 0 || l.Coming != 0) { // the member may have missed more blocks since it sent the command
		return change.Refuse(change.ErrStale, LinkThing(l.ID), fmt.Sprintf("it has version %d, but the request is for version %d", l.Ver, c.Ver), "")
	}
	who := l.Nodes[c.Member]
	if _, err := n.processForChange(uint32(who), c.Incarnation); err != nil {
		return err
	}
	m := placement.Member(c.Member)
	l.Filling, l.Coming = l.Filling.Without(m), l.Coming.Without(m)
	n.updateDegraded(l)
	n.links.Set(l.ID, l)
	if !n.gmaps[c.Gmap].Uniform || n.hasAll(who) {
		n.linkEvent(l, who, "link.caught-up", "node %s has copied all writes that it missed")
	}
	return nil
}

// hasAll reports whether a node has a complete copy of every link that it is a member of.
func (s *Layout) hasAll(node placement.NodeID) bool {
	for _, l := range s.links.All() { // a link that is not in the table is in its initial state, with all members complete
		for m, id := range l.Members() {
			if id == node && !l.Whole().Has(m) {
				return false
			}
		}
	}
	return true
}

// BlankDiverged invalidates a copy that may differ from the others, and returns the changed link. A member in sync is excluded. It must
// have stopped serving (R6), and another member must be complete. If c.Lost is set, the caller must record the loss in the disks.
func (n Edit) BlankDiverged(c *metapb.Diverged) (*Link, Interrupted, error) {
	l, m, err := n.memberAt(c.Gmap, c.Position, c.Ver, c.Member)
	switch {
	case err != nil:
		return nil, nil, err
	case l.Blank.Has(m):
		return nil, nil, change.Refuse(change.ErrStale, LinkThing(l.ID), fmt.Sprintf("member %d has no valid copy", m), "")
	case l.InSync.Has(m) && l.Whole().Without(m) == 0:
		return nil, nil, change.Refuse(change.ErrStale, LinkThing(l.ID), "no other member has a complete copy", "")
	}
	interrupted := n.keep(l.ID, placement.Brick{Server: l.Nodes[m], Number: l.Bricks[m]}, false)
	l.InSync, l.Blank = l.InSync.Without(m), l.Blank.With(m)
	l.Head = l.HeadOf()
	n.NewVersion(l)
	return l, interrupted, nil
}

// Forced is what ForceLink has done.
type Forced struct {
	Interrupted Interrupted
	LostWrites  bool // the caller must record the loss in the disks

	event change.Event
	once  bool
}

// ForceLink makes a link continue with a copy that lacks acknowledged writes, because the members that have
// those writes are gone. All other members become Blank. That includes members that were out of sync, because
// they may have newer data than the chosen copy, and no marks record the difference.
//
// If the chosen copy is complete, the command has another meaning: the link stops waiting for shards on
// bricks that are out of service (see forceShards).
// In both cases, the caller must then call FinishForceLink.
func (n Edit) ForceLink(c *metapb.ForceLink) (x Forced, _ error) {
	l, err := n.linkForChange(c.Gmap, c.Position)
	if err != nil {
		return x, err
	}
	if !l.Has(c.Member) {
		return x, change.Refuse(change.ErrNotFound, fmt.Sprintf("member %d of %s", c.Member, LinkThing(l.ID)), "", "see `petal cluster link list`")
	}
	m, who := placement.Member(c.Member), change.UserText(c.Who)
	if l.Whole().Has(m) && n.awaitedPlaces(l.ID) != 0 {
		return n.forceShards(l.ID, c.AcceptLoss, who)
	}
	lost, err := n.checkForce(l, m, c.Over)
	if err != nil {
		return x, err
	}
	if !c.AcceptLoss {
		return x, change.Refuse(change.ErrInvalid, LinkThing(l.ID), lost+" would be lost", adviceAcceptLoss)
	}
	for other, at := range n.LinkBricks(l.ID) {
		if (l.Slots &^ l.Blank).Without(m).Has(placement.Member(other)) {
			x.Interrupted = append(x.Interrupted, n.keep(l.ID, at, true)...)
		}
	}
	l.force(m)
	n.NewVersion(l)
	if n.gmaps[c.Gmap].Uniform { // many links are forced for the same reason
		x.once = true
		x.event = n.NewEvent("loss.forced", change.AboutNode(l.Nodes[m]),
			"the incomplete copy on node %s was forced into service by %q: %s are lost", n.NameOf(l.Nodes[m]), who, lost)
	} else {
		x.event = n.NewEvent("loss.forced-link", change.AboutNode(l.Nodes[m]), "%s was forced to use the incomplete copy on node %s by %q: %s are lost",
			LinkThing(l.ID), n.NameOf(l.Nodes[m]), who, lost)
	}
	x.LostWrites = true
	return x, nil
}

// FinishForceLink logs the event of the command.
func (n Edit) FinishForceLink(x Forced) {
	if x.once {
		n.AddEventOnce(x.event)
	} else {
		n.AddEvent(x.event)
	}
}

const adviceAcceptLoss = "bring back the node that has this data; if that node is permanently lost, accept the loss with --accept-loss"

// force makes a member's copy the only valid one, and invalidates all others.
func (l *Link) force(m placement.Member) {
	l.Blank = l.Slots.Without(m)
	l.InSync, l.Head, l.Coming = placement.Members(0).With(m), m, l.Coming.Without(m)
}

// checkForce returns a description of the data that would be lost if the copy of member m became the only valid one. It
// returns an error if another member may still be able to supply that data. The argument "expired" lists the nodes that
// are known to hold no lease.
func (s *Layout) checkForce(l *Link, m placement.Member, expired []uint32) (lost string, err error) {
	name := s.NameOf(l.Nodes[m])
	alone := l.Filling.Has(m) && (l.InSync == placement.Members(0).With(m) || l.Coming.Has(m)) // m is incomplete, and has no member to copy from
	var has []string
	for i, id := range l.Members() {
		if i == m || !alone && !l.InSync.Has(i) {
			continue
		}
		has = append(has, s.NameOf(id))
		switch {
		case slices.Contains(expired, uint32(id)):
		case l.InSync.Has(m) && l.Degraded.IsZero():
			return "", change.Refuse(change.ErrInvalid, LinkThing(l.ID), "all its copies are complete", "nothing needs to be forced")
		case alone:
			return "", change.Refuse(change.ErrInUse, LinkThing(l.ID),
				fmt.Sprintf("node %s may still be running, and has data that node %s lacks", s.NameOf(id), name),
				"wait until the copy is complete, or until the cluster reports that node as down")
		default:
			return "", change.Refuse(change.ErrInUse, LinkThing(l.ID), fmt.Sprintf("node %s has a complete copy, and may still be running", s.NameOf(id)),
				"stop that node, or wait until the cluster reports it as down")
		}
	}
	since, who := l.Degraded.Format("2006-01-02 15:04:05 MST"), strings.Join(has, ", ")
	switch {
	case alone:
		return fmt.Sprintf("the blocks that this copy has lacked since %s, which only %s had,", since, who), nil
	case l.InSync.Has(m):
		return "", change.Refuse(change.ErrInvalid, LinkThing(l.ID), fmt.Sprintf("node %s already has a current copy", name),
			"nothing needs to be forced; start that node")
	case l.Blank.Has(m):
		return "", change.Refuse(change.ErrInvalid, LinkThing(l.ID),
			fmt.Sprintf("the copy on node %s is invalid: its brick was replaced or restored from an older backup, "+
				"or another copy was forced into service", name),
			"if `petal cluster link list` shows a copy on another node, force that copy; "+
				"otherwise the data is lost, and you must restore a backup onto new disks")
	}
	return fmt.Sprintf("writes acknowledged since %s that only %s had", since, who), nil
}

// linkEvent reports a step that a node has taken in a link. In a uniform placement the node takes the same step in
// hundreds of links, so the event is skipped if it repeats the node's latest link event.
func (n Edit) linkEvent(l *Link, node placement.NodeID, code change.EventCode, format string) {
	e := n.NewEvent(code, change.AboutNode(node), format, n.NameOf(node))
	if !n.gmaps[l.ID.GMap].Uniform {
		e.Text += " (" + LinkThing(l.ID) + ")"
	} else if n.Repeats(e) {
		return
	}
	n.AddEvent(e)
}
