package telemetry

import (
	"context"
	"math"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/query"
	"petal/placement"
)

func (m *Monitor) ownBricks(query.None) []api.BrickSpace {
	return m.growth.describe(m.Node.Status().Bricks, time.Now())
}

// Provision compares the sizes of all disks with the space of the bricks of the nodes that answer before ctx ends. It
// does so for the whole cluster, and for each class by name. A disk with a sealed class counts in that class.
func (m *Monitor) Provision(ctx context.Context) (all api.Provision, byClass map[string]*api.Provision) {
	state, now := m.Node.State(), time.Now()
	nodes := state.DataNodes()
	bricks, silent := gather(ctx, m.Node, &query.Bricks, nodes, query.None{}, m.ownBricks)
	scheme := func(d *disks.Disk) placement.Scheme { return state.PlacementOf(d.Family).Scheme }
	all, byClass = provisionOf(state.Disks(), scheme, nodes, bricks, now), map[string]*api.Provision{}
	all.Silent = silent
	for _, class := range state.Classes() {
		own := map[string][]api.BrickSpace{}
		for _, v := range nodes {
			own[v.Name] = slices.DeleteFunc(slices.Clone(bricks[v.Name]), func(b api.BrickSpace) bool { return v.Brick(b.Number).Class != class })
		}
		disks := slices.DeleteFunc(state.Disks(), func(d *disks.Disk) bool { return state.PlacementOf(d.Family).Classes.Shards != class })
		p := provisionOf(disks, scheme, nodes, own, now)
		p.Silent, byClass[class.String()] = silent, &p
	}
	return all, byClass
}

// provisionOf compares some disks with some bricks, which are listed by the name of their node.
func provisionOf(disks []*disks.Disk, scheme func(*disks.Disk) placement.Scheme, nodes []*layout.Node, bricks map[string][]api.BrickSpace,
	now time.Time) api.Provision {
	p := api.Provision{Promised: promised(disks)}
	for _, d := range disks {
		if !isPromise(d) {
			continue
		}
		factor := float64(scheme(d).Copies())
		if k, m := scheme(d).Shards(); k > 0 {
			factor = float64(k+m) / float64(k)
		}
		p.Needed = addCapped(p.Needed, uint64(min(float64(d.Size)*factor, math.MaxInt64)))
	}
	for _, v := range nodes {
		for _, b := range bricks[v.Name] {
			p.Used, p.Available, p.Total = p.Used+b.Used, p.Available+b.Available, p.Total+b.Total
			p.Growth, p.Watched = p.Growth+b.Growth, max(p.Watched, b.Watched)
			if v.Draining || v.Brick(b.Number).Draining { // it gets no new data, whatever its past growth
				continue
			}
			if at := fullAt(b, now); at != nil && (p.FullAt == nil || at.Before(*p.FullAt)) {
				p.FullAt, p.FullNode, p.FullBrick = at, v.Name, b.Path
			}
		}
	}
	return p
}

// isPromise reports whether a disk is one that a host may fill, now or after a takeover.
func isPromise(d *disks.Disk) bool {
	return d.Trash == nil && !disks.IsPart(d.Name) && (d.Copy == nil || !d.Copy.Replaces)
}

func promised(disks []*disks.Disk) (bytes uint64) {
	for _, d := range disks {
		if isPromise(d) {
			bytes = addCapped(bytes, d.Size)
		}
	}
	return bytes
}

// addCapped returns the sum, or the largest value if the sum overflows. Thin disks can be that large.
func addCapped(a, b uint64) uint64 { return a + min(b, math.MaxUint64-a) }
