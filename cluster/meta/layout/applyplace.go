package layout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/placement"
)

// NewLinks returns the number of links to request for a new disk. With many links, data can move between
// nodes in small parts. While any node runs petal 0.1, NewLinks returns 0, which requests one link for each
// node.
func (s *Layout) NewLinks() uint32 {
	if !s.Supports(change.DataMoves) {
		return 0
	}
	return uint32(placement.LinksFor(len(s.DataNodes())))
}

// PlacementFor returns the placement for a new disk. The placement spans all nodes that accept data of its
// classes. To keep the number of links low, PlacementFor reuses the newest suitable placement, and creates one
// only if there is none. A class with many bricks gets a pool of placements instead.
//
// The default scheme is mirror if the cluster has more than one data node, whether or not they are up. A disk
// must not silently get a single copy because a node was down when the disk was created.
func (n Edit) PlacementFor(scheme string, classes placement.Classes, spread Spread) (*placement.GMap, error) {
	kind, err := n.parseScheme(scheme, classes)
	if err != nil {
		return nil, err
	}
	ring, err := n.nodesForNewDisk(kind, classes.Shards, kind.Width())
	if err != nil {
		return nil, err
	}
	if kind.Seals() && len(ring) < kind.Width() { // even if a placement with that scheme exists
		flag := "--class"
		if classes.Tiered() {
			flag = "--sealed-class"
		}
		return nil, n.tooFewNodes(kind, classes.Shards, flag, kind.Width(), ring)
	}
	nodes, err := n.nodesForNewDisk(kind, classes.Copies, kind.Copies())
	if err != nil {
		return nil, err
	}
	if nodes = n.avoidOutages(nodes, kind, classes.Copies); !classes.Tiered() {
		ring = n.avoidOutages(ring, kind, classes.Copies)
	}
	usable := func(g *placement.GMap) bool {
		return n.liesOn(g, nodes) && n.shardsFit(g, ring) && !n.usesUnfitBricks(g) && n.inService(g)
	}
	links, pool := spread.Links, []*placement.GMap(nil)
	if wanted := linksWanted(kind, classes.Shards, ring, spread.PerBrick); wanted > links && links > 0 {
		links, pool = placement.MaxLinks, append([]*placement.GMap{}, n.pool(kind, classes)...)
		inPool := func(g *placement.GMap) bool { return usable(g) && (!n.noRebalance || n.onAllBricks(nodes, pool...)) }
		if g := n.chooseInPool(pool, wanted, inPool, spread.Loads()); g != nil {
			return g, nil
		}
	} else {
		for _, g := range slices.Backward(n.GMaps()) {
			if spreads(g, kind, classes) && g.Uniform == (links > 0) && g.NumLinks >= links && usable(g) && n.onAllBricks(nodes, g) {
				return g, nil
			}
		}
	}
	if g, err := n.existingPlacement(kind, classes, links); g != nil || err != nil {
		return g, err
	}
	var g *placement.GMap
	if links == 0 {
		g, err = placement.New(n.nextGMap, kind, placesOf(ring))
	} else {
		g, err = placement.NewUniform(n.nextGMap, kind, placesOf(ring), links)
	}
	members := g
	if err == nil && classes.Tiered() { // the ring has the nodes for the shards, and the copies may be on others
		mirror := map[int]placement.Scheme{2: placement.Mirror, 3: placement.Mirror3}[kind.Copies()]
		members, err = placement.NewUniform(n.nextGMap, mirror, placesOf(nodes), placement.MaxLinks)
	}
	switch {
	case errors.Is(err, placement.ErrTooFewServers):
		return nil, n.tooFewNodes(kind, classes.Copies, "--class", kind.Copies(), nodes)
	case err != nil:
		return nil, change.Refuse(change.ErrInvalid, "scheme "+kind.String(), err.Error(), "")
	}
	g.Classes = classes
	n.addGMap(g, members, pool)
	return g, nil
}

// spreads reports whether a placement has the scheme and the classes, and no home.
func spreads(g *placement.GMap, kind placement.Scheme, classes placement.Classes) bool {
	return g.Scheme == kind && g.Classes == classes && g.Home == 0
}

// shardsFit reports whether the shards of a tiered placement are all on the given nodes. It returns true for other
// placements, whose shards are on the same nodes as their copies.
func (s *Layout) shardsFit(g *placement.GMap, nodes []*Node) bool {
	elsewhere := func(p ShardPlace) bool { return !slices.Contains(nodes, s.nodes[p.At.Server]) }
	return !g.Classes.Tiered() ||
		!slices.ContainsFunc(s.LinksIn(g.ID), func(id placement.LinkID) bool { return slices.ContainsFunc(s.shards.Get(id).Places, elsewhere) })
}

// parseScheme returns the scheme with the given name, or the default scheme if the name is empty. It fails unless
// a disk can have that scheme together with the classes.
func (s *Layout) parseScheme(name string, classes placement.Classes) (placement.Scheme, error) {
	kind, err := placement.ParseScheme(cmp.Or(name, s.DefaultScheme()))
	if err != nil {
		return 0, change.Refuse(change.ErrInvalid, fmt.Sprintf("scheme %q", name), "",
			"use stripe, mirror or mirror3, or parity:K+M, where K is 2, 4 or 8 and M is 1 or 2")
	}
	return kind, s.CheckClasses(kind, classes)
}

func placesOf(nodes []*Node) []placement.Place {
	return conv.Map(nodes, func(v *Node) placement.Place { return placement.Place{Server: v.ID, Site: v.Site} })
}

