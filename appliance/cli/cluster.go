package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/cluster/meta/change"
)

var clusterCommand = group("cluster", "upgrade, power off and on, scrub, send alerts, and recover from disasters",
	clusterWaitCommand, clusterTokenCommand, scrubCommand, notifyCommand, clusterSetCommand, clusterRebalanceCommand,
	clusterInitCommand, clusterRevokeCommand, clusterAcceptLossCommand, clusterRecoverCommand, clusterRestoreCommand, linkCommand,
).describe(`"petal status --cluster" shows the state of the cluster.

` + restartHelp)

const restartHelp = `To upgrade while hosts keep working, run these commands on one node after the other:
    petal cluster wait
    apt install ./petal_*.deb && systemctl restart petal
    petal cluster wait
The nodes may be upgraded in any order, need no maintenance for it, and work together while
their versions differ. "petal node list" shows the versions. Read the upgrade notes in
CHANGELOG.md first, because some versions need further steps.

To power the cluster off, shut the hosts down or unmount their disks. Then run this on any
node, and shut the nodes down in any order:
    petal node maintenance all on
To power it on, start the nodes in any order. Run this, and when it returns, start the hosts:
    petal node maintenance all off`

type clusterReport struct {
	Cluster  api.Cluster  `json:"cluster"`
	Nodes    []api.Node   `json:"nodes"`
	Disks    []api.Disk   `json:"disks"`
	Resync   []api.Resync `json:"resync"`
	Problems []string     `json:"problems"`
	Moves    *api.Moves   `json:"moves,omitempty"`   // nil if the node runs petal 0.1
	Upgrade  *upgrade     `json:"upgrade,omitempty"` // nil if all nodes run the same release

	Conditions   []api.Condition   `json:"conditions,omitempty"`
	Replications []api.Replication `json:"replications,omitempty"`
	Backups      []api.BackupPlan  `json:"backups,omitempty"`
	Space        *api.Space        `json:"space,omitempty"`
	Lost         []api.LostData    `json:"lost,omitempty"`
	Scrub        *api.Scrub        `json:"scrub,omitempty"`

	jobs []string // the result of activeJobs
}

func runClusterStatus(c *call) error {
	var r clusterReport
	err := c.readStatus(func(node *api.Client) (_ bool, err error) {
		if r, err = readCluster(c.ctx(), node); err == nil {
			r.readDetails(c.ctx(), node)
			r.jobs = c.activeJobs(node, r.Cluster)
		}
		return r.Cluster.Quorum, err
	})
	if err := show(c, r, err, showCluster); err != nil || r.obstacle(nil) == "" {
		return err
	}
	return statusError(exitFailed)
}

// readCluster returns the parts of a report that decide whether the cluster is healthy.
func readCluster(ctx context.Context, node *api.Client) (r clusterReport, _ error) {
	st, err := node.Status(ctx)
	if err != nil {
		return r, err
	}
	r = clusterReport{Cluster: st.Cluster, Resync: st.Resync, Problems: st.Problems, Conditions: st.Conditions, Scrub: st.Scrub, Lost: st.Lost}
	if others, err := node.PeerConditions(ctx); err == nil { // petal 0.2 has none
		r.addProblems(others)
	}
	if r.Nodes, err = node.Nodes(ctx); err != nil {
		return r, err
	}
	r.Upgrade = upgradeOf(r.Nodes)
	r.Disks, err = node.Disks(ctx)
	return r, err
}

func (r *clusterReport) readDetails(ctx context.Context, node *api.Client) {
	r.Space = spaceOf(ctx, node, r.Cluster)
	if m, err := node.Moves(ctx); err == nil {
		r.Moves = &m
	}
	if list, err := node.Replications(ctx); err == nil { // petal 0.1 has none
		r.Replications = list
	}
	if list, err := node.BackupPlans(ctx); err == nil { // petal 0.2 has none
		r.Backups = list
	}
}

// addProblems adds conditions that other nodes have reported. It inserts them into r.Conditions after the
// responding node's own problems. A condition may already be listed further down, among the nodes and bricks
// that are out of service. The new condition then replaces that entry, because the affected node reports more
// detail.
func (r *clusterReport) addProblems(conditions []api.Condition) {
	for _, c := range conditions {
		n := len(r.Problems)
		rest := slices.DeleteFunc(r.Conditions[n:], func(o api.Condition) bool { return o.Code == c.Code && o.Subject == c.Subject })
		r.Problems, r.Conditions = append(r.Problems, c.String()), slices.Concat(r.Conditions[:n], []api.Condition{c}, rest)
	}
}

// unexplained returns the conditions of nodes and bricks that are out of service, except those that are already listed
// in the health of a disk.
func (r *clusterReport) unexplained() []api.Condition {
	return slices.DeleteFunc(slices.Clone(r.Conditions[min(len(r.Problems), len(r.Conditions)):]), func(c api.Condition) bool {
		return c.Severity == api.SeverityInfo || slices.ContainsFunc(r.Disks, func(d api.Disk) bool {
			return slices.ContainsFunc(d.Health.Conditions, func(o api.Condition) bool { return o.Code == c.Code && o.Subject == c.Subject })
		})
	})
}

