package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/config"
	"petal/appliance/rebuild"
	"petal/appliance/transfer"
	"petal/cluster/phrase"
)

var clusterRestoreCommand = spec{
	name: "restore", usage: "rebuild a lost cluster in a new one, from a backup store", args: "URL [DISK[@TIME]...]", must: "--identity FILE",
	description: `Restores the disks with their WWIDs, layouts, labels and limits; the targets, hosts and
CHAP secrets; and the store, schedules, plans and policies. Disks that were backed up
together return as of one moment, and are exported when all of them are complete. With
DISK, only those disks and their companions are restored, and with @TIME from their last
backups up to that time. The ID of a backup can stand in place of TIME. The private key
stays in this command.

The command first shows its plan. Except in a drill, it asks to confirm it, or needs --yes.
ALL OLD NODES MUST BE OFF, AND NO HOST MAY STILL HAVE ONE OF THE DISKS MOUNTED. Otherwise
hosts corrupt their data. The command refuses if it finds an old node that still runs.
If the old cluster has written to the store recently, it also needs --off-since.

After an interruption or a failure, run the command again; it keeps what is done. The exit
status is 1 if something is left to do, and 6 if a backup is damaged or lacks data.

With --drill, the disks get new WWIDs and are not exported, and nothing else is created.
A drill only reads the store, so the old cluster may keep running.

` + urlHelp,
	flags: nodeFlags(catalogFlags(identityFlag,
		&cli.BoolFlag{Name: "drill", Usage: "rehearse: restore only the disks, with new WWIDs"},
		&cli.BoolFlag{Name: "any-layout", Usage: "give a disk the default scheme or class if the cluster cannot provide its own"},
		&cli.BoolFlag{Name: "unencrypted", Usage: "restore a cluster that required encrypted drives to one that does not"},
		&cli.BoolFlag{Name: "incomplete", Usage: "export disks even if others that were backed up with them are missing"},
		&cli.BoolFlag{Name: "dry-run", Usage: "only show the plan"},
		&cli.StringFlag{Name: "off-since", Usage: "confirm that all old nodes have been off since `TIME`, despite a recent upload"},
		&cli.BoolFlag{Name: "yes", Usage: "confirm that the old nodes are off, and that no host has a disk mounted"},
	)...),
	run: runClusterRestore,
}

// clusterRestore is one run of `petal cluster restore`.
type clusterRestore struct {
	c      *call
	config rebuild.Config

	mu  sync.Mutex // guards the output while several disks are restored
	bar *progressBar
}

func runClusterRestore(c *call) error {
	r := &clusterRestore{c: c, bar: newProgressBar(c, "restoring", nil)}
	if err := r.configure(); err != nil {
		return err
	}
	defer r.config.Store.Close()
	var plan *rebuild.Plan
	var refusal error
	if err := r.untilSignal(func(ctx context.Context) (err error) {
		if plan, err = rebuild.NewPlan(ctx, r.config); err == nil {
			refusal = plan.Check(ctx)
		}
		return cmp.Or(err, ctx.Err())
	}); err != nil {
		return err
	}
	if c.Bool("dry-run") || refusal != nil {
		return cmp.Or(show(c, &plan.Report, nil, showRestorePlan), refusal)
	}
	if err := r.confirm(plan); err != nil {
		return err
	}
	r.bar.total, r.bar.began = plan.Bytes(), time.Now()
	stopped := r.untilSignal(plan.Run)
	r.bar.line.clear()
	return cmp.Or(show(c, &plan.Report, nil, showRestoreResult), stopped, restoreError(&plan.Report))
}

// untilSignal catches signals only during a step, so that they still end the command while it waits for an answer.
func (r *clusterRestore) untilSignal(step func(context.Context) error) error {
	ctx, cancel := r.c.untilSignalOrHangup()
	defer cancel()
	if err := step(ctx); err == nil || ctx.Err() == nil {
		return err
	}
	return r.c.interrupted()
}

