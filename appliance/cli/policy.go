package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/phrase"
)

var policyCommand = group("policy", "protect disks from their creation, by name or label",
	policySetCommand, policyListCommand, policyShowCommand, policyReleaseCommand, policyDeleteCommand)

var policySetCommand = spec{
	name: "set", usage: "create or change a policy", args: "NAME",
	description: `A policy takes snapshots of all disks that it selects, and backs them up. For example:

   petal policy set vms --match 'pve-*' --every 1h --keep-hourly 24 --lock 2d --backup offsite

A disk joins as soon as it matches, and stays after a rename, a change of its labels, or a
return from the trash. The disks of one Proxmox guest are taken at the same moment, and so
are disks with the same value of the label "together".

To change a policy, give the settings to change. The others stay as they are; "" or 0 removes
one. A shorter retention takes effect after 24 hours, and so does any change that weakens a
policy with locks. To cancel such a change, run the command with only the name.`,
	flags: nodeFlags(slices.Concat([]cli.Flag{
		&cli.StringSliceFlag{Name: "match", Usage: "select the disks whose names match a `PATTERN`, with * and ? (may be repeated)"},
		&cli.StringSliceFlag{Name: "except", Usage: "do not select the disks whose names match a `PATTERN` (may be repeated)"},
		&cli.StringSliceFlag{Name: "with-label", Usage: "select only the disks that have the label `KEY[=VALUE]` (may be repeated)"},
		&cli.StringSliceFlag{Name: "add-disk", Usage: "let `DISK` join although it is not selected (may be repeated)"},
		&cli.StringFlag{Name: "every", Usage: "`TIME` between two snapshots; the default is 1h"},
		&cli.StringFlag{Name: "at", Usage: "`TIME` of day of a snapshot and a backup, such as 02:00; the default is midnight"},
	}, retentionFlags(), []cli.Flag{
		&cli.StringFlag{Name: "backup", Usage: "back the disks up to `STORE`"},
		&cli.StringFlag{Name: "backup-every", Usage: "`TIME` between two backups; the default is 1d"},
		&cli.StringFlag{Name: "backup-keep", Usage: "keep each backup for at least this `TIME`; the default is 30d"},
		&cli.BoolFlag{Name: "backup-lock", Usage: "lock each backup in the bucket for as long as it is kept"},
		deleteNowFlag(),
	})...),
	run: runPolicySet,
}

func runPolicySet(c *call) error {
	all, err := current(c, c.node(), (*api.Client).Policies)
	if err != nil {
		return err
	}
	n := api.NewPolicy{Name: c.arg(0)}
	if at := slices.IndexFunc(all, func(p api.Policy) bool { return p.Name == n.Name }); at >= 0 {
		n = all[at].NewPolicy
	}
	for _, x := range []struct {
		flag    string
		seconds *uint64
	}{{"every", &n.Every}, {"lock", &n.Lock}, {"backup-every", &n.BackupEvery}, {"backup-keep", &n.BackupKeep}} {
		value, err := c.secondsOrNone(x.flag, time.Second, "1h or 2d")
		if err != nil {
			return err
		}
		*x.seconds = ifSet(c, x.flag, value, *x.seconds)
	}
	list := func(flag string, old []string) []string {
		return ifSet(c, flag, config.Words(c.StringSlice(flag)...), old)
	}
	labels := strings.Split(strings.Join(c.StringSlice("with-label"), ","), ",") // they may have spaces
	labels = slices.DeleteFunc(labels, func(l string) bool { return l == "" })
	n.Match, n.Except, n.Add = list("match", n.Match), list("except", n.Except), list("add-disk", nil)
	n.Labels = ifSet(c, "with-label", labels, n.Labels)
	n.At, n.Zone, n.Keep = ifSet(c, "at", c.String("at"), n.At), ifSet(c, "zone", c.String("zone"), n.Zone), retentionOf(c, n.Keep)
	n.Store, n.BackupLock = ifSet(c, "backup", c.String("backup"), n.Store), ifSet(c, "backup-lock", c.Bool("backup-lock"), n.BackupLock)
	n.DeleteNow = c.Bool("delete-now")
	p, err := c.node().SetPolicy(c.ctx(), n)
	return show(c, p, err, func(w io.Writer, p api.Policy) { facts(w, policyFacts(p, phrase.Some)...) })
}

func policySelector(p api.Policy) string {
	var parts []string
	if len(p.Match) > 0 {
		parts = append(parts, phrase.Or(p.Match))
	}
	if len(p.Labels) > 0 {
		parts = append(parts, "with "+phrase.Named("label", p.Labels))
	}
	if len(p.Except) > 0 {
		parts = append(parts, "except "+phrase.And(p.Except))
	}
	return strings.Join(parts, ", ")
}