// obstacle returns the first reason why the cluster is not healthy, or "". Problems with the given codes do not count.
func (r *clusterReport) obstacle(ignore []string) string {
	if i := slices.IndexFunc(r.Nodes, func(n api.Node) bool { return n.State == api.NodeDown }); i >= 0 {
		return "node " + r.Nodes[i].Name + " is down"
	}
	if i := slices.IndexFunc(r.Nodes, func(n api.Node) bool { return n.SetAside }); i >= 0 { // it will be down in a few seconds
		return "node " + r.Nodes[i].Name + " is set aside"
	}
	for i, text := range r.Problems {
		if i >= len(r.Conditions) { // petal 0.2 has no codes
			return text
		} else if x := r.Conditions[i]; !slices.Contains(ignore, x.Code) {
			return health.Tagged(x.Code, x.Message)
		}
	}
	if i := slices.IndexFunc(r.Disks, func(d api.Disk) bool { return d.Health.State != api.DiskHealthy }); i >= 0 {
		return "disk " + r.Disks[i].Name + ": " + healthWord(r.Disks[i].Health)
	}
	return ""
}

func showCluster(w io.Writer, r clusterReport) {
	about := append([]string{"cluster", clusterName(r.Cluster)}, quorumFacts(r.Cluster)...)
	if r.Upgrade != nil {
		about = append(about, "upgrade", r.Upgrade.String())
	}
	if t := r.Cluster.TimeScale; t != nil && (t.Scale != 1 || t.Changing()) {
		about = append(about, "time scale", timeScaleText(*t))
	}
	if r.Cluster.Encrypted {
		about = append(about, "encryption", "required")
	}
	about = append(about, maintenanceFacts(r.Conditions)...)
	about = append(about, spaceFacts(r.Space)...)
	if r.Scrub != nil {
		about = append(about, "scrub", scrubProgress(*r.Scrub))
	}
	facts(w, append(about, r.jobs...)...)
	fmt.Fprintln(w)
	showNodes(w, r.Nodes)
	if len(r.Disks) > 0 {
		fmt.Fprintln(w)
		rows := make([][]string, len(r.Disks))
		for i, d := range r.Disks {
			rows[i] = []string{d.Name, size(d.Size), d.Scheme, diskWord(d)}
		}
		columns(w, []string{"disk", ">size", "scheme", "health"}, rows)
	}
	var unwell []api.Unwell
	for _, d := range r.Disks {
		if d.Health.State != api.DiskHealthy {
			unwell = append(unwell, api.Unwell{Disk: d.Name, Health: d.Health})
		}
	}
	if len(unwell) > 0 {
		fmt.Fprintln(w)
		showHealth(w, unwell)
	}
	showLost(w, r.Lost)
	if len(r.Replications) > 0 {
		fmt.Fprintln(w)
		showReplications(w, r.Replications)
	}
	if len(r.Backups) > 0 {
		fmt.Fprintln(w)
		showBackupPlans(w, r.Backups)
	}
	if r.Moves != nil {
		showMoves(w, r.Moves)
	} else if len(r.Resync) > 0 {
		fmt.Fprintln(w)
		showResync(w, r.Resync)
	}
	more := r.unexplained()
	if lines := append(problemFacts(r.Problems, r.Conditions), problemFacts(make([]string, len(more)), more)...); len(lines) > 0 {
		fmt.Fprintln(w)
		facts(w, lines...)
	}
}

func clusterName(c api.Cluster) string {
	if c.Name == "" {
		return c.ID
	}
	return fmt.Sprintf("%s (%s)", c.Name, c.ID)
}

// quorumFacts returns the state of the quorum as pairs of name and value, for the function facts.
func quorumFacts(c api.Cluster) []string {
	if c.Alone {
		return []string{"quorum", "not needed, because this is a standalone node"}
	}
	state := "yes"
	if !c.Quorum {
		state = "NO: this node cannot reach a majority of the voters, so it accepts no changes and stops serving disks"
	}
	lines := []string{
		"quorum", state,
		"voters", fmt.Sprintf("%s; leader %s", strings.Join(c.Voters, " "), orDash(c.Leader)),
		"nodes", fmt.Sprintf("%d of %d up", c.Up, c.Nodes),
	}
	if c.Plain {
		lines = append(lines, "TLS", "NONE between nodes (cluster.plain): anyone on the nodes' network can read all data and pose as a node")
	}
	return lines
}

type upgrade struct {
	Release uint32   `json:"release"` // the newest release that any node runs
	Left    []string `json:"left"`    // the nodes that run an older release
	nodes   int
	// restart means that the nodes in Left already run the new program, but still act as an older release
	// because the upgrade skipped a version. They need another restart (see State.ReleaseToAnnounce).
	restart bool
}

// upgradeOf returns the progress of an upgrade, or nil if all nodes run the same release.
func upgradeOf(nodes []api.Node) *upgrade {
	u := &upgrade{nodes: len(nodes)}
	version := ""
	for _, n := range nodes {
		if n.Release > u.Release {
			u.Release, version = n.Release, n.Version
		}
	}
	u.restart = version != ""
	for _, n := range nodes {
		if n.Release < u.Release {
			u.Left = append(u.Left, n.Name)
			u.restart = u.restart && n.Version == version
		}
	}
	if len(u.Left) == 0 {
		return nil
	}
	return u
}

func (u *upgrade) String() string {
	step := "upgrade the others"
	if u.restart {
		step = "restart the others once more, one at a time"
	}
	return fmt.Sprintf("%d of %d nodes run petal %s; %s: %s", u.nodes-len(u.Left), u.nodes, change.Version(u.Release), step, strings.Join(u.Left, " "))
}

// brickNodes lists the nodes with their bricks. It returns api.ErrOlder if the node is too old to report
// bricks.
func brickNodes(ctx context.Context, node *api.Client) ([]api.Node, error) {
	nodes, err := node.Nodes(ctx)
	if err == nil && slices.ContainsFunc(nodes, func(n api.Node) bool { return n.Self && n.Bricks == nil }) {
		err = api.ErrOlder
	}
	return nodes, err
}
