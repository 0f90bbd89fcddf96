package export

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"petal/appliance/bounded"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/query"
	"petal/placement"
	"petal/target"
)

// Absence is a kind of additional entry in the result of SessionCounts, and the prefix of its keys. Such an entry counts hosts that have no
// session with a target, but may still use it. No target name begins with these prefixes, so older nodes ignore the entries.
type Absence string

// These are the kinds of absence. Each begins with Lost. Asking for the logins of a key of ShutOut or Retrying yields the names of its hosts.
const (
	Lost     Absence = "!"  // see target.Server.LostHosts
	Expected Absence = "!!" // see target.Server.ExpectedHosts
	ShutOut  Absence = "!-" // see target.Server.ShutOutHosts
	Retrying Absence = "!+" // see target.Server.RetryingHosts
)

// Key returns the key of a target's entry. Nodes exchange no key that is longer than a target's name, so the longest names may share one.
func (a Absence) Key(target string) string {
	return string(a) + target[:min(len(target), change.MaxTargetName-len(a))]
}

// addTo adds the entries for the hosts of each target to count, as far as they fit into a node's answer.
func (a Absence) addTo(count, hosts map[string]int) {
	for name, n := range hosts {
		if len(count) < query.MaxSessionTargets {
			count[a.Key(name)] += n
		}
	}
}

// namesAt returns the hosts that the entry with a key counts.
func (a Absence) namesAt(key string, hosts map[string][]string) (names []string) {
	for name, list := range hosts {
		if a.Key(name) == key {
			names = append(names, list...)
		}
	}
	return names
}

func lengths(hosts map[string][]string) map[string]int {
	count := map[string]int{}
	for name, list := range hosts {
		count[name] = len(list)
	}
	return count
}

// SessionCounts counts this node's sessions by target. Discovery sessions have the empty name.
func (e *Exporter) SessionCounts() map[string]int {
	shutOut := e.server.ShutOutHosts() // first, so that it counts no host that the others lack
	count, lost, expected := map[string]int{}, e.server.LostHosts(), e.server.ExpectedHosts()
	for _, s := range e.server.Sessions() {
		count[s.Target]++
	}
	maps.Copy(expected, e.server.ExpectedHosts()) // a host that has come or gone meanwhile is in one of the lists
	maps.Copy(lost, e.server.LostHosts())
	Expected.addTo(count, expected)
	Lost.addTo(count, lost)
	ShutOut.addTo(count, lengths(shutOut))
	Retrying.addTo(count, lengths(e.server.RetryingHosts()))
	return count
}

// loginsTo lists the initiators that are logged in to a target at this node, or those that a key of an Absence counts. Each occurs once.
func (e *Exporter) loginsTo(name string) (out []string) {
	switch {
	case strings.HasPrefix(name, string(ShutOut)):
		return ShutOut.namesAt(name, e.server.ShutOutHosts())
	case strings.HasPrefix(name, string(Retrying)):
		return Retrying.namesAt(name, e.server.RetryingHosts())
	}
	for _, s := range e.server.Sessions() {
		if s.Target == name && !slices.Contains(out, s.Initiator) {
			out = append(out, s.Initiator)
		}
	}
	slices.Sort(out)
	return out
}

// storeTimeout limits the wait for a file of the target. It is well below the 15 s for which Linux waits for a login.
const storeTimeout = 5 * time.Second

// storeIn returns a function that replaces a file of the target.
func storeIn(node *cluster.Node, file cluster.SessionFile) func([]byte) error {
	return func(content []byte) error {
		_, err := bounded.Call(context.Background(), "the node's directory", storeTimeout, func(func()) (struct{}, error) {
			return struct{}{}, node.Sessions.Store(file, content)
		})
		return err
	}
}

func hostRecord(node *cluster.Node) target.HostRecord {
	return target.HostRecord{Store: storeIn(node, cluster.AttachedHosts), Load: func() ([]byte, error) { return node.Sessions.Load(cluster.AttachedHosts) }}
}

// forgetDeletedTargets drops the lost hosts of targets that were deleted while the node was down. The caller holds mu,
// and the node has its lease, so that its state is not older than the host record.
func (e *Exporter) forgetDeletedTargets() {
	for name := range e.server.LostHosts() {
		if e.targets[name] == nil && e.node.State().Target(name) == nil {
			e.server.RemoveTarget(name)
		}
	}
}

// moving returns the configuration that lets this node's iSCSI server talk to the servers of the other nodes, so
// that the servers can move sessions between them.
func (e *Exporter) moving() target.Moving {
	stored, err := e.node.Sessions.Load(cluster.MovedSessions)
	return target.Moving{Stored: stored, Unreadable: err, Store: storeIn(e.node, cluster.MovedSessions),
		PatienceFunc: func() time.Duration { return e.node.Times().Longest().HostTimeout() },
		Ask: func(ctx context.Context, node uint32, question []byte) ([]byte, error) {
			return query.Target.AskOne(ctx, e.node.Queries(), placement.NodeID(node), question)
		}}
}

// willStop reports whether a node will soon stop serving, because an administrator has announced that or because it is set aside.
func willStop(s *meta.State, member *layout.Node) bool {
	return member.Maintenance || member.Draining || member.Leaving || s.SetAside(member.ID)
}
