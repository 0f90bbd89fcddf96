package layout

import (
	"cmp"
	"math"
	"slices"

	"petal/cluster/meta/internal/conv"
	"petal/placement"
)

// EqualCapacities reports whether bricks should get equal shares of the data. It ignores capacities that are unknown.
// Those that are exact may differ by 2 %, and the others by a quarter. If bricks share a file system, each counts all
// of its free space, so the brick with more data would seem larger, and would receive even more.
func EqualCapacities(bricks []Brick) bool {
	within := func(parts uint64, onlyExact bool) bool {
		least, most := uint64(math.MaxUint64), uint64(0)
		for _, b := range bricks {
			if b.Capacity > 0 && (b.Exact || !onlyExact) {
				least, most = min(least, b.Capacity), max(most, b.Capacity)
			}
		}
		return most-most/parts <= least
	}
	return within(4, false) && within(50, true)
}

// relativeSizes returns a function that weighs each of the bricks, in GiB. All weigh 1 if their capacities are equal,
// or if one is unknown.
func relativeSizes(bricks []Brick) func(Brick) int {
	if EqualCapacities(bricks) || slices.ContainsFunc(bricks, func(b Brick) bool { return b.Capacity == 0 }) {
		return func(Brick) int { return 1 }
	}
	return func(b Brick) int { return int(b.Capacity>>30) + 1 }
}

// nextBrick returns the brick of a node that gets one more link of a placement, and counts it in held. That is the brick with
// the fewest links for its size. A tie is decided in the same way by the links of the whole pool, unless inPool is nil.
// nextBrick avoids barred bricks. The node must have a brick of the class.
func (s *Layout) nextBrick(v *Node, class placement.Class, held, inPool map[placement.Brick]int) uint32 {
	if len(v.further()) == 0 {
		held[placement.Brick{Server: v.ID}]++
		return 0
	}
	bricks := v.BricksIn(class)
	if s.CanEncrypt(v, class) {
		bricks = slices.DeleteFunc(bricks, func(b Brick) bool { return s.Barred(b) })
	}
	size := relativeSizes(bricks)
	where := func(b Brick) placement.Brick { return placement.Brick{Server: v.ID, Number: b.Number} }
	best := slices.MinFunc(bricks, func(a, b Brick) int {
		by := func(links map[placement.Brick]int) int {
			return cmp.Compare((links[where(a)]+1)*size(b), (links[where(b)]+1)*size(a))
		}
		order := cmp.Or(cmp.Compare(v.Unsuitability(a), v.Unsuitability(b)), by(held))
		if order == 0 && inPool != nil {
			order = by(inPool)
		}
		return cmp.Or(order, cmp.Compare(a.Number, b.Number))
	})
	held[where(best)]++
	return best.Number
}

// deal chooses the bricks for the copies or the shard places of a new placement, whose nodes are given for each link. If
// the placement joins a pool, the argument "pool" is not nil, and has the corresponding bricks of the pool's links.
func (s *Layout) deal(class placement.Class, nodes [][]placement.NodeID, pool [][]placement.Brick) [][]placement.Brick {
	held, inPool := map[placement.Brick]int{}, map[placement.Brick]int(nil)
	if pool != nil {
		inPool = map[placement.Brick]int{}
		for _, b := range slices.Concat(pool...) {
			inPool[b]++
		}
	}
	links := conv.Map(nodes, func(nodes []placement.NodeID) []placement.Brick {
		return conv.Map(nodes, func(id placement.NodeID) placement.Brick {
			return placement.Brick{Server: id, Number: s.nextBrick(s.nodes[id], class, held, inPool)}
		})
	})
	if pool != nil {
		s.varyPartners(links, held, pool)
	}
	return links
}

// varyPartners exchanges the bricks of each node among the links, so that two bricks have few links in common in the
// whole pool. Many bricks then share a rebuild. Each brick keeps its number of links, which varyPartners takes from left.
func (s *Layout) varyPartners(links [][]placement.Brick, left map[placement.Brick]int, pool [][]placement.Brick) {
	shared := map[[2]placement.Brick]int{}
	count := func(link []placement.Brick) {
		for _, a := range link {
			for _, b := range link {
				shared[[2]placement.Brick{a, b}]++
			}
		}
	}
	for _, link := range pool {
		count(link)
	}
	for _, link := range links {
		for i, was := range link {
			best, fewest := was, math.MaxInt
			for _, b := range s.nodes[was.Server].AllBricks() {
				at, common := placement.Brick{Server: was.Server, Number: b.Number}, 0
				for _, partner := range link[:i] {
					common += shared[[2]placement.Brick{at, partner}]
				}
				if left[at] > 0 && (common < fewest || common == fewest && left[at] > left[best]) {
					best, fewest = at, common
				}
			}
			link[i] = best
			left[best]--
		}
		count(link)
	}
}

// bricksIn returns the result of bricksOf for each link of a pool. It returns nil only if pool is nil.
func (s *Layout) bricksIn(pool []*placement.GMap, bricksOf func(placement.LinkID) []placement.Brick) [][]placement.Brick {
	if pool == nil {
		return nil
	}
	links := [][]placement.Brick{}
	for _, g := range pool {
		links = append(links, conv.Map(s.LinksIn(g.ID), bricksOf)...)
	}
	return links
}

// linksPerBrick counts the members that each brick has in the links of some placements.
func (s *Layout) linksPerBrick(gmaps ...*placement.GMap) map[placement.Brick]int {
	out := map[placement.Brick]int{}
	for _, g := range gmaps {
		for _, id := range s.LinksIn(g.ID) {
			l := s.LinkInfo(id)
			for m, node := range l.Members() {
				out[placement.Brick{Server: node, Number: l.Bricks[m]}]++
			}
		}
	}
	return out
}

// assignLinksToBricks spreads the links of the new placement g over the bricks of its nodes. Each link begins with the
// members that it has in the placement "members", which is g itself unless g is tiered. If g joins a pool, the argument
// "pool" is not nil, and lists the other placements.
func (n Edit) assignLinksToBricks(g, members *placement.GMap, pool []*placement.GMap) {
	if !n.hasFurther() && g == members {
		return
	}
	ids := n.LinksIn(g.ID)
	nodes := conv.Map(ids, func(id placement.LinkID) []placement.NodeID { return members.Members(id.Position) })
	for i, bricks := range n.deal(g.Classes.Copies, nodes, n.bricksIn(pool, n.LinkBricks)) {
		l := n.LinkInfo(ids[i])
		l.Nodes = nodes[i]
		for m, b := range bricks {
			l.Bricks[m] = b.Number
		}
		if !n.hasInitialMembers(&l) {
			n.links.Set(l.ID, &l)
		}
	}
}
