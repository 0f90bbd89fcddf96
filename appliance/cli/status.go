package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/drive"
	"petal/appliance/health"
	"petal/cluster/phrase"
)

var statusCommand = spec{
	name: "status", usage: "show the state, problems and active jobs; find out why something is slow",
	description: `Shows this node, the cluster's active jobs, and each problem with its fix. The exit status is 1
if a problem is listed or a disk is not healthy, and with --cluster also if a node is down or
set aside. The page troubleshooting.md of the manual explains the codes in brackets.

If a host or a virtual machine is slow, top shows where the commands of each disk spend their
time, history shows since when, and doctor checks the machines and the network.`,
	flags: nodeFlags(&cli.BoolFlag{Name: "cluster", Usage: "show all nodes and disks, and the problems of every node"}),
	run:   runStatus,
	subs:  []spec{topCommand, eventsCommand, jobsCommand, historyCommand, doctorCommand},
}

type statusReport struct {
	api.Status
	Space *api.Space `json:"space,omitempty"`

	jobs []string // the result of activeJobs
}

// readStatus calls read, which makes several requests and returns whether the first has found a quorum. It repeats that
// once if the quorum has come or gone meanwhile, so that the parts of a status do not contradict each other.
func (c *call) readStatus(read func(*api.Client) (quorum bool, _ error)) error {
	node, stale := c.node(), false
	warn := node.OnStale
	node.OnStale = func() { stale = true }
	quorum, err := read(node)
	if err == nil && quorum && stale {
		quorum, err = read(node)
	}
	if stale && !quorum {
		warn()
	}
	return err
}

func runStatus(c *call) error {
	if c.Bool("cluster") {
		return runClusterStatus(c)
	}
	var r statusReport
	err := c.readStatus(func(node *api.Client) (_ bool, err error) {
		if r.Status, err = node.Status(c.ctx()); err == nil {
			r.Space, r.jobs = spaceOf(c.ctx(), node, r.Cluster), c.activeJobs(node, r.Cluster)
		}
		return r.Cluster.Quorum, err
	})
	if err := show(c, r, err, showStatus); err != nil {
		return err
	}
	if r.State == api.StatusDegraded || r.State == api.StatusSuspended || len(r.Unhealthy) > 0 {
		return statusError(exitFailed)
	}
	return nil
}

// showNarrowStatus prints the part of the status that a token with a prefix, a host or the role replica receives.
func showNarrowStatus(w io.Writer, st statusReport) {
	facts(w, append([]string{"node", st.Node + ", version " + st.Version, "state", st.State, "cluster", clusterName(st.Cluster),
		"token", fmt.Sprintf("%s, role %s, %s", st.Access.Name, st.Access.Role, limitsOfToken(*st.Access))}, spaceFacts(st.Space)...)...)
	if len(st.Unhealthy) > 0 {
		fmt.Fprintln(w)
		showHealth(w, st.Unhealthy)
	}
	showLost(w, st.Lost)
}

