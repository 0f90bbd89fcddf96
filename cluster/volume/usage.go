package volume

import "petal/placement"

// Used returns the bytes that one copy of the disk occupies, including its snapshots and clones. It
// extrapolates from this node's links, because all links hold equal shares of a disk.
func (v *Volume) Used() uint64 {
	at := v.state.Load().location
	return v.c.stored(at.routes, at.family, 0)
}

// Stored returns the bytes that one copy of a single epoch occupies. Like Used, it is an estimate and asks no
// other node.
func (c *Coordinator) Stored(f placement.Family, n placement.Epoch) uint64 {
	if r := c.volumes.routesOf(f); r != nil {
		return c.stored(r, f, n)
	}
	return 0
}

// stored implements Stored. If n is 0, it covers the whole family.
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
