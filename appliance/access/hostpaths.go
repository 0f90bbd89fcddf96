package access

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/appliance/export"
	"petal/cluster/meta"
	"petal/cluster/meta/exports"
	"petal/cluster/phrase"
	"petal/cluster/query"
	"petal/target/lun"
)

func (a hosts) ListHosts(ctx context.Context) ([]api.Host, error) {
	state, out := a.node.State(), []api.Host{}
	sessions, err := a.sessionsByInitiator(ctx)
	for _, g := range state.InitiatorGroups() {
		if g.System != "" {
			out = append(out, describeHost(state, g, sessions))
		}
	}
	return out, err
}

func (a hosts) Host(ctx context.Context, name string) (api.Host, error) {
	state := a.node.State()
	g, err := FindHost(state, name)
	if err != nil {
		return api.Host{}, err
	}
	sessions, err := a.sessionsByInitiator(ctx)
	return describeHost(state, g, sessions), err
}

func (a hosts) sessionsByInitiator(ctx context.Context) (map[string][]api.NodeSession, error) {
	all, err := a.monitor.AllSessions(ctx)
	out := map[string][]api.NodeSession{}
	for _, s := range all {
		out[s.Initiator] = append(out[s.Initiator], s)
	}
	return out, err
}

// WWID returns the identifier by which hosts know a disk.
func WWID(disk meta.ID) string { return fmt.Sprintf("%x", lun.NAA(disk)) }

func describeHost(s *meta.State, g *exports.InitiatorGroup, sessions map[string][]api.NodeSession) api.Host {
	h := api.Host{Name: g.Name, System: g.System, Initiators: append([]string{}, g.Initiators...), Disks: []api.HostDisk{}, Paths: []api.HostPath{}}
	targets := map[string]bool{}
	for _, x := range s.LUNsOfHost(g.Name) {
		targets[x.Target.Name] = true
		h.Disks = append(h.Disks, api.HostDisk{Disk: s.DiskByID(x.Disk).Name, WWID: WWID(x.Disk),
			Export: api.Export{Target: x.Target.Name, LUN: x.Number}, CHAP: x.Target.Account(g.Name).Enabled()})
	}
	for _, initiator := range g.Initiators {
		for _, x := range sessions[initiator] {
			if targets[x.Target] {
				h.Paths = append(h.Paths, api.HostPath{Initiator: initiator, Target: x.Target, Node: x.Node,
					Portal: x.Portal, Remote: x.Remote, Since: x.Since})
			}
		}
	}
	h.Problems = append([]string{}, slices.Concat(accountProblems(s, h), diskProblems(s, h), pathProblems(s, h))...)
	h.MissingNodes = missingNodes(s, h)
	switch {
	case len(h.Paths) == 0:
		h.State = api.HostOffline
	case len(h.Problems) > 0:
		h.State = api.HostAtRisk
	default:
		h.State = api.HostOK
	}
	return h
}

// accountProblems finds the targets at which the host's script cannot log in.
func accountProblems(s *meta.State, h api.Host) (out []string) {
	for _, d := range h.Disks {
		t := s.Target(d.Target)
		own := slices.DeleteFunc(slices.Clone(h.Initiators), func(name string) bool { return !t.Account(name).Enabled() })
		if len(own) > 0 {
			out = append(out, fmt.Sprintf("%s must use another CHAP account for disk %s than the host's script has; "+
				"`petal target chap %s --off --initiator INITIATOR` removes that account", SomeNames(own), d.Disk, t.Name))
		} else if t.NeedsCHAP() && !d.CHAP {
			out = append(out, fmt.Sprintf("disk %s needs CHAP, but the host has no account of its own there; "+
				"`petal host set %s --add-disk %[1]s` creates one", d.Disk, h.Name))
		}
	}
	return out
}

// route is the way of one machine to one target.
type route struct{ initiator, target string }

// nodesByRoute returns the node of each of a host's paths.
func nodesByRoute(h api.Host) map[route][]string {
	nodes := map[route][]string{}
	for _, p := range h.Paths {
		nodes[route{p.Initiator, p.Target}] = append(nodes[route{p.Initiator, p.Target}], p.Node)
	}
	return nodes
}

