package layout

import (
	"cmp"
	"math"
	"slices"
	"time"

	"petal/cluster/meta/change"
	"petal/placement"
)

// A placement has at most placement.MaxLinks links, which are too few to fill many drives evenly. The disks of a large
// cluster are therefore divided among several placements with the same scheme and classes, which form a pool. See
// "Pools" in docs/internals/protocol.md.

// LinksPerBrick is the usual value of Spread.PerBrick. A brick that gets one link more than its share is then 5 % fuller
// than it should be, and a lost brick is rebuilt from about as many others as it had links.
const LinksPerBrick = 20

// Spread says how finely a new disk is to be spread.
type Spread struct {
	Links    int // of a new placement (see Layout.NewLinks); 0 means one for each node
	PerBrick int // the copies or shard places that the pool should have on the smallest brick; 0 allows only one placement

	// Loads returns the size of the disks in each placement, in any unit. It is called only if PerBrick needs more than Links.
	Loads func() map[uint32]uint64
}

// linksWanted returns the number of links that give each brick of a class at least perBrick copies or places. A brick
// counts as having at least half the mean capacity, because one tiny brick would otherwise multiply the links.
func linksWanted(kind placement.Scheme, class placement.Class, nodes []*Node, perBrick int) int {
	var bricks []Brick
	for _, v := range nodes {
		bricks = append(bricks, slices.DeleteFunc(v.BricksIn(class), func(b Brick) bool { return !b.OffersSpace() })...)
	}
	if len(bricks) == 0 {
		return 0
	}
	size, sum := relativeSizes(bricks), 0
	least := size(bricks[0])
	for _, b := range bricks {
		sum, least = sum+size(b), min(least, size(b))
	}
	least = max(least, sum/len(bricks)/2)
	return (perBrick*sum + least*kind.Width() - 1) / (least * kind.Width())
}

// pool returns the uniform placements that have the scheme and the classes and no home, sorted by id.
func (s *Layout) pool(kind placement.Scheme, classes placement.Classes) []*placement.GMap {
	return slices.DeleteFunc(s.GMaps(), func(g *placement.GMap) bool { return !g.Uniform || !spreads(g, kind, classes) })
}

// chooseInPool returns the placement of a pool that has the least load for each link, among those that are usable. It returns
// nil if none is usable, or if the pool has fewer links than wanted and the cluster can take another placement.
func (s *Layout) chooseInPool(pool []*placement.GMap, wanted int, usable func(*placement.GMap) bool, loads map[uint32]uint64) *placement.GMap {
	if countLinks(pool) < wanted && s.takesPlacement() {
		return nil
	}
	load := func(g *placement.GMap) uint64 { return loads[g.ID] / uint64(g.NumLinks) }
	pool = slices.SortedStableFunc(slices.Values(pool), func(a, b *placement.GMap) int { return cmp.Compare(load(a), load(b)) })
	if at := slices.IndexFunc(pool, usable); at >= 0 {
		return pool[at]
	}
	return nil
}

// takesPlacement reports whether the cluster has room for the links of another placement of a pool.
func (s *Layout) takesPlacement() bool { return s.linksInUse()+placement.MaxLinks <= enoughLinks }

// FairLoad returns the load that a placement would have if the disks of its scheme and classes were divided evenly among the links of a
// complete pool. The loads are in any unit. It returns false if new disks of that kind get no pool.
func (s *Layout) FairLoad(g *placement.GMap, loads map[uint32]uint64, now time.Time) (uint64, bool) {
	ring := s.ableToEncrypt(NodesWith(s.Destinations(now), g.Classes.Shards), g.Classes.Shards)
	wanted := linksWanted(g.Scheme, g.Classes.Shards, ring, LinksPerBrick)
	if g.Home != 0 || len(ring) < g.Scheme.Width() || !s.Supports(change.Pools) || wanted <= int(s.NewLinks()) {
		return 0, false
	}
	links, all := 0, uint64(0)
	for _, x := range s.GMaps() {
		if spreads(x, g.Scheme, g.Classes) {
			links, all = links+x.NumLinks, all+loads[x.ID]
		}
	}
	if links < wanted && s.takesPlacement() {
		links += (wanted - links + placement.MaxLinks - 1) / placement.MaxLinks * placement.MaxLinks
	}
	return uint64(math.Ceil(float64(all) * float64(g.NumLinks) / float64(links))), true
}

func countLinks(gmaps []*placement.GMap) (links int) {
	for _, g := range gmaps {
		links += g.NumLinks
	}
	return links
}

// fewBricks is the number of bricks up to which maxLinks limits all links of the cluster together.
const fewBricks = 16

// linksInUse returns the number that maxLinks and enoughLinks limit. That is the number of all links, but a cluster
// with many bricks may have proportionally more of them, provided that no brick has too many.
func (s *Layout) linksInUse() int {
	links, bricks := countLinks(s.GMaps()), 0
	for _, v := range s.nodes {
		bricks += len(v.AllBricks())
	}
	if bricks <= fewBricks || !s.Supports(change.Pools) {
		return links
	}
	links = links * fewBricks / bricks
	for _, held := range s.linksPerBrick(s.GMaps()...) {
		links = max(links, held)
	}
	return links
}

// Crowded returns the bricks that must receive no further link, because their superblocks would soon be full. That
// can happen only in a class that has very few bricks, and many placements.
func (s *Layout) Crowded() (bricks []placement.Brick) {
	if countLinks(s.GMaps()) <= maxLinks {
		return nil
	}
	for b, held := range s.linksPerBrick(s.GMaps()...) {
		if held >= maxLinks-placement.MaxLinks {
			bricks = append(bricks, b)
		}
	}
	return bricks
}
