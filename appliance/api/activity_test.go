package api

import "context"

var (
	aLoad      = Load{Read: Flow{1, 2, 3, 4, 5}, Write: Flow{IOPS: 0.5}, Errors: 6}
	anActivity = Activity{Time: then, Total: aLoad, Disks: []NamedLoad{{"data", aLoad}}, Hosts: []NamedLoad{}, Silent: []string{"n2"},
		Nodes: []NodeActivity{{Name: "n1", Load: aLoad, Sessions: 2, Listen: "192.0.2.1:3261", Bricks: []BrickSpace{{Number: 1, Growth: -1, FullAt: &then}}}}}
)

func (r *recorder) Activity(context.Context) (Activity, error) { return anActivity, r.note("Activity") }
func (r *recorder) AllSessions(context.Context) ([]NodeSession, error) {
	return []NodeSession{{"n2", aSession}}, r.note("AllSessions")
}