func (r *clusterRestore) configure() error {
	c := r.c
	if !c.IsSet(identityFlag.Name) {
		return c.misuse("--identity is missing", "name the file with the private key, which `petal backup store keygen` has written")
	}
	keys, err := identityOf(c)
	if err != nil {
		return err
	}
	before, errBefore := r.moment("before")
	offSince, errOff := r.moment("off-since")
	if err := cmp.Or(errBefore, errOff); err != nil {
		return err
	}
	if time.Until(offSince) > time.Minute { // it would confirm uploads that have not happened yet
		return c.misuse("--off-since is in the future", "check the date and the time zone; it is now "+time.Now().Format(time.RFC3339))
	}
	names, until := slices.Clone(c.Args().Tail()), map[string]rebuild.Limit{}
	for i, reference := range names {
		name, text, limited := strings.Cut(reference, "@")
		names[i] = name
		switch at := momentOf(reference); {
		case !limited:
		case !at.IsZero():
			until[name] = rebuild.Limit{Time: at}
		case len(text) >= 12 && strings.Trim(text, "0123456789abcdef") == "":
			until[name] = rebuild.Limit{ID: text}
		default:
			return c.misuse(fmt.Sprintf("%q does not end with a time or the ID of a backup", reference), "write a disk and a time such as db@2026-12-24T18:00")
		}
	}
	cfg, err := storeConfig(c, c.arg(0))
	if err != nil {
		return err
	}
	store, err := backup.Open(cfg)
	if err != nil {
		return err
	}
	node := c.node()
	node.OnWarning = func(text string) { r.say("petal: %s", text) }
	store.WaitWhenAway(func(err error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		c.storeIsAway(err)
	})
	place := api.NewBackupStore{URL: cfg.URL, Endpoint: cfg.Endpoint, Region: cfg.Region, CA: linesOf(cfg.CA), Secret: secretOf(cfg.Credentials)}
	r.config = rebuild.Config{Store: store, Place: place, Keys: keys, Node: node, Restore: r.restoreDisk,
		Origin: c.String("origin"), Before: before, OffSince: offSince, Disks: names, Until: until,
		Temporary: func(disk string, b backup.Backup) string { return transfer.TemporaryDisk(disk, b.ID, false) },
		Arrived:   func(disk string) { r.say("petal: disk %s has arrived", disk) },
		Drill:     c.Bool("drill"), AnyLayout: c.Bool("any-layout"), Incomplete: c.Bool("incomplete"), Unencrypted: c.Bool("unencrypted")}
	return nil
}

// moment returns the time in an option, or zero if that is not set.
func (r *clusterRestore) moment(option string) (time.Time, error) {
	t, _ := parseMoment(r.c.String(option), time.Local)
	if t.IsZero() && r.c.IsSet(option) {
		return t, r.c.misuse(fmt.Sprintf("--%s %q is not a time", option, r.c.String(option)), "write a time such as 2026-12-24T18:00 or 2026-12-24T17:00:00Z")
	}
	return t, nil
}

func (r *clusterRestore) say(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.bar.line.clear()
	r.c.say(format, args...)
}

func (r *clusterRestore) confirm(plan *rebuild.Plan) error {
	c := r.c
	var w io.Writer = c.out
	if c.Bool("json") {
		w = c.err
	}
	showRestorePlan(w, &plan.Report)
	fmt.Fprintln(w)
	if plan.Drill || c.Bool("yes") || c.confirm("Type yes if all old nodes are off for good, and no host has one of these disks mounted: ") {
		return nil
	}
	return config.WithHint(errors.New("petal cluster restore: nothing was changed"),
		"switch the old nodes off, and unmount the disks on all hosts or restart them; to confirm that in a script, use --yes")
}

