package placement

import "math"

// divide sets each room's share of the copies of a gmap's links, in proportion to its weight. A node gets at
// most one copy of each link, and a full room gets at most as many copies as it already holds. The copies
// that exceed these limits are divided among the other rooms.
func (p *planner) divide(shares []float64, held []int, links, copies int) {
	left, weight := float64(links*copies), 0.0
	for _, w := range p.weights {
		weight += w
	}
	settled, again := make([]bool, len(shares)), true
	settle := func(r int, share float64) {
		shares[r], settled[r], again = share, true, true
		left, weight = max(0, left-share), weight-p.weights[r]
	}
	for again {
		again = false
		each := left / weight
		for _, s := range p.nodes {
			taken, open := 0.0, 0.0
			for r := s.from; r < s.to; r++ {
				if !settled[r] && p.rooms[r].Full && p.weights[r]*each > float64(held[r]) {
					settle(r, float64(held[r]))
				}
				if settled[r] {
					taken += shares[r]
				} else {
					shares[r] = p.weights[r] * each
					open += p.weights[r]
				}
			}
			if taken+open*each <= float64(links) {
				continue
			}
			for r := s.from; r < s.to; r++ {
				if !settled[r] {
					settle(r, max(0, float64(links)-taken)*p.weights[r]/open)
				}
			}
		}
	}
}

// bounds returns the range of link counts that is acceptable for a share.
type bounds func(share float64) (least, most int)

// near allows a difference of one link or 5 %, whichever is more.
func near(share float64) (least, most int) {
	slack := max(1, share/20)
	return int(math.Ceil(max(0, share-slack))), int(math.Floor(share + slack))
}

// exact allows only the share rounded down or up to a whole number. It tolerates a floating-point error in the
// share.
func exact(share float64) (least, most int) {
	return int(math.Floor(share + 1e-9)), int(math.Ceil(max(0, share-1e-9)))
}
