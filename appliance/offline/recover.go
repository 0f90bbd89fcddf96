package offline

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"petal/appliance/config"
	"petal/appliance/health"
	"petal/appliance/logging"
	"petal/cluster"
)

// RecoverPlan describes what a cluster would keep if it were recovered from one node.
type RecoverPlan struct {
	Node     string        `json:"node"`
	Lost     []string      `json:"lost"`
	Keep     []string      `json:"keep"`
	Answer   []string      `json:"answer"`           // nodes that were declared lost but still answer
	Leased   *time.Time    `json:"leased,omitempty"` // time until which the node was certainly active in the cluster
	Position string        `json:"position"`         // term.entry; the node with the highest position has the newest state
	Restored bool          `json:"restored"`         // the state in the node's directory is missing or older than the bricks
	Source   string        `json:"source,omitempty"` // brick whose copy of the state is used; empty for the node's directory
	Absent   []string      `json:"absent,omitempty"` // bricks that are empty, not mounted or not configured
	Disks    []RecoverDisk `json:"disks"`
	Warnings []string      `json:"warnings"`
	Next     []string      `json:"next"` // commands to run when the node runs again
	// Replacements holds the command lines with which new machines take the places of the lost nodes that
	// stay members.
	Replacements []string `json:"replacements,omitempty"`
	Done         bool     `json:"recovered"`
	recovery     *cluster.Recovery
}

// RecoverDisk describes what is left of a disk. The field Left describes the disk's worst part with one of
// these words:
//
//	whole     nothing is known to be missing
//	absent    the data is on an absent brick
//	partial   blocks are missing
//	older     writes are lost
//	gone      no copy is left
//	found     the disk was built from data that the state does not describe
type RecoverDisk struct {
	Name string `json:"name"`
	Left string `json:"left"`
	Text string `json:"text"`
}

// PlanRecovery determines what would be left if all nodes were permanently lost, except this node and those that the
// argument keep names. The nodes that the argument replace names count as lost too, but stay members so that new
// machines can take their places. PlanRecovery changes nothing. The caller must close the plan.
func PlanRecovery(ctx context.Context, conf *config.Config, keep, replace []string, logTo io.Writer) (*RecoverPlan, error) {
	if err := CheckConfig(conf, "configuration"); err != nil {
		return nil, err
	}
	if err := ActAsOwner(conf); err != nil {
		return nil, err
	}
	if err := checkOwner(stateOwner(conf)); err != nil {
		return nil, err
	}
	r, err := cluster.OpenRecovery(ctx, NodeOptions(conf, logging.New(conf.Log, logTo)), keep, replace...)
	if err != nil {
		return nil, ExplainOpen(err)
	}
	p := &RecoverPlan{Node: r.Server, Lost: append([]string{}, r.Lost...), Keep: append([]string{}, r.Keep...), Answer: append([]string{}, r.Answer...),
		Position: fmt.Sprintf("%d.%d", r.Term, r.Entry), Restored: r.Restored, Source: r.Source, Absent: r.Absent,
		Disks: []RecoverDisk{}, Next: []string{}, Replacements: r.ReplaceCommands, recovery: r}
	if !r.Leased.IsZero() {
		p.Leased = &r.Leased
	}
	for _, d := range r.Disks {
		left, next := describeOutlook(d)
		if r.Stale && left.Left == "absent" { // the percentage is unknown
			left.Text = "may have data on an absent brick"
		}
		if slices.Contains(r.Salvage.Outdated, d.Disk) && left.Left != "gone" {
			left.Left, left.Text = "older", "may lack recent writes, because the recovered state predates a snapshot or copy of it; it will be marked DATA LOST"
		} else if slices.Contains(r.Salvage.Bypassed, d.Disk) && left.Left != "gone" {
			left.Text += "; it lacks its last writes if the lost nodes continued alone, so it will be marked for a check"
		}
		p.Disks, p.Next = append(p.Disks, left), append(p.Next, next...)
	}
	for _, name := range r.Salvage.Found {
		p.Disks = append(p.Disks, RecoverDisk{name, "found", "a new read-only disk for data on the bricks that belongs to no known disk"})
	}
	slices.Sort(p.Next)
	p.Next, p.Warnings = slices.Compact(p.Next), recoverWarnings(r)
	return p, nil
}

