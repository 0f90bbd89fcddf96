package appliance

import (
	"context"
	"slices"

	"petal/appliance/api"
	"petal/appliance/health"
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
	return api.Maintenance{Node: srv.Name, On: on, Stops: health.StopsWithout(s, srv), Needed: slices.Contains(health.NeededVoters(s), srv.Name)}, nil
}
