package admin

import (
	"context"
	"fmt"
	"math"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
)

// ChangeCluster changes the settings that c names.
func (a controlService) ChangeCluster(ctx context.Context, c api.ClusterChange) (_ api.Cluster, err error) {
	if c.TimeScale != 0 || c == (api.ClusterChange{}) { // an empty request is refused as a scale of 0
		err = a.setTimeScale(ctx, c.TimeScale)
	}
	if err == nil && c.Encrypted != nil {
		err = a.commit(ctx, a.node.Submit(ctx, &metapb.RequireEncryption{Off: !*c.Encrypted}), "encryption requirement set", "on", *c.Encrypted)
	}
	if err != nil {
		return api.Cluster{}, err
	}
	return status(a).clusterStatus(a.node.State()), nil
}

// setTimeScale begins a change of the time scale. The raft leader completes it.
func (a controlService) setTimeScale(ctx context.Context, scale float64) error {
	if !(scale >= times.MinScale.Factor() && scale <= times.MaxScale.Factor()) {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("the time scale %v is out of range", scale),
			Advice: fmt.Sprintf("use a number from %v to %v; the default is 1", times.MinScale, times.MaxScale)}
	}
	return a.commit(ctx, a.node.Submit(ctx, &metapb.SetTimeScale{Permille: uint32(math.Round(1000 * scale))}), "time scale set", "scale", scale)
}

// describeTimeScale returns nil if the node has not received the cluster state yet.
func describeTimeScale(s *meta.State, own times.Source) *api.TimeScale {
	x, _ := s.TimeScales()
	if x.Current == 0 {
		return nil
	}
	return &api.TimeScale{Scale: x.Current.Factor(), Next: x.Next.Factor(), Former: x.Former.Factor(),
		HostTimeout: own.Longest().At(x.Longest()).HostTimeout().Seconds()}
}
