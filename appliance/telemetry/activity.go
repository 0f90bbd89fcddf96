package telemetry

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strconv"
	"time"

	"petal/appliance/api"
	"petal/appliance/audit"
	"petal/appliance/config"
	"petal/appliance/export"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/query"
	"petal/placement"
	"petal/target"
)

// Monitor reports the load, the sessions, the growth and the records of all nodes. It is safe for concurrent use.
// The exported fields must be set before the first call, and not changed afterwards.
type Monitor struct {
	Node    *cluster.Node
	Server  *target.Server
	Metrics *Metrics
	Config  func() *config.Config // returns the configuration that is in effect
	Log     *slog.Logger

	growth   growthLog
	recorder recorder
	copies   *copies
	waits    recentWaits
	audit    *audit.Store
}

// maxConcurrentReports limits the reports that a node prepares concurrently. Further requests are dropped,
// and the requesting nodes repeat them.
const maxConcurrentReports = 32

// ServeReports makes this node answer other nodes that ask for its activity or its sessions.
func (m *Monitor) ServeReports() {
	slots := make(chan struct{}, maxConcurrentReports)
	reports := map[byte]func() []byte{
		askActivity: func() []byte { return m.ownActivity().encode() },
		askSessions: func() []byte { return m.ownSessions().encode() },
	}
	query.Report.Handle(m.Node.Queries(), func(question []byte, reply query.Reply[[]byte]) {
		if len(question) == 0 || reports[question[0]] == nil {
			return
		}
		report := reports[question[0]]
		select {
		case slots <- struct{}{}:
			go func() { reply.Send(report()); <-slots }()
		default:
		}
	})
}

func (m *Monitor) ownActivity() activityReport {
	r := activityReport{period: m.Metrics.load.current(), sessions: len(m.Server.Sessions()), bricks: m.ownBricks(query.None{})}
	r.listen = m.Dashboard()
	return r
}

// Dashboard returns the ADDRESS:PORT at which clients reach this node's dashboard, or "" if it has none.
func (m *Monitor) Dashboard() string {
	return reachableAt(m.Config().Admin.Listen, m.Node.State().Node(m.Node.Self()))
}

func (m *Monitor) ownSessions() sessionsReport {
	list, _ := m.Sessions(context.Background())
	return sessionsReport{len(list), list}
}

// reachableAt converts a listening address into one that clients can connect to. It replaces a wildcard host with the
// host of one of the given node's cluster or portal addresses. If that node is nil or has only wildcard addresses,
// reachableAt uses the machine's host name.
func reachableAt(listen string, member *layout.Node) string {
	specific := func(host string) bool { return host != "" && !net.ParseIP(host).IsUnspecified() }
	host, port, err := net.SplitHostPort(listen)
	if err != nil || specific(host) {
		return listen
	}
	var known []string
	if member != nil {
		known = slices.Concat(member.Addresses, export.Addresses(member))
	}
	for _, address := range known {
		if host, _, err := net.SplitHostPort(address); err == nil && specific(host) {
			return net.JoinHostPort(host, port)
		}
	}
	host, _ = os.Hostname()
	return net.JoinHostPort(cmp.Or(host, "localhost"), port)
}

// askAll returns the reports of all nodes by name, and the sorted names of the nodes that sent no valid
// report.
func askAll[R any](ctx context.Context, m *Monitor, question byte, own func() R, parse func([]byte) (R, bool)) (reports map[string]R, silent []string) {
	others := make(chan map[placement.NodeID][]byte, 1)
	go func() { others <- query.Report.AskAll(ctx, m.Node.Queries(), []byte{question}) }()
	state := m.Node.State()
	reports = map[string]R{m.NodeName(state): own()}
	bodies := <-others
	for _, member := range state.Nodes() {
		if member.ID == m.Node.Self() {
			continue
		}
		if r, ok := parse(bodies[member.ID]); ok {
			reports[member.Name] = r
		} else {
			silent = append(silent, member.Name)
		}
	}
	slices.Sort(silent)
	return reports, silent
}

func (m *Monitor) Activity(ctx context.Context) (api.Activity, error) {
	waits := make(chan []api.Waits, 1)
	go func() { waits <- m.allWaits(ctx) }()
	reports, silent := askAll(ctx, m, askActivity, m.ownActivity, parseActivity)
	out := mergeActivity(reports, time.Now())
	out.Silent, out.Waits = silent, <-waits
	if m.Node.State().Disk(noDisk) == nil { // unless a real disk has this name, omit the entry for LUNs that do not exist
		out.Disks = slices.DeleteFunc(out.Disks, func(d api.NamedLoad) bool { return d.Name == noDisk })
	}
	return out, nil
}

