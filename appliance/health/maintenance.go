package health

import (
	"slices"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/phrase"
)

// A node in maintenance may be switched off at any moment. Every statement about what the loss of one more node would
// do therefore counts such nodes as off.

// OfMaintenance describes what happens while a node is off, together with all nodes that are in maintenance.
func OfMaintenance(s *meta.State, node *layout.Node) api.Maintenance {
	m := api.Maintenance{Node: node.Name, On: node.Maintenance, Stops: []string{},
		Needed: stopsWithout(viewVotes(s), node.Name) || stopsWithout(viewVotesOf(s, s.Conf().Outgoing), node.Name)}
	for _, v := range s.Nodes() {
		if v.Maintenance && v.ID != node.ID {
			m.Others = append(m.Others, v.Name)
		}
	}
	seen := map[uint32]bool{}
	for _, d := range s.Disks() {
		gmap := s.Family(d.Family).GMap
		stops, known := seen[gmap]
		if !known {
			stops = slices.ContainsFunc(viewLinks(s, gmap), func(l linkView) bool { return l.stopsWithout(node.Name) })
			seen[gmap] = stops
		}
		if stops {
			m.Stops = append(m.Stops, d.Name)
		}
	}
	return m
}

// stillRunning returns the condition of a node that is in maintenance and up.
func stillRunning(s *meta.State, node *layout.Node) api.Condition {
	m := OfMaintenance(s, node)
	message, off := "node "+node.Name+" is in maintenance, and is running", "; while "+m.WhoIsOff()+", "
	if m.Needed {
		message += off + "the cluster has no quorum and serves nothing"
	} else if len(m.Stops) > 0 {
		message += off + "hosts cannot use " + phrase.Named("disk", m.Stops)
	}
	return NodeInMaintenance.of(subjectOf(s, change.AboutNode(node.ID)), message,
		fix("when the work is done, end the maintenance", "petal node maintenance "+node.Name+" off"))
}
