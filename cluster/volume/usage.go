package volume

import "petal/placement"

// softPercent is the part of a pool's space beyond which it is nearly full.
const softPercent = 80

// Usage returns four things: the bytes that the disk occupies, with its snapshots and clones and
// without its further copies; the bytes that the pool has left; the pool's size in bytes; and whether
// the pool is filled beyond its soft threshold. All are estimates from this server's share: links
// hold equal parts of a disk, and servers are taken to have equal space.
func (v *Volume) Usage() (used, poolAvailable, poolTotal uint64, soft bool) {
	h := v.c.localNode.Load()
	if h == nil {
		return 0, 0, 0, false
	}
	poolUsed, avail, total := h.Space()
	at := v.state.Load().home
	links, servers, copies := at.routes.links, map[placement.Server]bool{}, 0
	for i := range links {
		copies += links[i].copies
		for _, srv := range links[i].servers {
			if srv != 0 {
				servers[srv] = true
			}
		}
	}
	room := len(servers) * len(links)
	if k, m := at.routes.gmap.Scheme.Shards(); k > 0 { // what fits once it is sealed
		room, copies = len(servers)*k, k+m
	}
	return v.c.stored(at.routes, at.family, 0), part(avail, room, copies), part(total, room, copies), poolUsed >= total/100*softPercent
}

// Stored returns the bytes that are stored at an epoch node of a family itself, without further
// copies. That is an estimate from this server's share, as in Usage. It asks no other server.
func (c *Coordinator) Stored(f placement.Family, n placement.Node) uint64 {
	if r := c.volumes.routesOf(f); r != nil {
		return c.stored(r, f, n)
	}
	return 0
}

// stored does it for the whole family if the node is 0.
func (c *Coordinator) stored(r *routes, f placement.Family, n placement.Node) uint64 {
	h, onSelf := c.localNode.Load(), 0
	if h == nil {
		return 0
	}
	for i := range r.links {
		for _, srv := range r.links[i].servers {
			if srv == c.self {
				onSelf++
			}
		}
	}
	here := h.Usage(f, n)
	if r.gmap.Scheme.Seals() {
		here += h.Usage(f.Seals(), n)
	}
	return part(uint64(here), len(r.links), max(onSelf, 1))
}

// part is x * of / parts.
func part(x uint64, of, parts int) uint64 { return uint64(float64(x) * float64(of) / float64(parts)) }
