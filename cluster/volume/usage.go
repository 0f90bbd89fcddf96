package volume

import "petal/placement"

// Used returns the bytes that the disk occupies, with its snapshots and clones and without its
// further copies. That is an estimate from this server's share: links hold equal parts of a disk.
func (v *Volume) Used() uint64 {
	at := v.state.Load().home
	return v.c.stored(at.routes, at.family, 0)
}

// Stored returns the bytes that are stored at an epoch node of a family itself, without further
// copies. That is an estimate from this server's share, as in Used. It asks no other server.
func (c *Coordinator) Stored(f placement.Family, n placement.Epoch) uint64 {
	if r := c.volumes.routesOf(f); r != nil {
		return c.stored(r, f, n)
	}
	return 0
}

// stored does it for the whole family if the node is 0.
func (c *Coordinator) stored(r *routes, f placement.Family, n placement.Epoch) uint64 {
	h := c.localNode.Load()
	if h == nil {
		return 0
	}
	here := h.Usage(f, n)
	if r.gmap.Scheme.Seals() {
		here += h.Usage(f.Seals(), n)
	}
	return uint64(float64(here) * float64(len(r.links)) / float64(max(r.slots[c.self], 1)))
}
