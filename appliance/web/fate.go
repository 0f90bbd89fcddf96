package web

import (
	"maps"
	"slices"

	"petal/appliance/api"
)

// fate describes what would happen if one node failed.
type fate struct {
	Majority bool // the other nodes would lose the majority
	Lost     diskGroup
	Stops    diskGroup
	Runs     diskGroup
	Unserved diskGroup // already unavailable
	// Earlier holds the disks that would lose snapshots which were taken before a change of the disk's
	// scheme.
	Earlier diskGroup
	// Unsure means that the prediction may be incomplete, because some data is already unavailable. The cluster
	// reports no risks for such data, even if the node in question holds the last copy of that data.
	Unsure bool
	// CutOff and Rerouted list the hosts that have sessions on the node. Those in CutOff would lose their
	// last path to some target. Those in Rerouted have other paths.
	CutOff, Rerouted []string
}

// diskGroup counts disks with the same outcome, and names the first few.
type diskGroup struct {
	Count int
	First []diskShare
}

// diskShare is a disk and the affected percentage of it. A Percent of 0 is not displayed.
type diskShare struct {
	Name    string
	Percent int
}

// More is the number of disks that First does not name.
func (g diskGroup) More() int { return g.Count - len(g.First) }

func (g *diskGroup) add(name string, percent int) {
	const named = 12
	if g.Count++; g.Count <= named {
		g.First = append(g.First, diskShare{name, percent})
	}
}

// riskOf returns the effect of a node's failure on a disk, if it has any.
func riskOf(h api.Health, node string) (api.Risk, bool) {
	return find(h.Risks, func(r api.Risk) bool { return r.Node == node })
}

func fateOf(n api.Node, disks []api.Disk, sessions []api.NodeSession) fate {
	f := fate{Majority: n.Needed}
	for _, d := range disks {
		unserved := func(h api.Health) bool { return h.State == api.DiskUnavailable }
		f.Unsure = f.Unsure || unserved(d.Health) || slices.ContainsFunc(d.Earlier, unserved)
		if slices.ContainsFunc(d.Earlier, func(h api.Health) bool { r, _ := riskOf(h, n.Name); return r.Lost }) {
			f.Earlier.add(d.Name, 0)
		}
		risk, atRisk := riskOf(d.Health, n.Name)
		if risk.Majority {
			risk.Percent = 0 // the whole disk stops, so the percentage would misstate the loss
		}
		switch {
		case risk.Lost:
			f.Lost.add(d.Name, risk.Percent)
		case atRisk:
			f.Stops.add(d.Name, risk.Percent)
		case unserved(d.Health):
			f.Unserved.add(d.Name, 100-d.Health.Served)
		default:
			f.Runs.add(d.Name, 0)
		}
	}
	f.CutOff, f.Rerouted = hostsAt(n.Name, sessions)
	return f
}

// hostsAt lists the hosts that have sessions on a node. The first result holds the hosts that would lose their last
// path to some target if the node failed. The second result holds the others.
func hostsAt(node string, sessions []api.NodeSession) (cutOff, rerouted []string) {
	type path struct{ host, target string }
	elsewhere := map[path]bool{}
	for _, s := range sessions {
		if s.Node != node {
			elsewhere[path{s.Initiator, s.Target}] = true
		}
	}
	loses := map[string]bool{}
	for _, s := range sessions {
		if s.Node == node && s.Target != "" {
			loses[s.Initiator] = loses[s.Initiator] || !elsewhere[path{s.Initiator, s.Target}]
		}
	}
	for _, host := range slices.Sorted(maps.Keys(loses)) {
		if loses[host] {
			cutOff = append(cutOff, host)
		} else {
			rerouted = append(rerouted, host)
		}
	}
	return cutOff, rerouted
}
