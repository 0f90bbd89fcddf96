package appliance

import (
	"context"
	"slices"

	"petal/appliance/api"
	"petal/cluster/meta"
)

// MaintainNode says that a node will be off for a while, or that this time is over.
func (a *appliance) MaintainNode(ctx context.Context, name string, on bool) (api.Maintenance, error) {
	srv, err := nodeCalled(a.node.State(), name)
	if err != nil {
		return api.Maintenance{}, err
	}
	if err := a.changed(ctx, a.node.MaintainNode(ctx, srv.Name, on)); err != nil {
		return api.Maintenance{}, err
	}
	a.log.Info("maintenance", "node", srv.Name, "on", on)
	s := a.node.State()
	return api.Maintenance{Node: srv.Name, On: on, Stops: stopsWithout(s, srv), Needed: slices.Contains(pivotal(viewVotes(s)), srv.Name)}, nil
}

// stopsWithout lists the disks that are served at present and would be interrupted, wholly or
// partly, while a node is off.
func stopsWithout(s *meta.State, srv *meta.Node) []string {
	stops, seen := []string{}, map[uint32]bool{}
	for _, d := range s.Disks() {
		gmap := s.Family(d.Family).GMap
		stop, known := seen[gmap]
		if !known {
			stop = slices.ContainsFunc(risks(viewLinks(s, gmap)), func(r api.Risk) bool { return r.Node == srv.Name })
			seen[gmap] = stop
		}
		if stop {
			stops = append(stops, d.Name)
		}
	}
	return stops
}
