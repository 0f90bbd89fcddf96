package server

import (
	"context"

	"petal/appliance/api"
)

var (
	aLoad      = api.Load{Read: api.Flow{IOPS: 1, Bytes: 2, P50: 3, P95: 4, P99: 5}, Write: api.Flow{IOPS: 0.5}, Errors: 6}
	anActivity = api.Activity{Time: then, Total: aLoad, Disks: []api.NamedLoad{{Name: "data", Load: aLoad}}, Hosts: []api.NamedLoad{}, Silent: []string{"n2"},
		Nodes: []api.NodeActivity{{Name: "n1", Load: aLoad, Sessions: 2, Listen: "192.0.2.1:3261",
			Bricks: []api.BrickSpace{{Number: 1, Growth: -1, FullAt: &then}}}}}
)

func (r *recorder) Activity(context.Context) (api.Activity, error) {
	return anActivity, r.note("Activity")
}
func (r *recorder) AllSessions(context.Context) ([]api.NodeSession, error) {
	return []api.NodeSession{{Node: "n2", Session: aSession}}, r.note("AllSessions")
}
