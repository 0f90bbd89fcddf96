package volume

import "petal/placement"

// Stored returns the bytes that one copy of an epoch occupies. If n is 0, it covers the whole family. It asks no
// other node, but extrapolates from this node's links, because all links hold equal shares of a disk.
func (c *Coordinator) Stored(f placement.Family, n placement.Epoch) uint64 {
	return c.stored(c.volumes.routesOf(f), f, n)
}

// stored implements Stored for a family with the given routes, which are nil if the family is gone.
func (c *Coordinator) stored(r *routes, f placement.Family, n placement.Epoch) uint64 {
	h := c.localNode.Load()
	if r == nil || h == nil {
		return 0
	}
	here := h.Usage(f, n)
	if r.gmap.Scheme.Seals() {
		here += h.Usage(f.Seals(), n)
	}
	return uint64(float64(here) * float64(len(r.links)) / float64(max(r.slots[c.self], 1)))
}