func (r *clusterRestore) restoreDisk(ctx context.Context, b backup.Backup, as api.RestoredDisk) (backup.Loss, error) {
	x := r.config
	catalog, err := x.Store.List(ctx, backup.Filter{Origin: b.Origin, DiskID: b.DiskID, Before: x.Before})
	if err != nil {
		return backup.Loss{}, err
	}
	chain, err := x.Store.OpenChain(ctx, catalog, b, backup.ChainOptions{Keys: x.Keys})
	if err != nil {
		return backup.Loss{}, err
	}
	one := &transfer.Restore{Chain: chain, Disk: as, Snapshot: rebuild.Marker, Progress: r.advance, Skipped: r.advance}
	if _, err := one.Run(ctx, x.Node); err != nil {
		return backup.Loss{}, err
	}
	return one.Loss(ctx, nil)
}

func (r *clusterRestore) advance(bytes uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.bar.add(bytes)
}

// restoreError returns the error for a run that has left something to do, or nil.
func restoreError(x *rebuild.Report) error {
	var parts []string
	if left := x.Unfinished(); len(left) > 0 {
		parts = append(parts, fmt.Sprintf("%s %s not restored and exported", phrase.Named("disk", left), phrase.Pick(len(left), "is", "are")))
	}
	if n := len(x.Failures); n > 0 {
		parts = append(parts, fmt.Sprintf("%s %s missing", phrase.Count(n, "setting"), phrase.Pick(n, "is", "are")))
	}
	const again = "correct the problems in the report, and run the command again"
	switch damaged := slices.ContainsFunc(x.Disks, func(d *rebuild.DiskReport) bool { return d.Damaged }); {
	case damaged && len(parts) == 0:
		return config.WithHint(fmt.Errorf("%w: some disks had lost data when they were backed up", errDamage), "the report names them")
	case damaged:
		return config.WithHint(fmt.Errorf("%w: %s", errDamage, phrase.And(parts)), again)
	case len(parts) > 0:
		return config.WithHint(errors.New("petal cluster restore: "+phrase.And(parts)), again)
	}
	return nil
}

func showRestorePlan(w io.Writer, x *rebuild.Report) {
	at := func(t time.Time) string {
		return fmt.Sprintf("%s (%s ago)", t.Local().Format(time.DateTime), phrase.Duration(max(time.Since(t), time.Second).Round(time.Second)))
	}
	facts(w, "old cluster", x.Cluster, "origin", x.Origin, "settings of", at(x.Saved), "last upload", at(x.LastUpload))
	fmt.Fprintln(w)
	showRestoredDisks(w, x.Disks)
	showList(w, "warnings", x.Warnings)
	showList(w, "to be set again by hand", x.ByHand)
}

func showRestoreResult(w io.Writer, x *rebuild.Report) {
	showRestoredDisks(w, x.Disks)
	showList(w, "not restored", x.Failures)
	if x.Drill {
		fmt.Fprintln(w, "\nThis was a drill: the disks have new WWIDs, and are not exported. Delete them when you have checked them.")
		return
	}
	showList(w, "to be set again by hand", x.ByHand)
	fmt.Fprintf(w, "\nRecord the new origin, which `petal backup store list` shows. The backups of origin %s stay until you delete them.\n", x.Origin[:16])
}

func showRestoredDisks(w io.Writer, disks []*rebuild.DiskReport) {
	var rows [][]string
	var notes []string
	for _, d := range disks {
		taken := "-"
		if !d.Taken.IsZero() {
			taken = d.Taken.Local().Format(time.DateTime)
		}
		rows = append(rows, []string{d.Name, size(d.Size), cmp.Or(d.Scheme, "default"), cmp.Or(d.Backup, "-"), taken, string(d.State)})
		for _, text := range d.Notes {
			notes = append(notes, d.Name+": "+text)
		}
	}
	columns(w, []string{"disk", ">size", "scheme", "backup", "taken", "state"}, rows)
	showList(w, "notes", notes)
}

func showList(w io.Writer, title string, lines []string) {
	if len(lines) > 0 {
		fmt.Fprintf(w, "\n%s:\n  %s\n", title, strings.Join(lines, "\n  "))
	}
}
