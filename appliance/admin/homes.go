package admin

import (
	"fmt"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/placement"
)

// resolveHome returns the node that the field Home of a request selects, or 0 for no home. If the request changes a
// disk, d is that disk.
func resolveHome(s *meta.State, d *meta.Disk, name string) (placement.NodeID, error) {
	switch v := s.NodeByName(name); {
	case name == "" || name == api.NoHome:
		return 0, nil
	case name == api.AutoHome:
		if home := meta.AutoHome(s, d, time.Now()); home != 0 {
			return home, nil
		}
		return 0, &api.Error{Kind: api.Invalid, Message: "no node can be the home of the disk, because none accepts data", Advice: "see `petal node list`"}
	case v != nil:
		return v.ID, nil
	}
	return 0, &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("node %q cannot be the home of the disk, because it is not a member of the cluster", name),
		Advice: "give a name from `petal node list`, or auto, or none"}
}

// describeHome returns the values of api.Disk.Home and api.Disk.ActingHome.
func describeHome(s *meta.State, d *meta.Disk) (home, acting string) {
	g := gmapOf(s, d)
	if g.Home == 0 {
		return "", ""
	}
	return s.NameOf(g.Home), s.NameOf(meta.ActingHome(s, g))
}
