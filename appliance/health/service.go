package health

import (
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// Service tells a client when it may stop a node or start the hosts. It uses only what nodes of older versions report
// too, because it serves during an upgrade. Its methods return a reason to wait, or "". They return "" for an index of -1.
type Service struct {
	Nodes  []api.Node
	Unwell []api.Unwell
}

// WhyNeeded reports why hosts would lose a disk if Nodes[i] stopped now, although they might not later. It ignores what
// waiting cannot change: a disk that has one copy by design, and running nodes that are in maintenance.
func (s Service) WhyNeeded(i int) string {
	if i < 0 || absence(s.Nodes[i]) != "" && !s.Nodes[i].SetAside { // a node that is set aside still votes
		return ""
	}
	node := s.Nodes[i]
	for j, n := range s.Nodes {
		switch why := absence(n); {
		case why == "" || j == i:
		case n.State == api.NodeUp: // it may be about to go down, which the health of the disks does not show yet
			return why
		case node.Needed && n.Vote == "voter":
			return why + ", so the quorum depends on " + node.Name
		}
	}
	for _, d := range s.Unwell {
		if !slices.ContainsFunc(d.Health.Risks, func(r api.Risk) bool { return r.Node == node.Name }) {
			continue
		}
		depends := ", so disk " + d.Disk + " depends on " + node.Name
		if len(d.Health.Conditions) == 0 { // petal 0.2 sends only sentences
			return strings.Join(d.Health.Why, "; ") + depends
		}
		for _, c := range d.Health.Conditions { // a cause precedes its effect on the disk
			if slices.Contains(shortages, Code(c.Code)) {
				return c.Message + depends
			}
		}
	}
	return ""
}

// shortages lists the conditions of a disk that mean that some of its copies or shards are out of service.
var shortages = []Code{NodeDown, NodeInMaintenance, NodeSetAside, nodeCatchingUp, BrickFailed, diskLacksCopies, diskLacksShards}

// CatchingUp reports whether a node is copying data that it lacks.
func (s Service) CatchingUp() bool {
	return slices.ContainsFunc(s.Unwell, func(d api.Unwell) bool {
		return slices.ContainsFunc(d.Health.Conditions, func(c api.Condition) bool { return Code(c.Code) == nodeCatchingUp })
	})
}

// WhyAbsent reports why Nodes[i] is not fully back in service.
func (s Service) WhyAbsent(i int) string {
	if i < 0 {
		return ""
	} else if why := absence(s.Nodes[i]); why != "" {
		return why
	}
	for _, d := range s.Unwell {
		for _, c := range d.Health.Conditions {
			if Code(c.Code) == nodeCatchingUp && c.Subject.Name == s.Nodes[i].Name {
				return c.Message
			}
		}
	}
	return ""
}

// WhyNotServing reports which nodes are not up, or else which disk hosts cannot use.
func (s Service) WhyNotServing() string {
	var absent []string
	for _, n := range s.Nodes {
		if absence(n) != "" {
			absent = append(absent, n.Name)
		}
	}
	if len(absent) > 0 {
		return phrase.Named("node", absent) + phrase.Pick(len(absent), " is", " are") + " not up"
	}
	for _, d := range s.Unwell {
		if d.Health.State != api.DiskDegraded {
			return "disk " + d.Disk + " is not available"
		}
	}
	return ""
}

// absence says that a node is out of service or about to be, or returns "". A node that has never started, or is leaving, is not missed.
func absence(n api.Node) string {
	switch {
	case n.State == api.NodeDown:
		return "node " + n.Name + " is down"
	case n.State == api.NodeUnheard || n.Silent:
		return "node " + n.Name + " does not answer"
	case n.State == api.NodeUp && n.SetAside:
		return "node " + n.Name + " is set aside"
	}
	return ""
}