// addGMap adds a new placement, which must have the next number. See assignLinksToBricks for the other arguments.
func (n Edit) addGMap(g, members *placement.GMap, pool []*placement.GMap) {
	n.gmaps[g.ID] = g
	n.nextGMap++
	n.assignLinksToBricks(g, members, pool)
	n.placeShards(g, pool)
	n.beginScrubs(g)
}

// liesOn reports whether the copies of a placement are on exactly these nodes. A uniform placement (one with many
// small links) also qualifies if it covers only some of the nodes, because rebalancing spreads it to the others.
func (s *Layout) liesOn(g *placement.GMap, nodes []*Node) bool {
	holders := s.Holders(g.ID)
	for _, id := range holders {
		if !slices.ContainsFunc(nodes, func(v *Node) bool { return v.ID == id }) {
			return false
		}
	}
	return len(holders) == len(nodes) || g.Uniform && !s.noRebalance
}

// maxLinks limits the links of all placements together, as linksInUse counts them. A brick may hold a copy of every link, and its
// superblock has room for only maxLinks of them. Once the total would exceed enoughLinks, a new placement is
// created only if no existing placement of the same scheme is usable.
const (
	maxLinks    = 2048
	enoughLinks = maxLinks - 3*placement.MaxLinks
)

// existingPlacement returns a placement to reuse when a new one would raise the number of links above
// enoughLinks. The result need not fit the present nodes. Without this reuse, every outage during which disks
// are created would add a placement.
//
// It chooses the newest placement in which every link has a complete copy on a node that is up. It returns
// nil if the caller should create a new placement.
func (s *Layout) existingPlacement(kind placement.Scheme, classes placement.Classes, links int) (*placement.GMap, error) {
	all := s.linksInUse() + links
	if links == 0 || all <= enoughLinks {
		return nil, nil
	}
	lost := func(id placement.LinkID) bool {
		l := s.LinkInfo(id)
		return !slices.ContainsFunc(s.DataNodes(), func(v *Node) bool { return v.Down.IsZero() && l.Whole()&l.On(v.ID) != 0 })
	}
	for _, g := range slices.Backward(s.GMaps()) {
		if spreads(g, kind, classes) && g.Uniform && !slices.ContainsFunc(s.LinksIn(g.ID), lost) && !s.usesUnfitBricks(g) && s.inService(g) {
			return g, nil
		}
	}
	if all > maxLinks && !slices.ContainsFunc(s.GMaps(), func(g *placement.GMap) bool { return spreads(g, kind, classes) }) {
		return nil, change.Refuse(change.ErrInUse, "scheme "+kind.String(),
			fmt.Sprintf("the cluster has no room for another scheme or class (%d links are in use)", countLinks(s.GMaps())),
			"choose a scheme and a class that other disks already have; `petal disk list` shows them")
	}
	if all > maxLinks {
		return nil, change.Refuse(change.ErrInUse, "scheme "+kind.String(),
			fmt.Sprintf("a new disk would depend on nodes that are down, and the cluster cannot add links that avoid them (%d are in use)",
				countLinks(s.GMaps())),
			"start the nodes that are down, then create the disk")
	}
	return nil, nil
}

// tooFewNodes returns the error for a scheme that has more copies or shards than there are nodes for them. The
// scheme needs the given number of nodes in the class, but only the present ones accept its data. The flag is
// the one that chooses the class.
func (s *Layout) tooFewNodes(kind placement.Scheme, class placement.Class, flag string, need int, present []*Node) error {
	why := fmt.Sprintf("it needs %d nodes that hold data%s, but the cluster has %d", need, s.InClass(class), len(present))
	fewer := "choose fewer copies: --scheme stripe (one)"
	if kind.Copies() > 2 && len(present) >= 2 {
		fewer += " or mirror (two)"
	}
	if kind.Seals() && len(present) >= placement.Parity(2, 1).Width() {
		fewer = "let petal choose a parity scheme that fits: --scheme parity"
	} else if kind.Seals() && len(present) >= 2 {
		fewer = "choose --scheme mirror"
	}
	if s.InClass(class) != "" {
		fewer = fmt.Sprintf("add drives to other nodes (`petal drive add --class %s`), choose another class with %s, or %s", class, flag, fewer)
	}
	var gone []string
	for _, v := range NodesWith(s.DataNodes(), class) {
		if !slices.Contains(present, v) {
			gone = append(gone, s.NameOf(v.ID))
		}
	}
	if len(gone) == 0 {
		return change.Refuse(change.ErrInvalid, "scheme "+kind.String(), why, "let more nodes join, or "+fewer)
	}
	return change.Refuse(change.ErrInvalid, "scheme "+kind.String(), why+", not counting nodes that have been down for a long time ("+change.SomeOf(gone)+")",
		"start "+change.SomeOf(gone)+", let more nodes join, or "+fewer)
}

// DropGMap deletes a placement and its links. No family may use it any more.
func (n Edit) DropGMap(id uint32) {
	for _, l := range n.LinksIn(id) {
		n.links.Remove(l)
		n.shards.Remove(l)
		n.scrubs.Remove(l)
		n.kept.Remove(l)
	}
	delete(n.gmaps, id)
}

// DefaultScheme returns the name of the scheme of a new disk for which none is requested.
func (s *Layout) DefaultScheme() string {
	if len(s.DataNodes()) >= 2 {
		return "mirror"
	}
	return "stripe"
}