// stateOwner returns a path whose owner is the node's user. That is the directory of the cluster state or, if
// it is missing, the data directory of the first brick.
func stateOwner(conf *config.Config) string {
	state := filepath.Join(conf.Node.Dir, "meta")
	if _, err := os.Stat(state); err != nil && len(conf.Bricks) > 0 {
		return filepath.Join(conf.Bricks[0].Path, "data")
	}
	return state
}

// checkOwner returns an error if this process does not run as the owner of dir. The owner would then be unable to
// read the files that the process writes.
func checkOwner(dir string) error {
	info, err := os.Stat(dir)
	if err != nil {
		return config.WithHint(fmt.Errorf("this directory has no node state: %w", err), "name the node's configuration (--config) or directory (--dir)")
	}
	if st, ok := info.Sys().(*syscall.Stat_t); ok && int(st.Uid) != os.Geteuid() {
		return config.WithHint(fmt.Errorf("%s belongs to user %d, but this command runs as user %d", dir, st.Uid, os.Geteuid()),
			"run the command as root; it then switches to the user who owns the node's directory, which must exist and belong to the node's user")
	}
	return nil
}

// recoverWarnings lists possible losses that the plan cannot determine.
func recoverWarnings(r *cluster.Recovery) []string {
	local := func(t time.Time) string { return t.Local().Format(time.DateTime) }
	out := []string{}
	switch {
	case len(r.Lost)+len(r.Keep) == 0: // no other node can have acknowledged anything
	case r.Leased.IsZero():
		out = append(out, fmt.Sprintf("%s was last known to be in the cluster at %s; "+
			"any writes that the other nodes acknowledged after it dropped out are lost", r.Server, local(r.Latest)))
	default:
		out = append(out, fmt.Sprintf("%s was in the cluster at least until %s; if the other nodes continued without it after that, "+
			"the writes that they acknowledged since then are lost", r.Server, local(r.Leased)))
	}
	if len(r.Keep) > 0 {
		out = append(out, fmt.Sprintf("recover from the remaining node with the highest position, because its state is the newest. "+
			"This node is at position %d.%d; "+
			"run the same command on the others to compare", r.Term, r.Entry))
	}
	out = append(append(out, stateWarnings(r)...), secretWarnings(r.Secrets)...)
	if r.Expelled != "" {
		out = append(out, fmt.Sprintf("%s reported that the cluster continued without this node: "+
			"this recovery discards everything that the other nodes have written since then", r.Expelled))
	}
	return out
}

// stateWarnings describes the source of the recovered state, and what it lacks.
func stateWarnings(r *cluster.Recovery) (out []string) {
	if r.Source != "" {
		out = append(out, "the state in this node's directory is missing or older than its bricks; the copy on brick "+r.Source+" is used instead")
	}
	for _, err := range r.Unread {
		out = append(out, err.Error()+"; if you can correct that, do so before you continue")
	}
	for _, path := range r.Absent {
		text := "brick " + path + " is absent: data that is stored only there is unavailable until the brick is back"
		if r.Restored {
			text += "; the brick may also hold data that is newer than the recovered state, and if you continue without it, " +
				"that data is lost permanently, even if you mount the brick later"
		}
		out = append(out, text)
	}
	if r.Stale {
		out = append(out, "the state is older than the data on the bricks, and no newer state exists. Later changes to disks, snapshots and access rules "+
			"are undone. A disk or snapshot that was later deleted or rolled back may read as zeros or as other data")
	}
	if names := r.Salvage.Found; len(names) > 0 {
		out = append(out, "data that is newer than the state is kept in "+strings.Join(names,
			", ")+". Check it before you use it: if a disk was cloned or rolled back in the meantime, "+
			"the data may be a mix of several disks. In a cluster, a disk that was created in the meantime may also be incomplete")
	}
	if names := r.Salvage.Partial; len(names) > 0 {
		out = append(out, "part of the data of "+strings.Join(names, ", ")+" cannot be read, because the state does not show on which bricks it belongs; "+
			"if another node or a backup has a newer state, recover from that instead")
	}
	if names := r.Salvage.Grown; len(names) > 0 {
		out = append(out, "there is data beyond the recorded end of "+strings.Join(names, ", ")+", so petal increases the size to keep that data; "+
			"you can set the exact size with `petal disk resize`")
	}
	return out
}

