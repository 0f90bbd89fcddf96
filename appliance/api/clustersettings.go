package api

import "context"

// TimeScale is the factor by which a cluster's leases and timeouts exceed their defaults.
type TimeScale struct {
	Scale       float64 `json:"scale" doc:"the scale in use"`
	Next        float64 `json:"next,omitempty" doc:"the scale that the nodes are preparing for"`
	Former      float64 `json:"former,omitempty" doc:"the previous scale; present until the leases and commands that use it have expired"`
	HostTimeout float64 `json:"host_timeout_seconds" doc:"how long a host must wait after losing a path before it retries on another"`
}

// Changing reports whether a change of the scale is in progress.
func (t TimeScale) Changing() bool { return t.Next != 0 || t.Former != 0 }

// ClusterChange is a request to change the settings of the cluster. It must set at least one field.
type ClusterChange struct {
	TimeScale float64 `json:"time_scale,omitempty" doc:"from 0.1 to 100; it is rounded to thousandths"`
	Encrypted *bool   `json:"encrypted,omitempty" doc:"whether the cluster requires encrypted bricks"`
}

// ChangeCluster changes the cluster's settings. A change of the time scale continues in the background, and Status
// shows its progress.
func (c *Client) ChangeCluster(ctx context.Context, change ClusterChange) (Cluster, error) {
	return get[Cluster](ctx, c, "PATCH", "/v1/cluster", change)
}
