package appliance

import (
	"context"
	"fmt"
	"time"

	"petal/appliance/api"
	"petal/appliance/health"
)

// DrainBrick moves the data of one of a node's disks to others, or stops doing so.
func (a *appliance) DrainBrick(ctx context.Context, node string, brick uint32, on bool) error {
	s := a.node.State()
	srv, err := nodeCalled(s, node)
	if err != nil {
		return err
	}
	if why := health.BrickDrainObstacle(s, srv, brick, time.Now()); on && why != "" {
		return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("brick %d of node %q can't be drained: %s", brick, srv.Name, why),
			Advice: "give the node one more disk first (`petal brick add`), or let another node join (`petal cluster token`)"}
	}
	if err := a.changed(ctx, a.node.DrainBrick(ctx, srv.Name, brick, on)); err != nil {
		return err
	}
	a.log.Info("drain", "node", srv.Name, "brick", brick, "on", on)
	return nil
}

// RemoveBrick removes an empty disk from a node.
func (a *appliance) RemoveBrick(ctx context.Context, node string, brick uint32) error {
	srv, err := nodeCalled(a.node.State(), node)
	if err != nil {
		return err
	}
	if err := a.changed(ctx, a.node.RemoveBrick(ctx, srv.Name, brick)); err != nil {
		return err
	}
	a.log.Info("brick removed", "node", srv.Name, "brick", brick)
	return nil
}
