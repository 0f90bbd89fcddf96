package meta

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"petal/placement"
)

// NewLinks returns the number of links to request for a new disk. With many links, data can move between
// nodes in small parts. While any node runs petal 0.1, NewLinks returns 0, which requests one link for each
// node.
func (s *State) NewLinks() uint32 {
	if !s.Supports(DataMoves) {
		return 0
	}
	return uint32(placement.LinksFor(len(s.DataNodes())))
}

// placementFor returns the placement for a new disk. The placement spans all nodes that accept data of its
// classes. To keep the number of links low, placementFor reuses the newest suitable placement, and creates one
// only if there is none.
//
// The default scheme is mirror if the cluster has more than one data node, whether or not they are up. A disk
// must not silently get a single copy because a node was down when the disk was created.
func (n *State) placementFor(scheme string, classes placement.Classes, links int) (*placement.GMap, error) {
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
	for _, g := range slices.Backward(n.GMaps()) {
		if spreads(g, kind, classes) && n.fits(g, nodes, links) && n.shardsFit(g, ring) && !n.usesUnfitBricks(g) {
			return g, nil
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
		return nil, refuse(ErrInvalid, "scheme "+kind.String(), err.Error(), "")
	}
	g.Classes = classes
	n.addGMap(g, members)
	return g, nil
}

// spreads reports whether a placement has the scheme and the classes, and no home.
func spreads(g *placement.GMap, kind placement.Scheme, classes placement.Classes) bool {
	return g.Scheme == kind && g.Classes == classes && g.Home == 0
}

// shardsFit reports whether the shards of a tiered placement are all on the given nodes. It returns true for other
// placements, whose shards are on the same nodes as their copies.
func (s *State) shardsFit(g *placement.GMap, nodes []*Node) bool {
	elsewhere := func(p ShardPlace) bool { return !slices.Contains(nodes, s.nodes[p.At.Server]) }
	return !g.Classes.Tiered() ||
		!slices.ContainsFunc(s.LinksIn(g.ID), func(id placement.LinkID) bool { return slices.ContainsFunc(s.shards.get(id).Places, elsewhere) })
}

// parseScheme returns the scheme with the given name, or the default scheme if the name is empty. It fails unless
// a disk can have that scheme together with the classes.
func (s *State) parseScheme(name string, classes placement.Classes) (placement.Scheme, error) {
	kind, err := placement.ParseScheme(cmp.Or(name, s.DefaultScheme()))
	if err != nil {
		return 0, refuse(ErrInvalid, fmt.Sprintf("scheme %q", name), "",
			"use stripe, mirror or mirror3, or parity:K+M, where K is 2, 4 or 8 and M is 1 or 2")
	}
	return kind, s.CheckClasses(kind, classes)
}

func placesOf(nodes []*Node) []placement.Place {
	return mapAll(nodes, func(v *Node) placement.Place { return placement.Place{Server: v.ID, Site: v.Site} })
}

// addGMap adds a new placement, which must have the next number. See assignLinksToBricks for the argument "members".
func (n *State) addGMap(g, members *placement.GMap) {
	n.gmaps[g.ID] = g
	n.nextGMap++
	n.assignLinksToBricks(g, members)
	n.placeShards(g)
	n.beginScrubs(g)
}

// fits reports whether a new disk on these nodes can use the placement g. A uniform placement (one with many
// small links) also fits if it covers only some of the nodes, because rebalancing spreads it to the others.
func (n *State) fits(g *placement.GMap, nodes []*Node, links int) bool {
	holders := n.Holders(g.ID)
	for _, id := range holders {
		if !slices.ContainsFunc(nodes, func(v *Node) bool { return v.ID == id }) {
			return false
		}
	}
	return g.Uniform == (links > 0) && g.NumLinks >= links && n.onAllBricks(g, nodes) && (len(holders) == len(nodes) || g.Uniform && !n.noRebalance)
}

// maxLinks limits the total number of links in all placements. A brick may hold a copy of every link, and its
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
func (n *State) existingPlacement(kind placement.Scheme, classes placement.Classes, links int) (*placement.GMap, error) {
	all := links
	for _, g := range n.gmaps {
		all += g.NumLinks
	}
	if links == 0 || all <= enoughLinks {
		return nil, nil
	}
	lost := func(id placement.LinkID) bool {
		l := n.LinkInfo(id)
		return !slices.ContainsFunc(n.DataNodes(), func(v *Node) bool { return v.Down.IsZero() && l.whole()&l.On(v.ID) != 0 })
	}
	for _, g := range slices.Backward(n.GMaps()) {
		if spreads(g, kind, classes) && g.Uniform && !slices.ContainsFunc(n.LinksIn(g.ID), lost) && !n.usesUnfitBricks(g) {
			return g, nil
		}
	}
	if all > maxLinks && !slices.ContainsFunc(n.GMaps(), func(g *placement.GMap) bool { return spreads(g, kind, classes) }) {
		return nil, refuse(ErrInUse, "scheme "+kind.String(),
			fmt.Sprintf("the cluster has no room for another scheme or class (%d links are in use)", all-links),
			"choose a scheme and a class that other disks already have; `petal disk list` shows them")
	}
	if all > maxLinks {
		return nil, refuse(ErrInUse, "scheme "+kind.String(),
			fmt.Sprintf("a new disk would depend on nodes that are down, and the cluster cannot add links that avoid them (%d are in use)", all-links),
			"start the nodes that are down, then create the disk")
	}
	return nil, nil
}

// newFamily allocates a family number. In a uniform placement, each link holds runs of consecutive chunks,
// and the family number determines where those runs begin. newFamily skips numbers until the family's first
// chunk is at the start of a run. An aligned SCSI command then goes to a single head.
func (n *State) newFamily(g *placement.GMap) placement.Family {
	for g.Uniform && g.NumLinks > 1 {
		first := placement.BucketOf(n.nextFamily, 0)
		if g.Position(first) != g.Position((first+placement.Buckets-1)%placement.Buckets) {
			break
		}
		n.nextFamily++
	}
	n.nextFamily++
	return n.nextFamily - 1
}

// tooFewNodes returns the error for a scheme that has more copies or shards than there are nodes for them. The
// scheme needs the given number of nodes in the class, but only the present ones accept its data. The flag is
// the one that chooses the class.
func (n *State) tooFewNodes(kind placement.Scheme, class placement.Class, flag string, need int, present []*Node) error {
	why := fmt.Sprintf("it needs %d nodes that hold data%s, but the cluster has %d", need, n.InClass(class), len(present))
	fewer := "choose fewer copies: --scheme stripe (one)"
	if kind.Copies() > 2 && len(present) >= 2 {
		fewer += " or mirror (two)"
	}
	if kind.Seals() && len(present) >= placement.Parity(2, 1).Width() {
		fewer = "let petal choose a parity scheme that fits: --scheme parity"
	} else if kind.Seals() && len(present) >= 2 {
		fewer = "choose --scheme mirror"
	}
	if n.InClass(class) != "" {
		fewer = fmt.Sprintf("add drives to other nodes (`petal brick add --class %s`), choose another class with %s, or %s", class, flag, fewer)
	}
	var gone []string
	for _, v := range NodesWith(n.DataNodes(), class) {
		if !slices.Contains(present, v) {
			gone = append(gone, n.NameOf(v.ID))
		}
	}
	if len(gone) == 0 {
		return refuse(ErrInvalid, "scheme "+kind.String(), why, "let more nodes join, or "+fewer)
	}
	return refuse(ErrInvalid, "scheme "+kind.String(), why+", not counting nodes that have been down for a long time ("+someOf(gone)+")",
		"start "+someOf(gone)+", let more nodes join, or "+fewer)
}

// goneAfter is how long a node must be down before its data is rebuilt elsewhere, at the default time scale.
// A voter that is down also remains a voter for this long.
const goneAfter = 5 * time.Minute

func (n *State) goneAfter() time.Duration { return n.scaled(goneAfter) }

// scaled applies the cluster's time scale to an interval.
func (n *State) scaled(d time.Duration) time.Duration {
	return d * time.Duration(cmp.Or(n.times, 1000)) / 1000
}

// downForLong reports whether a node has been down for at least goneAfter. If the cluster supports
// ClockChecks, it also returns true if Node.Down is at least goneAfter in the future, because a wrong clock
// must have set that time.
func (n *State) downForLong(v *Node, now int64) bool {
	if v.Down.UnixMilli() > now && n.Supports(ClockChecks) {
		return n.failedForLong(v.Down, now)
	}
	return !v.Down.IsZero() && now-v.Down.UnixMilli() >= n.goneAfter().Milliseconds()
}

// destinations returns the nodes that should hold data. New disks are placed on them, and data moves to them from
// other nodes.
func (n *State) destinations(now int64) []*Node {
	return slices.DeleteFunc(n.DataNodes(), func(v *Node) bool { return v.Draining || n.downForLong(v, now) })
}

// dropGMap deletes a placement and its links, unless a family still uses it.
func (n *State) dropGMap(id uint32) {
	for _, f := range n.families.all() {
		if f.GMap == id {
			return
		}
	}
	for _, l := range n.LinksIn(id) {
		n.links.remove(l)
		n.shards.remove(l)
		n.scrubs.remove(l)
		n.lostBlocks.remove(l)
		n.kept.remove(l)
	}
	delete(n.gmaps, id)
}

// DefaultScheme returns the name of the scheme of a new disk for which none is requested.
func (s *State) DefaultScheme() string {
	if len(s.DataNodes()) >= 2 {
		return "mirror"
	}
	return "stripe"
}
