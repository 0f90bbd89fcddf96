package meta

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"petal/placement"
)

// NewLinks is the number of links that a new disk asks for: many, of which each can move
// by itself. Releases before 3 know only one for each server.
func (s *State) NewLinks() uint32 {
	if !s.Supports(DataMoves) {
		return 0
	}
	return uint32(placement.LinksFor(len(s.DataNodes())))
}

// placementFor returns the placement that a new disk gets: over all servers
// that hold data now. The newest one that fits is used again, so that links stay
// few. Without a scheme a disk is mirrored if there is more than one server, whether
// or not they are up: that a disk has but one copy for ever, because somebody was
// down when it was made, has to be said.
func (n *State) placementFor(scheme string, links int) (*placement.GMap, error) {
	nodes := n.homes(n.now)
	if scheme == "" {
		scheme = DefaultScheme(n)
	}
	kind, err := placement.ParseScheme(scheme)
	if err != nil {
		return nil, refuse(ErrInvalid, fmt.Sprintf("scheme %q", scheme), "", "use stripe, mirror or mirror3, or parity:K+M with K 2, 4 or 8 and M 1 or 2")
	}
	if kind.Seals() && len(nodes) < kind.Width() { // though a placement of it may be there
		return nil, n.tooFewNodes(kind, nodes)
	}
	for _, g := range slices.Backward(n.GMaps()) {
		if g.Scheme == kind && n.fits(g, nodes, links) {
			return g, nil
		}
	}
	if g, err := n.existingPlacement(kind, links); g != nil || err != nil {
		return g, err
	}
	var places []placement.Place
	for _, v := range nodes {
		places = append(places, placement.Place{Server: v.ID, Site: v.Site})
	}
	var g *placement.GMap
	if links == 0 {
		g, err = placement.New(n.nextGMap, kind, places)
	} else {
		g, err = placement.NewUniform(n.nextGMap, kind, places, links)
	}
	switch {
	case errors.Is(err, placement.ErrTooFewServers):
		return nil, n.tooFewNodes(kind, nodes)
	case err != nil:
		return nil, refuse(ErrInvalid, "scheme "+scheme, err.Error(), "")
	}
	n.gmaps[g.ID] = g
	n.nextGMap++
	n.assignLinksToBricks(g.ID)
	n.placeShards(g)
	n.beginScrubs(g)
	return g, nil
}

// fits reports whether a new disk that is to lie on these servers can have a placement.
// One with enough links may also lie on fewer of them: it moves to the others.
func (n *State) fits(g *placement.GMap, nodes []*Node, links int) bool {
	holders := n.Holders(g.ID)
	for _, id := range holders {
		if !slices.ContainsFunc(nodes, func(v *Node) bool { return v.ID == id }) {
			return false
		}
	}
	return g.Uniform == (links > 0) && g.NumLinks >= links && n.onAllBricks(g.ID, nodes) && (len(holders) == len(nodes) || g.Uniform && !n.noRebalance)
}

// maxLinks bounds the links of all placements: a brick may come to hold a copy of each, and
// its superblock has room for so many. From enoughLinks on there are new ones only where none
// of a scheme can be used.
const (
	maxLinks    = 2048
	enoughLinks = maxLinks - 3*placement.MaxLinks
)

// existingPlacement returns the placement that a new disk gets although it does not
// fit, because there are enough links: the newest one whose data is complete on servers
// that are up. Otherwise each time that a server is off while disks are made there
// would be one more placement. It returns nil if there is to be a new one.
func (n *State) existingPlacement(kind placement.Scheme, links int) (*placement.GMap, error) {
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
		if g.Scheme == kind && g.Uniform && !slices.ContainsFunc(n.LinksIn(g.ID), lost) {
			return g, nil
		}
	}
	if all > maxLinks && !slices.ContainsFunc(n.GMaps(), func(g *placement.GMap) bool { return g.Scheme == kind }) {
		return nil, refuse(ErrInUse, "scheme "+kind.String(), fmt.Sprintf("the cluster's disks have %d links, and there is no room for those of one more scheme", all-links),
			"choose a scheme that other disks have (`petal disk list`)")
	}
	if all > maxLinks {
		return nil, refuse(ErrInUse, "scheme "+kind.String(), fmt.Sprintf("the cluster's disks have %d links, and nodes that are down have the only copies of some", all-links),
			"start these nodes, then make the disk")
	}
	return nil, nil
}

// newFamily returns the next number of a family. In a uniform placement it is one whose
// first chunk begins a run of chunks with the same link, so that aligned commands have
// one head.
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

// tooFewNodes refuses a scheme that has more copies or shards than there are servers for them.
func (n *State) tooFewNodes(kind placement.Scheme, present []*Node) error {
	why := fmt.Sprintf("it needs %d nodes that hold data, there are %d", kind.Width(), len(present))
	fewer := "choose fewer copies: --scheme stripe (one)"
	if kind.Copies() > 2 && len(present) >= 2 {
		fewer += " or mirror (two)"
	}
	if kind.Seals() && len(present) >= placement.Parity(2, 1).Width() {
		fewer = "take the parity that these nodes allow: --scheme parity"
	} else if kind.Seals() && len(present) >= 2 {
		fewer = "choose --scheme mirror"
	}
	var gone []string
	for _, v := range n.DataNodes() {
		if !slices.Contains(present, v) {
			gone = append(gone, n.NameOf(v.ID))
		}
	}
	if len(gone) == 0 {
		return refuse(ErrInvalid, "scheme "+kind.String(), why, "let more nodes join, or "+fewer)
	}
	return refuse(ErrInvalid, "scheme "+kind.String(), why+" beside those that have long been down ("+someOf(gone)+")",
		"start "+someOf(gone)+" or let others join; or "+fewer)
}

// goneAfter is how long a server has to be down, with the default times, until data
// lies elsewhere: as long as it keeps its vote.
const goneAfter = 5 * time.Minute

// goneAfter is the constant, by the cluster's own times.
func (n *State) goneAfter() time.Duration { return n.scaled(goneAfter) }

// scaled is an interval by the cluster's own times.
func (n *State) scaled(d time.Duration) time.Duration {
	return d * time.Duration(cmp.Or(n.times, 1000)) / 1000
}

// downForLong reports whether a server has been down for so long that its data should lie
// elsewhere. From release 4 on, a time that is as far in the future counts too: it comes from
// a clock that was wrong.
func (n *State) downForLong(v *Node, now int64) bool {
	if v.Down.UnixMilli() > now && n.Supports(ClockChecks) {
		return n.failedForLong(v.Down, now)
	}
	return !v.Down.IsZero() && now-v.Down.UnixMilli() >= n.goneAfter().Milliseconds()
}

// homes returns the servers that data is to lie on: new disks are made there, and the
// data of the others moves there.
func (n *State) homes(now int64) []*Node {
	return slices.DeleteFunc(n.DataNodes(), func(v *Node) bool { return v.Draining || n.downForLong(v, now) })
}

// dropGMap forgets a placement that no family has any more, and its links.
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
	}
	delete(n.gmaps, id)
}

// DefaultScheme returns the name of the scheme of a new disk for which none is requested.
func DefaultScheme(s *State) string {
	if len(s.DataNodes()) >= 2 {
		return "mirror"
	}
	return "stripe"
}