// mergeActivity adds up the reports of nodes. It adds up the latency histograms of the nodes first, and computes the
// percentiles from the sum.
func mergeActivity(reports map[string]activityReport, now time.Time) api.Activity {
	out, all := api.Activity{Time: now, Nodes: []api.NodeActivity{}}, newPeriod(rateUnit)
	for name, r := range reports {
		var own tally
		own.addRate(&r.total, r.span)
		all.total.add(&own)
		for disk, t := range r.disks {
			all.disks.of(disk).addRate(t, r.span)
		}
		for host, t := range r.hosts {
			all.hosts.of(host).addRate(t, r.span)
		}
		n := api.NodeActivity{Name: name, Load: own.load(), Sessions: r.sessions, Listen: r.listen, Bricks: []api.BrickSpace{}}
		for _, b := range r.bricks {
			b.FullAt = fullAt(b, now)
			n.Bricks = append(n.Bricks, b)
		}
		out.Nodes = append(out.Nodes, n)
	}
	slices.SortFunc(out.Nodes, func(x, y api.NodeActivity) int { return cmp.Compare(x.Name, y.Name) })
	out.Total, out.Disks, out.Hosts = all.total.load(), busiestFirst(all.disks), busiestFirst(all.hosts)
	return out
}

func busiestFirst(m tallies) []api.NamedLoad {
	out := make([]api.NamedLoad, 0, len(m))
	for name, t := range m {
		out = append(out, api.NamedLoad{Name: name, Load: t.load()})
	}
	slices.SortFunc(out, func(x, y api.NamedLoad) int {
		return cmp.Or(cmp.Compare(y.Read.IOPS+y.Write.IOPS, x.Read.IOPS+x.Write.IOPS), cmp.Compare(x.Name, y.Name))
	})
	return out
}

func (m *Monitor) AllSessions(ctx context.Context) ([]api.NodeSession, error) {
	sessions, omitted := m.ClusterSessions(ctx)
	for _, text := range omitted {
		api.Warn(ctx, text)
	}
	return sessions, nil
}

// ClusterSessions returns the sessions of all nodes, and a sentence for each node whose sessions are not all among them.
func (m *Monitor) ClusterSessions(ctx context.Context) (out []api.NodeSession, omitted []string) {
	reports, silent := askAll(ctx, m, askSessions, m.ownSessions, parseSessions)
	out = []api.NodeSession{}
	for node, r := range reports {
		for _, s := range r.list {
			out = append(out, api.NodeSession{Node: node, Session: s})
		}
		if r.count > len(r.list) {
			omitted = append(omitted, fmt.Sprintf("%s has %d more sessions, which are not listed here: `petal host session list` on that node shows all",
				node, r.count-len(r.list)))
		}
	}
	slices.SortFunc(out, func(x, y api.NodeSession) int {
		return cmp.Or(cmp.Compare(x.Target, y.Target), cmp.Compare(x.Initiator, y.Initiator), cmp.Compare(x.Node, y.Node), cmp.Compare(x.TSIH, y.TSIH))
	})
	for _, node := range m.Node.State().DataNodes() { // a witness has no sessions
		if slices.Contains(silent, node.Name) {
			omitted = append(omitted, node.Name+" did not answer, so the sessions there are not listed")
		}
	}
	return out, omitted
}

func (m *Monitor) Sessions(context.Context) ([]api.Session, error) {
	out := []api.Session{}
	for _, s := range m.Server.Sessions() {
		out = append(out, api.Session{ID: strconv.Itoa(int(s.TSIH)), Target: s.Target, Initiator: s.Initiator, ISID: fmt.Sprintf("%x", s.ISID[:]), TSIH: s.TSIH,
			Remote: s.Remote, Portal: s.Portal, HeaderDigest: s.HeaderDigest, DataDigest: s.DataDigest, Since: s.Since, Outstanding: s.Outstanding})
	}
	slices.SortFunc(out, func(x, y api.Session) int {
		return cmp.Or(cmp.Compare(x.Target, y.Target), cmp.Compare(x.Initiator, y.Initiator), cmp.Compare(x.TSIH, y.TSIH))
	})
	return out, nil
}

// NodeName returns the name of this node in the cluster, or its configured name if it is not a member.
func (m *Monitor) NodeName(s *meta.State) string {
	if node := s.Node(m.Node.Self()); node != nil {
		return node.Name
	}
	return m.Config().Node.Name
}