func showStatus(w io.Writer, st statusReport) {
	if a := st.Access; a != nil && (api.Caller{Role: a.Role, Prefix: a.Prefix, Host: a.Host}).Narrow() {
		showNarrowStatus(w, st)
		return
	}
	lines := []string{
		"node", fmt.Sprintf("%s, version %s, pid %d", st.Node, st.Version, st.PID),
		"state", st.State,
		"started", fmt.Sprintf("%s (%s ago), start number %d, ready after %.0f ms",
			st.Started.Local().Format(time.RFC3339), ago(st.Started), st.Incarnation, st.RecoveryMS),
		"cluster", clusterName(st.Cluster),
	}
	lines = append(lines, quorumFacts(st.Cluster)...)
	lines = append(lines, maintenanceFacts(st.Conditions)...)
	disks := phrase.Count(st.Disks, "disk")
	if st.Snapshots > 0 {
		disks += " with " + phrase.Count(st.Snapshots, "snapshot")
	}
	serving := fmt.Sprintf("%s, %s, %s", disks, phrase.Count(st.Targets, "target"), phrase.Count(st.Sessions, "session"))
	if st.State == api.StatusSuspended {
		serving = "nothing; the cluster has " + disks
	}
	lines = append(lines,
		"serving", serving,
		"cache", fmt.Sprintf("%s of %s, %s", size(st.Cache.Used), size(st.Cache.Budget), hitRate(st.Cache)))
	for _, p := range st.Portals {
		state := p.State
		if p.Error != "" {
			state = p.Error
		}
		lines = append(lines, "portal", fmt.Sprintf("%s, group %d: %s", p.Listen, p.Group, state))
	}
	for _, b := range st.Bricks {
		state := b.State
		if b.Error != "" {
			state += ": " + b.Error
		}
		lines = append(lines, "brick", fmt.Sprintf("%s: %s, %s used, %s available of %s, journal %s of %s, %d read or checksum errors",
			b.Path, state, size(b.Used), size(b.Available), size(b.Total), size(b.JournalUsed), size(b.JournalCapacity), b.ChecksumErrors))
		if b.JournalDir != "" {
			lines = append(lines, "  journal", b.JournalDir)
		}
		for _, d := range b.Drives {
			health := d.Health
			if d.Health == api.DriveUnknown {
				health += " (" + strings.Join(d.Reasons, "; ") + ")"
			}
			lines = append(lines, "  drive", fmt.Sprintf("%v: health %s", drive.Drive{Path: d.Path, Model: d.Model, Serial: d.Serial}, health))
		}
	}
	for _, path := range st.UnusedBricks {
		word := phrase.ShellWord(path)
		lines = append(lines, "not used", fmt.Sprintf("%s may be a drive that was removed: `petal drive add %s` adds it, "+
			"and `petal drive remove %s %s` takes it out of petal.toml", path, word, phrase.ShellWord(st.Node), word))
	}
	if st.Space != nil {
		lines = append(lines, provisionFacts(st.Space.Provision)...)
	}
	lines = append(lines, spaceFacts(st.Space)...)
	if st.Scrub != nil { // petal 0.1 does not scrub
		lines = append(lines, "scrub", scrubProgress(*st.Scrub))
	}
	lines = append(lines, st.jobs...)
	for _, c := range st.Conditions {
		if health.Code(c.Code).IsNotice() {
			lines = append(lines, "notice", health.Tagged(c.Code, c.String()))
		}
	}
	facts(w, append(lines, problemFacts(st.Problems, st.Conditions)...)...)
	if len(st.Unhealthy) > 0 {
		fmt.Fprintln(w)
		showHealth(w, st.Unhealthy)
	}
	showLost(w, st.Lost)
	if len(st.Resync) > 0 {
		fmt.Fprintln(w)
		showResync(w, st.Resync)
	}
}

func hitRate(c api.Cache) string {
	if c.Hits+c.Misses == 0 {
		return "no reads yet"
	}
	return fmt.Sprintf("%.1f%% hits", 100*float64(c.Hits)/float64(c.Hits+c.Misses))
}

// spaceOf returns the cluster's used and available space. It returns nil if the node has no quorum or runs petal
// 0.1.
func spaceOf(ctx context.Context, node *api.Client, cluster api.Cluster) *api.Space {
	if !cluster.Quorum {
		return nil
	}
	space, err := node.Space(ctx)
	if err != nil {
		return nil
	}
	return &space
}

// paritySizes returns the cells of the table columns HOT, SEALED and OVERHEAD. Estimates begin with a tilde.
func paritySizes(p *api.Parity) []string {
	if p == nil {
		return []string{"-", "-", "-"}
	}
	about := ""
	if p.Estimated {
		about = "~"
	}
	return []string{about + size(p.Hot), about + size(p.Sealed), about + size(p.Overhead)}
}

// parityFacts returns the facts about the space of parity disks, or nil if there are none.
func parityFacts(p *api.Parity) []string {
	if p == nil {
		return nil
	}
	sizes := paritySizes(p)
	text := fmt.Sprintf("%s hot, %s sealed, %s overhead", sizes[0], sizes[1], sizes[2])
	if data := p.Hot + p.Sealed; data > 0 {
		text += fmt.Sprintf(": in total %.2f times the size of the data", float64(data+p.Overhead)/float64(data))
	}
	if p.Waits != "" {
		return []string{"parity", text, "", p.Waits}
	}
	return []string{"parity", text}
}

// spaceFacts returns the status lines about a cluster's space. For a single node it returns only the line about
// the trash, because the lines about its bricks have the other information.
func spaceFacts(s *api.Space) []string {
	if s == nil {
		return nil
	}
	if len(s.Capacity) < 2 && len(s.Classes) < 2 {
		return trashFacts(s.Trash)
	}
	room := []string{"room", roomText(s.Capacity)}
	if len(s.Classes) > 1 {
		room = nil
		for _, x := range s.Classes {
			room = append(room, "room in "+x.Class, orDash(roomText(x.Capacity)))
		}
	}
	return slices.Concat(parityFacts(s.Parity), room, trashFacts(s.Trash))
}

func roomText(all []api.Capacity) string {
	var room []string
	for _, x := range all {
		room = append(room, size(x.Available)+" as "+x.Scheme)
	}
	return strings.Join(room, ", ")
}
