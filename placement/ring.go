package placement

import (
	"cmp"
	"slices"
)

// orderRing arranges nodes on a ring so that the members of a link are in different sites where possible. The
// nodes of one site appear in ascending order.
func orderRing(nodes []Place, copies int) []NodeID {
	places := slices.Clone(nodes)
	slices.SortFunc(places, func(a, b Place) int { return cmp.Compare(a.Server, b.Server) })
	bySite := map[string][]NodeID{}
	var sites []string // in the order of their lowest node
	for _, p := range places {
		if bySite[p.Site] == nil {
			sites = append(sites, p.Site)
		}
		bySite[p.Site] = append(bySite[p.Site], p.Server)
	}
	ring := make([]NodeID, 0, len(places))
	for _, site := range orderSites(sites, bySite, copies) {
		ring = append(ring, bySite[site][0])
		bySite[site] = bySite[site][1:]
	}
	return ring
}

// orderSites returns a ring of sites in which each site appears once for each of its nodes. It builds two
// candidate rings, improves each, and returns the one with the lower siteCost.
func orderSites(sites []string, bySite map[string][]NodeID, copies int) []string {
	large := slices.Clone(sites)
	slices.SortStableFunc(large, func(a, b string) int { return cmp.Compare(len(bySite[b]), len(bySite[a])) })
	turns, second := roundRobin(large, bySite), everySecond(large, bySite)
	improve(turns, copies)
	improve(second, copies)
	if siteCost(second, copies) < siteCost(turns, copies) {
		return second
	}
	return turns
}

// roundRobin gives each site a position in turn. It skips a site once that site has a position for each of its
// nodes.
func roundRobin(sites []string, bySite map[string][]NodeID) []string {
	var ring []string
	for round, any := 0, true; any; round++ {
		any = false
		for _, s := range sites {
			if round < len(bySite[s]) {
				ring, any = append(ring, s), true
			}
		}
	}
	return ring
}

// everySecond fills the even positions and then the odd ones, site by site. If the largest site comes first
// and has at most half of the nodes, no two neighbours share a site.
func everySecond(sites []string, bySite map[string][]NodeID) []string {
	var all []string
	for _, s := range sites {
		for range bySite[s] {
			all = append(all, s)
		}
	}
	ring := make([]string, len(all))
	at := 0
	for _, s := range all {
		ring[at] = s
		if at += 2; at >= len(ring) {
			at = 1
		}
	}
	return ring
}

// improve swaps positions until no swap lowers the cost.
func improve(ring []string, copies int) {
	for again := true; again; {
		again = false
		for i := range ring {
			for j := range i {
				if ring[i] == ring[j] {
					continue
				}
				before := costAt(ring, copies, i, j)
				ring[i], ring[j] = ring[j], ring[i]
				if costAt(ring, copies, i, j) < before {
					again = true
				} else {
					ring[i], ring[j] = ring[j], ring[i]
				}
			}
		}
	}
}

// siteCost measures the damage that the loss of one site would do, over all links.
func siteCost(ring []string, copies int) (cost int) {
	for p := range ring {
		cost += linkCost(ring, copies, p)
	}
	return cost
}

// costAt returns the part of siteCost that depends on ring positions i and j.
func costAt(ring []string, copies, i, j int) (cost int) {
	n := len(ring)
	for k := range copies {
		cost += linkCost(ring, copies, (i-k+n)%n)
		if p := (j - k + n) % n; (i-p+n)%n >= copies {
			cost += linkCost(ring, copies, p)
		}
	}
	return cost
}

// linkCost considers the link whose members begin at ring position p, and counts the pairs of members that share a
// site. A link whose members are all in one site costs more than any number of pairs.
func linkCost(ring []string, copies, p int) int {
	n, pairs := len(ring), 0
	for i := range copies {
		for j := range i {
			if ring[(p+i)%n] == ring[(p+j)%n] {
				pairs++
			}
		}
	}
	if copies > 1 && pairs == copies*(copies-1)/2 {
		return pairs + Buckets
	}
	return pairs
}