// secretWarnings lists the secrets that must be set again because the node's key is lost.
func secretWarnings(lost cluster.LostSecrets) (out []string) {
	if len(lost.Targets) > 0 {
		out = append(out, "these targets refuse all logins until `petal target chap` sets their secrets again: "+strings.Join(lost.Targets, ", "))
	}
	if lost.Discovery {
		out = append(out, "discovery refuses all logins until its CHAP secret is set again")
	}
	if len(lost.Replications) > 0 {
		out = append(out, "the replication of these disks fails until `petal replicate set` gets a token again: "+strings.Join(lost.Replications, ", "))
	}
	if len(lost.BackupStores) > 0 {
		out = append(out, "backups to these stores fail until you run `petal backup store set` for each: "+strings.Join(lost.BackupStores, ", "))
	}
	if lost.Authority {
		out = append(out, "the cluster gets a new certificate authority, and all access tokens and join tokens have to be created again")
	}
	if len(out) > 0 {
		out = append([]string{"the key to the cluster's secrets is lost; to keep the secrets, " +
			"put the file seal.key and the subdirectory tls back into the node's directory before you continue"}, out...)
	}
	return out
}

// describeOutlook returns what is left of a disk, and the commands that make its outdated parts available.
func describeOutlook(d cluster.Outlook) (out RecoverDisk, next []string) {
	word := map[cluster.SurvivingCopy]string{cluster.WholeCopy: "whole", cluster.AbsentCopy: "absent", cluster.PartialCopy: "partial",
		cluster.StaleCopy: "older", cluster.NoCopy: "gone"}
	out = RecoverDisk{Name: d.Disk, Left: word[d.Parts[0].Copy]}
	share := map[cluster.SurvivingCopy]int{}
	since := map[cluster.SurvivingCopy]time.Time{}
	links := map[string][]string{} // links to force, by node
	for _, p := range d.Parts {
		share[p.Copy] += p.Buckets
		since[p.Copy] = health.Earlier(since[p.Copy], p.Since)
		if p.Copy == cluster.StaleCopy || p.Copy == cluster.PartialCopy {
			links[p.Server] = append(links[p.Server], p.Link.String())
		}
	}
	for node, ids := range links { // PlanRecovery sorts the commands
		next = append(next, fmt.Sprintf("petal cluster link force %s --copy-on %s --accept-loss", strings.Join(ids, " "), node))
	}
	var text []string
	for _, left := range []cluster.SurvivingCopy{cluster.WholeCopy, cluster.AbsentCopy, cluster.PartialCopy, cluster.StaleCopy, cluster.NoCopy} {
		n := share[left]
		if n == 0 {
			continue
		}
		at := since[left].Local().Format(time.DateTime)
		text = append(text, map[cluster.SurvivingCopy]string{
			cluster.WholeCopy:   fmt.Sprintf("%d %% whole", health.Percent(n)),
			cluster.AbsentCopy:  fmt.Sprintf("%d %% on an absent brick", health.Percent(n)),
			cluster.PartialCopy: fmt.Sprintf("%d %% without the blocks that had not been copied since %s", health.Percent(n), at),
			cluster.StaleCopy:   fmt.Sprintf("%d %% without the writes since %s", health.Percent(n), at),
			cluster.NoCopy:      fmt.Sprintf("%d %% gone", health.Percent(n)),
		}[left])
	}
	if out.Text = strings.Join(text, ", "); out.Left == "whole" {
		out.Text = "whole"
	}
	if d.Damaged {
		out.Text += ", except for the data that it had lost before"
	}
	if d.SealedLost > 0 {
		out.Left, out.Text = "gone", fmt.Sprintf("sealed data: %d %% gone; data that is not sealed yet: %s", health.Percent(d.SealedLost), out.Text)
	}
	return out, next
}

// Recover carries out the plan. The result is durable on return.
func (p *RecoverPlan) Recover() error {
	if err := p.recovery.Do("petal cluster recover on " + p.Node); err != nil {
		return err
	}
	p.Done = true
	return nil
}

// Close releases the node's directory.
func (p *RecoverPlan) Close() error { return p.recovery.Close() }
