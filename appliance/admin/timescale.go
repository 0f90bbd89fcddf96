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

// ChangeCluster begins a change of the time scale. The raft leader completes it.
func (a control) ChangeCluster(ctx context.Context, c api.ClusterChange) (api.Cluster, error) {
	if !(c.TimeScale >= times.MinScale.Factor() && c.TimeScale <= times.MaxScale.Factor()) {
		return api.Cluster{}, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("the time scale %v is out of range", c.TimeScale),
			Advice: fmt.Sprintf("use a number from %v to %v; the default is 1", times.MinScale, times.MaxScale)}
	}
	cmd := &metapb.SetTimeScale{Permille: uint32(math.Round(1000 * c.TimeScale))}
	if err := a.commit(ctx, a.node.Submit(ctx, cmd), "time scale set", "scale", c.TimeScale); err != nil {
		return api.Cluster{}, err
	}
	return status(a).clusterStatus(a.node.State()), nil
}

// describeTimeScale returns nil if the node has not received the cluster state yet.
func describeTimeScale(s *meta.State, own times.Source) *api.TimeScale {
	x, _ := meta.TimeScales(s)
	if x.Current == 0 {
		return nil
	}
	return &api.TimeScale{Scale: x.Current.Factor(), Next: x.Next.Factor(), Former: x.Former.Factor(),
		HostTimeout: own.Longest().At(x.Longest()).HostTimeout().Seconds()}
}
