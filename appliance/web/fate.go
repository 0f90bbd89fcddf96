package web

import (
	"maps"
	"slices"

	"petal/appliance/api"
)

// fate says what the death of one node would do.
type fate struct {
	Majority bool // the others would have none, and serve nothing
	Lost     diskGroup
	Stops    diskGroup
	Runs     diskGroup
	Unserved diskGroup // already
	// Earlier is the disks that would lose snapshots which they have from another scheme.
	Earlier diskGroup
	// Unsure says that data is not served already. Its risks are not told, though the node may
	// have the last copy of it.
	Unsure bool
	// Hosts that are logged in at the node: those that have a target at no other one, and the rest.
	CutOff, Rerouted []string
}

// diskGroup is disks that fare alike. It names the first few.
type diskGroup struct {
	Count int
	First []diskShare
}

// diskShare is a disk, and how much of it is concerned, in percent; 0 if that is not to be shown.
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

// riskOf returns what the death of a node would do to a disk, if anything.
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
			risk.Percent = 0 // all of it stops, which is not the share that is lost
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

// hostsAt returns the hosts of a node that would lose a target with it, and those that would not.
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
