package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/cluster/phrase"
)

// diskWord returns a disk's entry in the health column: its health, or the progress of its copy.
func diskWord(d api.Disk) string {
	if d.Copy != nil && d.Health.State == api.DiskHealthy {
		if d.Copy.Verifying {
			return fmt.Sprintf("%d%% read back", d.Copy.Verified)
		}
		return fmt.Sprintf("%d%% copied", d.Copy.Percent)
	}
	return healthWord(d.Health)
}

func healthWord(h api.Health) string {
	if h.State == api.DiskUnavailable {
		return strings.TrimPrefix(fmt.Sprintf("%s, UNAVAILABLE, %d%% served", health.LossWord(h), h.Served), ", ")
	}
	return health.Word(h)
}

// showHealth prints the conditions of disks with their fixes, and what further failures would do. A line that applies
// to several disks is printed only once.
func showHealth(w io.Writer, disks []api.Unwell) {
	var states, conditions, risks health.Groups
	now := time.Now()
	for _, d := range disks {
		state := healthWord(d.Health)
		if since := d.Health.Since; since != nil {
			state += fmt.Sprintf(" since %s (%s)", since.Local().Format(time.DateTime), now.Sub(*since).Round(time.Second))
		}
		states.Add(d.Disk, api.Condition{Message: state})
		conditions.Add(d.Disk, diskConditions(d)...)
		for _, r := range d.Health.Risks {
			risks.Add(d.Disk, api.Condition{Message: riskText(r)})
		}
	}
	for _, g := range states.List {
		fmt.Fprintf(w, "%s: %s\n", phrase.Named("disk", g.Disks), g.Message)
	}
	for _, g := range conditions.List {
		fmt.Fprintf(w, "  why   %s\n", health.Tagged(g.Code, g.Text(len(disks))))
		for _, f := range g.Fixes {
			fmt.Fprintf(w, "  fix   %s\n", f)
		}
	}
	for _, g := range risks.List {
		fmt.Fprintf(w, "  risk  %s\n", g.Text(len(disks)))
	}
}

// diskConditions returns the conditions of a disk. A node of petal 0.2 sends plain sentences instead of
// conditions, and diskConditions combines those into one condition.
func diskConditions(d api.Unwell) []api.Condition {
	if len(d.Health.Conditions) > 0 {
		return d.Health.Conditions
	}
	c := api.Condition{Subject: api.Subject{Kind: "disk"}, Message: fmt.Sprintf("disk %q: %s", d.Disk, strings.Join(d.Health.Why, "; "))}
	for _, text := range d.Health.Fix {
		c.Fixes = append(c.Fixes, api.Fix{Description: text})
	}
	return []api.Condition{c}
}

// problemFacts returns the problems of a status and their fixes, as arguments for the function facts. A node
// of petal 0.2 sends no conditions; the text of each of its problems includes the fixes.
func problemFacts(problems []string, conditions []api.Condition) (lines []string) {
	for i, text := range problems {
		c := api.Condition{Message: text}
		if i < len(conditions) {
			c = conditions[i]
		}
		lines = append(lines, "problem", health.Tagged(c.Code, c.Message))
		for _, f := range c.Fixes {
			lines = append(lines, "  fix", f.String())
		}
	}
	return lines
}

// maintenanceFacts returns the nodes in maintenance, as arguments for the function facts.
func maintenanceFacts(conditions []api.Condition) (lines []string) {
	for _, c := range conditions {
		if c.Code == string(health.NodeInMaintenance) && !slices.Contains(lines, c.Message) {
			lines = append(lines, "maintenance", c.Message)
		}
	}
	return lines
}

func riskText(r api.Risk) string {
	text := fmt.Sprintf("if %s fails too, %d%% of the disk becomes unavailable", r.Node, r.Percent)
	if r.Majority {
		text = fmt.Sprintf("if %s fails too, the cluster loses its quorum and serves nothing", r.Node)
	}
	if r.Lost {
		text += "; data is lost if " + r.Node + " then never returns"
	}
	return text
}

// showResync shows one progress bar for all copies that are catching up, because a node may
// have hundreds of them.
func showResync(w io.Writer, list []api.Resync) {
	all := list[0]
	for _, r := range list[1:] {
		all.Link, all.Copied, all.Left, all.Rate = phrase.Count(len(list), "link"), all.Copied+r.Copied, all.Left+r.Left, all.Rate+r.Rate
	}
	if all.Seconds = 0; all.Rate > 0 {
		all.Seconds = float64(all.Left) / all.Rate
	}
	columns(w, copyColumns, [][]string{copyRow(all.Link, all.Copied, all.Left, all.Rate, all.Seconds)})
}

var copyColumns = []string{"catching up", "", ">copied", ">left", ">rate", ">time"}

func copyRow(what string, copied, left uint64, rate, time float64) []string {
	return []string{what, bar(copied, copied+left), size(copied), size(left), size(uint64(rate)) + "/s", seconds(time)}
}

func seconds(s float64) string {
	if s <= 0 {
		return "-"
	}
	return (time.Duration(s) * time.Second).String()
}

// showMoves shows which copies are still to be made, and how fast the nodes copy.
func showMoves(w io.Writer, m *api.Moves) {
	switch {
	case m.Rebalancing:
		fmt.Fprintln(w, "\nrebalancing: data is moving until it is spread evenly over the nodes")
	case !m.Rebalance:
		fmt.Fprintln(w, "\nrebalance is off: data moves only to replace missing copies, or to drain a node or brick")
	}
	if len(m.Moves) > 0 {
		fmt.Fprintln(w)
		rows := make([][]string, len(m.Moves))
		for i, x := range m.Moves {
			about := "-"
			if x.Bytes > 0 {
				about = size(x.Bytes)
			}
			from := cmp.Or(strings.TrimSpace(x.From+" "+x.FromBrick), "(missing)")
			rows[i] = []string{from, strings.TrimSpace(x.To + " " + x.ToBrick), fmt.Sprint(x.Links), about}
		}
		columns(w, []string{"moves from", "to", ">links", ">about"}, rows)
	}
	if len(m.Copying) > 0 {
		fmt.Fprintln(w)
		rows := make([][]string, len(m.Copying))
		for i, x := range m.Copying {
			rows[i] = copyRow(fmt.Sprintf("%s, %s", x.Node, phrase.Count(x.Links, "link")), x.Copied, x.Left, x.Rate, x.Seconds)
		}
		columns(w, copyColumns, rows)
	}
}

const barWidth = 20

func bar(done, all uint64) string {
	n := barWidth
	if all > 0 {
		n = int(float64(done) / float64(all) * barWidth)
	}
	return "[" + strings.Repeat("#", n) + strings.Repeat(".", barWidth-n) + "]"
}
