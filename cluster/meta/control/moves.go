package control

import (
	"cmp"
	"slices"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Data moves one link at a time towards the bricks that the planner in package placement chooses. There is no
// list of moves in progress. Each step follows from the current and the planned members, so a new leader
// continues where the previous one stopped.

// want is the plan for one link: its bricks and its head.
type want struct {
	link   placement.LinkID
	bricks []placement.Brick
	head   placement.Brick
	places []placement.Brick // of its shards, if it has parity
}

// Move is a copy that is planned or in progress.
type Move struct {
	Link     placement.LinkID
	To, From placement.Brick // From loses its copy when the move is complete; From is zero if the move replaces a missing copy
	Shards   bool            // the move is of one shard place, not of a copy of the link
}

// Moves returns the planned moves, sorted by link. It takes about a millisecond for a few hundred links.
func Moves(s *meta.State, now time.Time) []Move { return moves(s, now.UnixMilli()) }

func moves(s *meta.State, now int64) (out []Move) {
	for _, w := range plan(s, rooms(s, now)) {
		out = append(out, shardMoves(s, &w, now)...)
		l := s.LinkInfo(w.link)
		if l.Coming == 0 && needs(s, &l, now) == forBalance && !s.Rebalances() && !s.Rebalancing() {
			continue
		}
		from := slices.DeleteFunc(s.LinkBricks(w.link), func(b placement.Brick) bool { return b.Server == 0 || slices.Contains(w.bricks, b) })
		for _, to := range w.bricks {
			if m, member := s.MemberOn(w.link, to); member && !l.Coming.Has(m) {
				continue
			}
			move := Move{Link: w.link, To: to}
			if len(from) > 0 {
				at := max(0, slices.IndexFunc(from, func(b placement.Brick) bool { return b.Server == to.Server }))
				move.From = from[at]
				from = slices.Delete(from, at, at+1)
			}
			out = append(out, move)
		}
	}
	return out
}

// rooms returns the bricks that may hold copies, as input for the planner.
func rooms(s *meta.State, now int64) (rooms []placement.Room) {
	crowded, byClass := s.Crowded(), map[placement.Class][]layout.Brick{}
	for _, v := range copyNodes(s, now) {
		givenUp := !v.Down.IsZero() && len(s.PartsOf(v.ID)) == 0 // rebuilds must not wait for such a node
		for _, b := range v.AllBricks() {
			if at := (placement.Brick{Server: v.ID, Number: b.Number}); v.Incarnation > 0 && !b.Draining && !s.FailedForLong(b.Failed, now) {
				full := givenUp || v.Unsuitability(b) > 0 || slices.Contains(crowded, at)
				rooms = append(rooms, placement.Room{Brick: at, Site: v.Site, Weight: b.Capacity, Full: full, Class: b.Class})
				byClass[b.Class] = append(byClass[b.Class], b)
			}
		}
	}
	equal := map[placement.Class]bool{}
	for class, bricks := range byClass {
		equal[class] = layout.EqualCapacities(bricks)
	}
	for i, r := range rooms {
		if equal[r.Class] {
			rooms[i].Weight = 0
		}
	}
	return rooms
}

// plan returns where all links should be.
func plan(s *meta.State, rooms []placement.Room) []want {
	rooms, reserve := barRooms(s, rooms)
	var links []placement.Holding
	for _, id := range s.Links() {
		l := s.LinkInfo(id)
		at, g := s.LinkBricks(id), s.GMap(id.GMap)
		h := placement.Holding{Link: id, Copies: g.Copies, Head: at[l.Head], Home: g.Home, Class: g.Classes.Copies}
		h.Barred = barredFrom(s, &l)
		waiting := awaitingRelease(s, &l)
		for m := range l.Members() {
			if !waiting.Has(m) {
				h.Have = append(h.Have, placement.Copy{Brick: at[m], Whole: l.Whole().Has(m)})
			}
		}
		links = append(links, h)
	}
	plan, wants := placement.Plan, make([]want, len(links))
	if s.Rebalancing() {
		plan = placement.PlanEven
	}
	for i, bricks := range plan(rooms, links) {
		w := &wants[i]
		w.link = links[i].Link
		if w.bricks = bricks; len(bricks) > 0 {
			w.head = bricks[0]
		}
		// A placement that is not uniform has one link per node. Keep its heads, because the planner might
		// make one node the head of two links.
		if first := s.InitialMembers(w.link); !s.GMap(w.link.GMap).Uniform && slices.Equal(first, s.LinkNodes(w.link)) {
			w.head = s.LinkBricks(w.link)[0]
		}
	}
	planShards(s, rooms, wants)
	planReserve(s, rooms, reserve, wants)
	return wants
}

// wants returns the result of plan, and caches it until the inputs change. In a large cluster, planning
// takes most of a second, during which the leader grants no leases. Links change at every step of a move, and
// planning again after each step would be too expensive. If only links have changed, the last plan therefore
// stays in use for ten times as long as it took to compute.
func (c *Controller) wants(s *meta.State, unixMs int64) []want {
	p := &c.plan
	present, next := s.GMapCounts()
	rooms, gmaps := rooms(s, unixMs), [3]uint32{next, present, uint32(s.NodeCount())}
	_, reserve := barRooms(s, rooms)
	began := c.Clock()
	stepped := s.LinksChanged(&p.from) || s.ShardsChanged(&p.from) || s.KeptChanged(&p.from)
	if p.wants == nil || stepped && began >= p.again || p.gmaps != gmaps || p.even != s.Rebalancing() ||
		!slices.Equal(p.rooms, rooms) || !slices.Equal(p.reserve, reserve) {
		*p = cachedPlan{from: s.Layout, gmaps: gmaps, even: s.Rebalancing(), rooms: rooms, reserve: reserve,
			wants: plan(s, rooms)}
		now := c.Clock()
		p.again = now + 10*(now-began)
	}
	return p.wants
}

// cachedPlan is the controller's last plan, and what it was computed from.
type cachedPlan struct {
	from    layout.Layout
	gmaps   [3]uint32 // the next placement number, the number of placements, and the number of nodes, on which homes depend
	even    bool
	rooms   []placement.Room
	reserve []placement.Room // see barRooms
	wants   []want
	again   time.Duration // earliest time at which changed links alone cause a new plan
}

// need is the reason why a link must change its members. Higher values are more urgent.
type need uint8

const (
	forBalance need = iota // the nodes would hold more even shares
	forDrain               // a member's node or brick is draining, or a member is starved or in the wrong class
	forSafety              // without the copies that are considered lost, the link has fewer than its scheme requires
)

// movesMax limits how many nodes receive copies concurrently. In a large cluster, the limit is instead the
// number of bricks and witnesses divided by movesMax.
const movesMax = 4

// These constants limit the links that one node receives concurrently.
//   - intoLinks is the greatest number of links. It is high, because the move of a small link spends most of
//     its time waiting for raft.
//   - intoBytes limits their total size, because hosts' writes to a moving link go to one more node.
//   - intoLarge is the number of links that are allowed regardless of their size, so that one link can be copied
//     while another waits for raft. Beyond that, each brick may receive one link that lacks a copy, so that all
//     drives take part in a rebuild.
const (
	intoLinks = 32
	intoLarge = 2
	intoBytes = 256 << 20
)

// settleTime is how long rebalancing waits after a node has joined, in case more nodes follow. The value is
// for the default time scale.
const settleTime = 30 * time.Second

// move returns the command for the next steps of the moves, or nil. Nothing moves until every data node is
// known to be either live or down.
func (v *Situation) move() *metapb.Command {
	s := v.State
	unknown := func(node *layout.Node) bool { return node.Incarnation > 0 && node.Down.IsZero() && !v.Live(node.ID) }
	if !s.Supports(change.DataMoves) || slices.ContainsFunc(s.DataNodes(), unknown) {
		return nil
	}
	coming, calm := v.copiesInProgress()
	there := true
	var adds, cancels []add
	var drops []*metapb.DropMember
	for _, w := range v.wants() {
		l := s.LinkInfo(w.link)
		begin, cancel, placed := v.nextPlaces(&l, w.places)
		adds, cancels = append(adds, begin...), append(cancels, cancel...)
		there = there && placed && l.Coming == 0 && (l.Slots&^awaitingRelease(s, &l)).Len() == len(w.bricks) &&
			!slices.ContainsFunc(w.bricks, func(b placement.Brick) bool { return !liesOn(&l, b) })
		if b := v.removable(&l, w.bricks); b.Server != 0 {
			drops = append(drops, &metapb.DropMember{Gmap: l.ID.GMap, Position: l.ID.Position, Ver: l.Ver, Node: uint32(b.Server), Brick: &b.Number})
			continue
		}
		if a, ok := v.nextMember(&l, w.bricks); ok {
			adds = append(adds, a)
		}
	}
	if len(drops) > 0 {
		drops[0].More = drops[1:]
		return meta.Command(drops[0])
	}
	if len(cancels) > 0 {
		return moveShardsCommand(s, cancels)
	}
	adds = slices.DeleteFunc(adds, func(a add) bool {
		due := a.drained || a.why > forBalance && (v.settled || a.vacant) || a.why == forBalance && calm
		return !due || !v.Live(a.to.Server) || s.Keeps(a.link, a.to) // a new member would erase the kept copy
	})
	if now := v.choose(adds, coming); len(now) > 0 {
		return addCommand(s, now)
	}
	if s.Rebalancing() && there {
		return meta.Command(&metapb.Rebalance{Done: true})
	}
	return nil
}

// addCommand returns one command for several planned additions. A command can add either members or shard
// places, so it includes only the additions of the same kind as the first. The others are chosen again in the
// next step.
func addCommand(s *meta.State, adds []add) *metapb.Command {
	shards := adds[0].shards
	adds = slices.DeleteFunc(adds, func(a add) bool { return a.shards != shards })
	if shards {
		return moveShardsCommand(s, adds)
	}
	all := conv.Map(adds, func(a add) *metapb.AddMember {
		return &metapb.AddMember{Gmap: a.link.GMap, Position: a.link.Position, Ver: s.Link(a.link).Ver, Node: uint32(a.to.Server), Brick: &a.to.Number}
	})
	all[0].More = all[1:]
	return meta.Command(all[0])
}

// choose returns the additions that can start now, most urgent first. The second argument lists the links that each
// node is already receiving.
func (v *Situation) choose(adds []add, coming map[placement.NodeID][]placement.LinkID) (now []add) {
	slices.SortStableFunc(adds, func(a, b add) int { return cmp.Or(cmp.Compare(b.why, a.why), cmp.Compare(a.margin, b.margin)) })
	sizes, bricks := map[placement.NodeID]uint64{}, 0
	for _, node := range v.State.Nodes() {
		bricks += max(1, len(node.AllBricks()))
	}
	for _, a := range adds {
		into := coming[a.to.Server]
		if len(into) == 0 && len(coming) >= max(movesMax, bricks/movesMax) || len(into) >= intoLinks {
			continue
		}
		bytes := v.size(a.link, sizes)
		for _, id := range into {
			bytes += v.size(id, sizes)
		}
		if len(into) >= intoLarge && bytes > intoBytes && (a.why < forSafety || v.receives(a.to, into, now)) {
			continue
		}
		coming[a.to.Server] = append(into, a.link)
		now = append(now, a)
	}
	return now
}

// receives reports whether a brick is the destination of one of the chosen additions, or of one of the links that its node
// is receiving.
func (v *Situation) receives(at placement.Brick, links []placement.LinkID, chosen []add) bool {
	return slices.ContainsFunc(chosen, func(a add) bool { return a.to == at }) || slices.ContainsFunc(links, func(id placement.LinkID) bool {
		l, x := v.State.LinkInfo(id), v.State.Shards(id)
		m, member := l.MemberOn(at)
		return member && l.Coming.Has(m) || x != nil && slices.ContainsFunc(x.Places, func(p layout.ShardPlace) bool { return p.To == at })
	})
}

// size estimates the bytes in a link. For the node of each complete member, it computes the average size of the
// links on that node, and it returns the greatest of these averages. The map in the second argument caches the
// average of each node.
func (v *Situation) size(link placement.LinkID, sizes map[placement.NodeID]uint64) (bytes uint64) {
	l := v.State.LinkInfo(link)
	for m, id := range l.Members() {
		if !l.Whole().Has(m) {
			continue
		}
		if _, known := sizes[id]; !known {
			sizes[id] = v.Held(id) / uint64(len(v.State.LinksOf(id))+len(v.State.PlacesOf(id)))
		}
		bytes = max(bytes, sizes[id])
	}
	return bytes
}

// copiesInProgress returns the links that each node is receiving. The result calm reports whether rebalancing
// may proceed, which requires that no copies or shards are missing. Automatic rebalancing also requires that
// no node has joined within settleTime.
func (v *Situation) copiesInProgress() (coming map[placement.NodeID][]placement.LinkID, calm bool) {
	coming, calm = map[placement.NodeID][]placement.LinkID{}, v.State.Rebalances() || v.State.Rebalancing()
	for _, link := range v.State.Links() {
		l := new(v.State.LinkInfo(link))
		for m, id := range l.Members() {
			if l.Coming.Has(m) && v.copied(l) && !starved(v.State, l).Has(m) { // without a source or space, the move may never finish
				coming[id] = append(coming[id], l.ID)
			}
		}
		calm = calm && l.Degraded.IsZero()
	}
	calm = v.shardMovesInProgress(coming) && calm
	young := func(node *layout.Node) bool {
		age := v.UnixMs - conv.Millis(node.Joined) // negative if the clock has been corrected since
		return age >= 0 && age < v.State.Scaled(settleTime).Milliseconds()
	}
	return coming, calm && (v.State.Rebalancing() || !slices.ContainsFunc(v.State.DataNodes(), young))
}

// add is a planned new member of a link, or a new brick for one of its shard places.
type add struct {
	link    placement.LinkID
	to      placement.Brick
	why     need
	drained bool // the brick that it replaces is draining, or has a starved member
	vacant  bool // no node has the slot or place that it fills, so it need not wait for a node to return
	margin  int  // how many more copies or places the link could lose
	shards  bool
	place   int // index of the shard place
}

// removable returns the brick of a member that can be dropped from a link, or the zero Brick. A member that
// is not in the plan can be dropped in two cases: if enough other members are complete, or if it is out of
// sync and a planned member needs its slot. No member is dropped while all complete members are down, because
// they may never return, and an outdated copy is then better than none.
func (v *Situation) removable(l *layout.Link, wanted []placement.Brick) placement.Brick {
	if l.Fenced != 0 || !v.copied(l) {
		return placement.Brick{}
	}
	full := l.Slots.Len() > v.State.CopiesRequired(l.ID) && slices.ContainsFunc(wanted, func(b placement.Brick) bool { return !liesOn(l, b) })
	class := v.State.GMap(l.ID.GMap).Classes.Copies
	for m, id := range l.Members() {
		at, rest := placement.Brick{Server: id, Number: l.Bricks[m]}, l.Whole().Without(m)
		if !l.InSync.Has(m) && rest != 0 && onFailedBrick(v.State, l, m, v.UnixMs) &&
			slices.ContainsFunc(v.State.Node(id).BricksIn(class), func(b layout.Brick) bool { return b.Number != at.Number }) &&
			!slices.Contains(v.State.AwaitedBy(l.ID), at) {
			return at // so that its node can receive a copy on another brick
		}
		if slices.Contains(wanted, at) {
			continue
		}
		switch {
		case v.State.NeededMembers(l, placement.Members(0).With(m), rest) == 0:
			return at
		case !l.InSync.Has(m) && rest != 0 && (l.Coming.Has(m) || full && l.Coming == 0):
			return at
		}
	}
	return placement.Brick{}
}

func liesOn(l *layout.Link, b placement.Brick) bool {
	_, on := l.MemberOn(b)
	return on
}

// copied reports whether the link has a live, complete member to copy from.
func (v *Situation) copied(l *layout.Link) bool {
	for m, id := range l.Members() {
		if l.Whole().Has(m) && v.Live(id) {
			return true
		}
	}
	return false
}

// nextMember returns the next member to add to a link, if one can be added. It prefers a new node to another
// brick of a current node.
func (v *Situation) nextMember(l *layout.Link, wanted []placement.Brick) (a add, ok bool) {
	at := slices.IndexFunc(wanted, func(b placement.Brick) bool { return l.On(b.Server) == 0 })
	if at < 0 {
		at = slices.IndexFunc(wanted, func(b placement.Brick) bool { return !liesOn(l, b) })
	}
	if at < 0 || !v.copied(l) || l.Coming&^starved(v.State, l) != 0 || l.Slots.Len() > v.State.CopiesRequired(l.ID) {
		return a, false
	}
	members := 0
	for _, id := range l.Members() {
		if v.State.Node(id) != nil {
			members++
		}
	}
	return add{link: l.ID, to: wanted[at], why: needs(v.State, l, v.UnixMs), drained: drains(v.State, l),
		vacant: members < v.State.CopiesRequired(l.ID), margin: l.Whole().Len() - 1}, true
}

// needs returns why a link has to change its members.
func needs(s *meta.State, l *layout.Link, now int64) (why need) {
	staying, waiting := 0, awaitingRelease(s, l)
	for m, id := range l.Members() {
		if node := s.Node(id); node != nil && !abandoned(s, node, now) && !onFailedBrick(s, l, m, now) && !waiting.Has(m) {
			staying++
		}
	}
	switch {
	case staying < s.CopiesRequired(l.ID):
		return forSafety
	case drains(s, l):
		return forDrain
	}
	return forBalance
}

// barredFrom returns the bricks that must not be planned for a link's copies, because they keep a former one. It returns none for a link
// that would move only for balance, which can wait until they are released.
func barredFrom(s *meta.State, l *layout.Link) []placement.Brick {
	kept := s.KeptOf(l.ID)
	if len(kept) == 0 || l.Copies(l.Whole()) >= s.CopiesRequired(l.ID) && !drains(s, l) && awaitingRelease(s, l) == 0 {
		return nil
	}
	return s.KeptBricks(kept)
}

// awaitingRelease returns the blank members that cannot begin to copy, because their bricks keep a former copy of the link.
func awaitingRelease(s *meta.State, l *layout.Link) (some placement.Members) {
	for m, id := range l.Members() {
		if l.Blank.Has(m) && s.Keeps(l.ID, placement.Brick{Server: id, Number: l.Bricks[m]}) {
			some = some.With(m)
		}
	}
	return some
}

// drains reports whether a member of the link should leave its brick without waiting for rebalancing.
func drains(s *meta.State, l *layout.Link) bool {
	for m, id := range l.Members() {
		if drained(s, placement.Brick{Server: id, Number: l.Bricks[m]}, s.GMap(l.ID.GMap).Classes.Copies) {
			return true
		}
	}
	return starved(s, l) != 0
}

// starved returns the members that lack blocks, and whose bricks are nearly full. Such a member may never become complete, so
// no move waits for it.
func starved(s *meta.State, l *layout.Link) (some placement.Members) {
	for m, id := range l.Members() {
		if l.Filling.Has(m) && s.NearlyFull(placement.Brick{Server: id, Number: l.Bricks[m]}) {
			some = some.With(m)
		}
	}
	return some
}

// drained reports whether data of a class must leave a brick, because of a drain or because the brick is in another class.
func drained(s *meta.State, at placement.Brick, class placement.Class) bool {
	node := s.Node(at.Server)
	return node != nil && (node.Draining || node.Brick(at.Number).Draining || s.OutsideClass(at, class))
}

// abandoned reports whether a node's copies should be rebuilt elsewhere.
func abandoned(s *meta.State, v *layout.Node, now int64) bool {
	return s.DownForLong(v, now) && !v.Maintenance
}

// copyNodes returns the nodes that may hold copies. These are the result of Layout.Destinations, plus the nodes that
// are down for maintenance.
func copyNodes(s *meta.State, now int64) []*layout.Node {
	return slices.DeleteFunc(s.DataNodes(), func(v *layout.Node) bool { return v.Draining || abandoned(s, v, now) })
}

// onFailedBrick reports whether a member's brick failed so long ago that its data should be rebuilt elsewhere.
func onFailedBrick(s *meta.State, l *layout.Link, m placement.Member, now int64) bool {
	node := s.Node(l.Nodes[m])
	return node != nil && s.FailedForLong(node.Brick(l.Bricks[m]).Failed, now)
}
