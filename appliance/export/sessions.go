package export

import (
	"slices"

	"petal/cluster/query"
)

// LostHostsPrefix begins the entries of SessionCounts that count the hosts which a target has lost
// without a logout. No target's name begins with it, so older nodes ignore these entries.
const LostHostsPrefix = "!"

// SessionCounts counts the sessions of each target at this node. Discovery sessions are counted
// under the empty name.
func (e *Exporter) SessionCounts() map[string]int {
	count := map[string]int{}
	for _, s := range e.server.Sessions() {
		count[s.Target]++
	}
	for name, hosts := range e.server.LostHosts() {
		if len(count) < query.MaxSessionTargets {
			count[LostHostsPrefix+name] = hosts
		}
	}
	return count
}

// loginsTo lists the initiators that are logged in to a target at this node. Each occurs once.
func (e *Exporter) loginsTo(name string) (out []string) {
	for _, s := range e.server.Sessions() {
		if s.Target == name && !slices.Contains(out, s.Initiator) {
			out = append(out, s.Initiator)
		}
	}
	slices.Sort(out)
	return out
}