func policySnapshots(p api.Policy) string {
	if p.Keep == (api.Keep{}) {
		return "none"
	}
	x := api.Schedule{Every: p.Every, At: p.At, Zone: p.Zone, Lock: p.Lock}
	return fmt.Sprintf("every %s, keeps %s%s", intervalText(x), retentionText(p.Keep), lockText(x))
}

func policyBackups(p api.Policy) string {
	if p.Store == "" {
		return "none"
	}
	x := api.BackupPlan{NewBackupPlan: api.NewBackupPlan{Every: p.BackupEvery, At: p.At, Zone: p.Zone, Keep: p.BackupKeep, Lock: p.BackupLock}}
	return fmt.Sprintf("to %s every %s, %s", p.Store, planInterval(x), planRetention(x))
}

// policyFacts describes a policy. The function names formats a list of disks.
func policyFacts(p api.Policy, names func([]string) string) []string {
	lines := []string{"name", p.Name, "selects", policySelector(p), "snapshots", policySnapshots(p), "backups", policyBackups(p)}
	add := func(label string, disks []string, note string) {
		if len(disks) > 0 {
			lines = append(lines, label, names(disks)+note)
		}
	}
	if add("disks", p.Disks, ""); len(p.Disks) == 0 {
		lines = append(lines, "disks", "none yet")
	}
	add("unmatched", p.Unmatched, " (not selected, but protected until `petal policy release`)")
	add("other plan", p.OtherPlan, " (see `petal backup plan list`)")
	add("BEHIND", p.Behind, " (see `petal status --cluster`)")
	return lines
}

var policyListCommand = spec{name: "list", usage: "list the policies", flags: nodeFlags(), run: listing((*api.Client).Policies, showPolicies)}

func showPolicies(w io.Writer, list []api.Policy) {
	rows := make([][]string, len(list))
	for i, p := range list {
		rows[i] = []string{p.Name, policySelector(p), fmt.Sprint(len(p.Disks)), policySnapshots(p), policyBackups(p)}
	}
	columns(w, []string{"name", "selects", ">disks", "snapshots", "backups"}, rows)
	for _, p := range list {
		if len(p.Behind) > 0 {
			fmt.Fprintf(w, "PROBLEM: policy %s is failing or late for %s; see `petal status --cluster`\n", p.Name, phrase.Named("disk", p.Behind))
		}
		showPending(w, "policy "+p.Name, p.Pending, p.Paused)
	}
}

var policyShowCommand = spec{
	name: "show", usage: "show a policy with all its disks", args: "NAME", flags: nodeFlags(),
	run: func(c *call) error {
		all, err := c.node().Policies(c.ctx())
		if err != nil {
			return err
		}
		at := slices.IndexFunc(all, func(p api.Policy) bool { return p.Name == c.arg(0) })
		if at < 0 {
			return &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("policy %q does not exist", c.arg(0)), Advice: "see `petal policy list`"}
		}
		return show(c, all[at], nil, showPolicy)
	},
}

func showPolicy(w io.Writer, p api.Policy) {
	lines := policyFacts(p, func(disks []string) string { return strings.Join(disks, " ") })
	for _, x := range p.Deleted {
		lines = append(lines, "deleted", fmt.Sprintf("%s (%s), whose backups expire at %s", x.Name, x.ID, x.Expires.Local().Format(time.DateTime)))
	}
	facts(w, lines...)
	showPending(w, "policy "+p.Name, p.Pending, p.Paused)
}

var policyReleaseCommand = spec{
	name: "release", usage: "take disks out of a policy", args: "NAME DISK[,DISK...]",
	description: `The policy must no longer select the disks; see --except of "petal policy set". Their
snapshots and backups remain, and no longer expire. A policy with locks releases them after
24 hours.

To keep the backups of a deleted disk from expiring, give its name or its ID, as "petal policy
show" prints them.`,
	flags: nodeFlags(),
	run: func(c *call) error {
		p, err := c.node().ReleaseDisks(c.ctx(), c.arg(0), api.PolicyRelease{Disks: config.Words(c.Args().Tail()...)})
		return show(c, p, err, func(w io.Writer, p api.Policy) { facts(w, policyFacts(p, phrase.Some)...) })
	},
}

var policyDeleteCommand = spec{
	name: "delete", usage: "delete a policy", args: "NAME",
	description: `Its snapshots and backups remain, and no longer expire. A policy with locks continues for
24 hours.`,
	flags: nodeFlags(), run: onName("deleted", (*api.Client).DeletePolicy),
}

// lastBackupText returns the age of a disk's newest backup, or why it has none.
func lastBackupText(d api.Disk) string {
	switch {
	case d.LastBackup != nil:
		return age(*d.LastBackup)
	case len(d.BackedUpTo) > 0:
		return "waiting"
	}
	return "none"
}