// missingNodes returns the sorted names of the running nodes that offer a target of a host, and that one of its machines
// does not use although it uses fewer nodes than a script names. That is so after a node was added, or has a new address.
func missingNodes(s *meta.State, h api.Host) (out []string) {
	for r, used := range nodesByRoute(h) {
		if slices.Sort(used); len(slices.Compact(used)) >= maxPaths {
			continue
		}
		for _, n := range s.DataNodes() {
			if n.Down.IsZero() && !n.Draining && !n.Leaving && !slices.Contains(used, n.Name) && len(portalsAt(s, s.Target(r.target), n)) > 0 {
				out = append(out, n.Name)
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// pathProblems finds the machines of a host that would lose a disk with one path or one node.
func pathProblems(s *meta.State, h api.Host) (out []string) {
	if len(h.Paths) == 0 {
		return nil // the state says that
	}
	nodes, several := nodesByRoute(h), len(s.DataNodes()) > 1
	for _, initiator := range h.Initiators {
		var kinds []string
		disks := map[string][]string{}
		for _, d := range h.Disks {
			var kind string
			switch at := nodes[route{initiator, d.Target}]; {
			case len(at) == 0:
				kind = "has no path"
			case len(at) == 1 && (several || len(export.PortalsOf(s, s.Target(d.Target))) > 1):
				kind = "has a single path, at node " + at[0] + ","
			case several && !slices.ContainsFunc(at, func(node string) bool { return node != at[0] }):
				kind = "has paths only at node " + at[0]
			default:
				continue
			}
			if disks[kind] = append(disks[kind], d.Disk); len(disks[kind]) == 1 {
				kinds = append(kinds, kind)
			}
		}
		for _, kind := range kinds {
			out = append(out, fmt.Sprintf("%s %s to %s; check that it reaches the portals of all nodes, and run the host's script on it",
				SomeNames([]string{initiator}), kind, phrase.Named("disk", disks[kind])))
		}
	}
	return out
}

// attemptLife is how long a login is listed.
const attemptLife = 24 * time.Hour

// LoginAttempts lists the latest login of each initiator.
func (a hosts) LoginAttempts(ctx context.Context) ([]api.LoginAttempt, error) {
	all, silent := a.allAttempts(ctx)
	if len(silent) > 0 {
		api.Warn(ctx, phrase.And(silent)+" did not answer, so the logins there are not listed")
	}
	hostOf := map[string]string{}
	for _, g := range a.node.State().InitiatorGroups() {
		for _, initiator := range g.Initiators {
			if g.System != "" {
				hostOf[initiator] = cmp.Or(hostOf[initiator], g.Name)
			}
		}
	}
	out, listed := []api.LoginAttempt{}, map[string]bool{}
	for _, x := range all {
		if !listed[x.Initiator] {
			x.Host, listed[x.Initiator] = hostOf[x.Initiator], true
			out = append(out, x)
		}
	}
	return out, nil
}

// allAttempts returns the recent logins of all nodes, latest first, and the nodes that did not answer.
func (a hosts) allAttempts(ctx context.Context) (all []api.LoginAttempt, silent []string) {
	answers := query.Attempts.AskAll(ctx, a.node.Queries(), query.None{})
	all = a.ownAttempts()
	for _, node := range a.node.State().DataNodes() {
		var theirs []api.LoginAttempt
		if json.Unmarshal(answers[node.ID], &theirs) == nil {
			all = append(all, theirs...)
		} else if node.ID != a.node.Self() {
			silent = append(silent, node.Name)
		}
	}
	slices.SortStableFunc(all, func(x, y api.LoginAttempt) int { return y.Time.Compare(x.Time) })
	return all, silent
}

func (a hosts) answerAttempts(query.None) []byte {
	answer, _ := json.Marshal(a.ownAttempts()) // after an error the answer is empty, and this node is listed as silent
	return answer
}

func (a hosts) ownAttempts() (out []api.LoginAttempt) {
	node := a.monitor.NodeName(a.node.State())
	for _, x := range a.server.Attempts() {
		if time.Since(x.Time) < attemptLife {
			out = append(out, api.LoginAttempt{Initiator: x.Initiator, Address: x.Source.String(), Node: node,
				Target: x.Target, Refused: x.Refused, Time: x.Time})
		}
	}
	return out
}
