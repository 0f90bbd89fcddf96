package meta

import (
	"fmt"
	"slices"
	"strings"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Shards never change, so a shard place can move from brick a to brick b in two steps, without a fence:
//
//	place        command
//	At a, To b   MoveShards      sent by the controller; the head then copies or rebuilds the shards
//	At b         ShardsChecked   sent by the head when b has all shards; a then deletes its shards

// placeShards assigns the initial shard places of a new parity placement. It derives them from the ring
// instead of calling the planner. The planner's results may differ between releases, but all nodes must reach
// the same state.
func (n *State) placeShards(g *placement.GMap) {
	if !g.Scheme.Seals() {
		return
	}
	held := map[placement.Brick]int{}
	for _, id := range n.LinksIn(g.ID) {
		x := &Shards{Ver: 1}
		for _, node := range g.ShardServers(id.Position) {
			at := placement.Brick{Server: node, Number: n.brickForNextLink(n.nodes[node], g.Classes.Shards, held)}
			x.Places = append(x.Places, ShardPlace{At: at})
		}
		n.shards.set(id, x)
	}
}

// shardsAt returns the places of a link, or ErrStale unless they still have version ver.
func (n *State) shardsAt(id placement.LinkID, ver uint64) (*Shards, error) {
	switch x := n.shards.get(id); {
	case x == nil:
		return nil, refuse(ErrNotFound, "the shards of "+linkThing(id), "", "see `petal link list`")
	case x.Ver != ver:
		return nil, refuse(ErrStale, "the shards of "+linkThing(id), fmt.Sprintf("they have version %d, not %d", x.Ver, ver), "")
	default:
		return x, nil
	}
}

// moveShards starts and cancels moves of a link's places.
func (n *State) moveShards(c *metapb.MoveShards) error {
	id := linkID(c.Gmap, c.Position)
	old, err := n.shardsAt(id, c.Ver)
	if err != nil {
		return err
	}
	if len(c.To) != len(old.Places) {
		return refuse(ErrInvalid, linkThing(id), fmt.Sprintf("it has %d shards, but the request names bricks for %d", len(old.Places), len(c.To)), "")
	}
	x := old.next()
	var getting []*Node
	for i, p := range old.Places {
		to := decodeBrick(c.To[i])
		if x.Places[i].To = to; to == p.To || to.Server == 0 {
			continue
		}
		node := n.nodes[to.Server]
		if node == nil || !node.takes() || !node.has(to.Number) || node.unsuitability(node.Brick(to.Number)) > 1 ||
			n.outside(to, n.gmaps[id.GMap].Classes.Shards) {
			return refuse(ErrInvalid, linkThing(id), fmt.Sprintf("brick %d of node %s accepts no data", to.Number, n.NameOf(to.Server)), "")
		}
		getting = append(getting, node)
	}
	if !x.distinct() {
		return refuse(ErrExists, linkThing(id), "one node would hold two shards of the same data", "")
	}
	n.shards.set(id, x)
	for _, node := range getting {
		n.eventOnce("link.new-shards", AboutNode(node.ID), "node %s is receiving shards of erasure-coded data", node.Name)
	}
	return nil
}

// shardsChecked records what the head of a link has found when it checked the link's shard places. It leaves
// Shards.Ver unchanged, because a new version would make the head check again. A second report of the same
// completed move is ignored.
func (n *State) shardsChecked(c *metapb.ShardsChecked) error {
	l, err := n.linkAt(c.Gmap, c.Position, c.LinkVer)
	if err != nil {
		return err
	}
	old, err := n.shardsAt(l.ID, c.Ver)
	if err != nil {
		return err
	}
	if (c.Lacks|c.Whole|c.Moved)>>len(old.Places) != 0 || c.Lacks&c.Whole != 0 {
		why := fmt.Sprintf("the report on its %d shards is inconsistent (incomplete %#x, complete %#x, moved %#x)", len(old.Places), c.Lacks, c.Whole, c.Moved)
		return refuse(ErrInvalid, linkThing(l.ID), why, "")
	}
	places := slices.Clone(old.Places)
	for i, p := range places {
		switch bit := uint32(1) << i; {
		case c.Moved&bit != 0 && p.To.Server != 0:
			if places[i] = (ShardPlace{At: p.To}); !n.Serves(p.At) {
				n.keep(l.ID, p.At, false)
			}
		case (c.Lacks|c.Whole)&bit != 0 && p.At.Server != 0:
			places[i].Lacks = c.Lacks&bit != 0
		}
	}
	if slices.Equal(places, old.Places) {
		return nil
	}
	n.shards.set(l.ID, &Shards{Ver: old.Ver, Places: places})
	for i, was := range old.Places {
		switch who := was.At.Server; {
		case places[i].Lacks && !was.Lacks:
			n.eventOnce("link.rebuilding", AboutNode(who), "rebuilding the shards of erasure-coded data that node %s lacks", n.NameOf(who))
		case places[i].At != was.At && who != 0:
			n.reportIfEmpty(who)
		}
	}
	return nil
}

// recheckShards makes the heads of the links check their places again.
func (n *State) recheckShards(links []placement.LinkID) {
	for _, id := range links {
		n.shards.set(id, &Shards{Ver: n.shards.get(id).Ver + 1, Places: n.shards.get(id).Places})
	}
}

// blankShards records that a brick lacks shards because it was replaced or restored to an older state. If too
// few other places are complete to rebuild the shards, the administrator must accept the loss.
func (n *State) blankShards(b placement.Brick, acceptLoss bool) error {
	var lost []placement.LinkID
	for _, id := range n.PlacesOn(b.Server, b.Number) {
		x := n.shards.get(id).next()
		i := slices.IndexFunc(x.Places, func(p ShardPlace) bool { return p.At == b && !p.Lacks })
		if i < 0 {
			continue
		}
		x.Places[i].Lacks = true
		if n.shards.set(id, x); n.spare(id) < 0 {
			lost = append(lost, id)
		}
	}
	if len(lost) > 0 && !acceptLoss {
		return refuse(ErrOld, "the bricks of node "+n.NameOf(b.Server),
			fmt.Sprintf("they were replaced or restored from an older backup, and the other nodes have too few shards to rebuild them; "+
				"erasure-coded data of %s would be lost (links %s)",
				n.disksText(lost), someOf(mapAll(lost, placement.LinkID.String))),
			"put back the original drives, or accept the loss: `petal serve --accept-loss`")
	}
	n.loseSealed(lost)
	return nil
}

// vacatePlaces takes a removed node out of all places. It returns the links that have too few complete places
// left.
func (n *State) vacatePlaces(node placement.NodeID) (lost []placement.LinkID) {
	for _, id := range n.PlacesOf(node) {
		x := n.shards.get(id).next()
		p := &x.Places[slices.IndexFunc(x.Places, func(p ShardPlace) bool { return p.has(node) })]
		if p.To.Server == node {
			p.To = placement.Brick{}
		}
		if p.At.Server == node {
			p.At, p.Lacks = placement.Brick{}, true
		}
		if n.shards.set(id, x); n.spare(id) < 0 {
			lost = append(lost, id)
		}
	}
	return lost
}

// awaitedPlaces returns the shard places of a link that are being rebuilt on a new brick because their old
// brick is out of service. If even one block of such a place cannot be reconstructed, the place waits
// indefinitely for the old brick to return.
func (n *State) awaitedPlaces(id placement.LinkID) (places placement.ShardSet) {
	x := n.shards.get(id)
	if x == nil || !n.rebuildable(id, func(placement.NodeID) bool { return true }) {
		return 0
	}
	for i, p := range x.Places {
		if p.At.Server != 0 && !n.Serves(p.At) && n.Serves(p.To) {
			places |= 1 << i
		}
	}
	return places
}

// forceShards stops waiting for the old bricks of the places that awaitedPlaces returns. The head then
// determines whether any data is lost.
func (n *State) forceShards(id placement.LinkID, acceptLoss bool, who string) error {
	x := n.shards.get(id).next()
	var names []string
	for i := range n.awaitedPlaces(id).All() {
		names = append(names, n.NameOf(x.Places[i].At.Server))
		n.keep(id, x.Places[i].At, true)
		x.Places[i].At, x.Places[i].Lacks = placement.Brick{}, true
	}
	lost := "erasure-coded blocks that cannot be rebuilt without node " + strings.Join(names, " and ")
	if !acceptLoss {
		return refuse(ErrInvalid, linkThing(id), lost+" would be lost", adviceAcceptLoss)
	}
	n.shards.set(id, x)
	n.eventOnce("loss.forced-shard", About{}, "missing shards were given up by %q: %s are lost", who, lost)
	return nil
}

// loseSealed records data loss in links that have lost more places than they have parity shards.
func (n *State) loseSealed(links []placement.LinkID) {
	if len(links) > 0 {
		n.recordLoss(links...)
		n.event("loss.shards", About{}, "erasure-coded data of %s is lost: too few of its shards are left", n.disksText(links))
	}
}

// freeze asks the heads of a family's links to seal all data that the family holds at present.
func (n *State) freeze(c *metapb.Freeze) error {
	old, thing := n.families.get(placement.Family(c.Family)), fmt.Sprintf("family %d", c.Family)
	switch {
	case old == nil || old.Dropped:
		return refuse(ErrNotFound, thing, "", "see `petal disk list`")
	case !n.gmaps[old.GMap].Scheme.Seals():
		return refuse(ErrInvalid, thing, "its scheme has no parity", "")
	}
	f := *old
	f.Frozen = unixMs(max(n.now, toMs(old.Frozen)+1))
	n.setFamily(&f)
	return nil
}
