package cli

import (
	"cmp"
	"context"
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

var backupPlanCommand = group("plan", "choose which disks are backed up to which store, and how often",
	backupSetCommand, backupShowCommand, backupDeleteCommand)

var backupSetCommand = spec{
	name: "set", usage: "start or change the regular backups of disks", args: "DISK[,DISK...]", must: "--store STORE",
	description: `The first backup begins immediately and holds all data. Later ones hold the changes, and from
time to time petal starts again with a full one. Disks that are named together are backed up
as of the same moment. A disk can be backed up to several stores.

With --backup-lock, nobody can delete a backup from the bucket before its time, not even with the
bucket's credentials. You then pay for its space until that time.

To change a plan, name its disks, its store and the settings to change. The others stay as they
are; --backup-lock=false and --at "" remove theirs. The defaults apply only to a new plan. If backups
would expire earlier than before, the command says which, and none is deleted for a day.`,
	flags: nodeFlags(
		&cli.StringFlag{Name: "store", Usage: "name of the `STORE`; see \"petal backup store list\""},
		&cli.StringFlag{Name: "every", Usage: "`TIME` between two backups, such as 4h or 1d; at least 1m", Value: "1d"},
		&cli.StringFlag{Name: "at", Usage: "`TIME` of day of a backup, such as 02:00; the default is midnight"},
		&cli.StringFlag{Name: "zone", Usage: "time `ZONE` of --at, such as Europe/Berlin; the default is UTC"},
		&cli.StringFlag{Name: "keep", Usage: "keep each backup for at least this `TIME`, which must cover the interval", Value: "30d"},
		&cli.BoolFlag{Name: "backup-lock", Usage: "lock each backup in the bucket for as long as it is kept"},
		deleteNowFlag(),
	),
	run: func(c *call) (err error) {
		req := api.NewBackupPlan{Disks: config.Words(c.Args().Slice()...), Store: c.String("store"),
			At: c.String("at"), Zone: c.String("zone"), Lock: c.Bool("backup-lock"), DeleteNow: c.Bool("delete-now")}
		if req.Store == "" {
			return c.misuse("--store is missing", "--store STORE names one of `petal backup store list`")
		}
		if req.Every, err = c.seconds("every", time.Minute, "4h or 1d"); err != nil {
			return err
		}
		if req.Keep, err = c.seconds("keep", time.Minute, "7d or 30d"); err != nil {
			return err
		}
		req.Keep = ifSet(c, "keep", req.Keep, max(req.Keep, req.Every))
		plans, err := current(c, c.node(), (*api.Client).BackupPlans)
		if err != nil {
			return err
		}
		keepOmittedOfPlans(c, &req, plans)
		made, err := c.node().SetBackupPlan(c.ctx(), req)
		return c.line(made, err, "%s: backed up to %s every %s, %s", strings.Join(made.Disks, ","), made.Store, planInterval(made), planRetention(made))
	},
}

// keepOmittedOfPlans gives a request the present values of the flags that are not set. If the request joins several plans, it
// gets the longest retention and the shortest interval, and locks if any of them does.
func keepOmittedOfPlans(c *call, req *api.NewBackupPlan, plans []api.BackupPlan) {
	plans = slices.DeleteFunc(plans, func(x api.BackupPlan) bool {
		return x.Store != req.Store || !slices.ContainsFunc(x.Disks, func(disk string) bool { return slices.Contains(req.Disks, disk) })
	})
	if len(plans) == 0 {
		return
	}
	old := plans[0]
	for _, x := range plans[1:] {
		if old.Every, old.Keep, old.Lock = min(old.Every, x.Every), max(old.Keep, x.Keep), old.Lock || x.Lock; old.At == "" {
			old.At, old.Zone = x.At, x.Zone
		}
	}
	req.Every, req.Keep = ifSet(c, "every", req.Every, old.Every), ifSet(c, "keep", req.Keep, old.Keep)
	req.Lock, req.At = ifSet(c, "backup-lock", req.Lock, old.Lock), ifSet(c, "at", req.At, old.At)
	if req.At != "" { // a zone goes with its time of day
		req.Zone = ifSet(c, "zone", req.Zone, old.Zone)
	}
}

func planInterval(x api.BackupPlan) string {
	return intervalText(api.Schedule{Every: x.Every, At: x.At, Zone: x.Zone})
}

func planRetention(x api.BackupPlan) string {
	if x.Lock {
		return "locked for at least " + formatSeconds(x.Keep)
	}
	return "kept for " + formatSeconds(x.Keep)
}

var backupShowCommand = spec{
	name: "list", usage: "list the plans and the age of their newest backups, or show those of a disk in detail", args: "[DISK]",
	description: `AGE is the age of the snapshot in the newest backup. Later writes are not backed up yet. The
state is LATE if the age is more than 1.5 times the interval, and exceeds the interval by at
least a minute. VERIFIED is the age of the newest backup that the cluster has read back and found
intact. "petal backup list STORE" shows the backups themselves.`,
	flags: nodeFlags(),
	run: func(c *call) error {
		if c.arg(0) == "" {
			return listing((*api.Client).BackupPlans, showBackupPlans)(c)
		}
		list, err := backupPlansOf(c.ctx(), c.node(), c.arg(0), "")
		return show(c, list, err, func(w io.Writer, list []api.BackupPlan) {
			for i, x := range list {
				if i > 0 {
					fmt.Fprintln(w)
				}
				showBackupPlan(w, x)
			}
		})
	},
}

// backupPlansOf returns at least one plan of a disk. Unless store is empty, it returns only the plan for that store.
func backupPlansOf(ctx context.Context, node *api.Client, disk, store string) ([]api.BackupPlan, error) {
	list, err := node.BackupPlans(ctx)
	list = slices.DeleteFunc(list, func(x api.BackupPlan) bool { return !slices.Contains(x.Disks, disk) || store != "" && x.Store != store })
	if err == nil && len(list) == 0 {
		if store != "" {
			store = " to store " + store
		}
		err = &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("disk %q is not backed up%s", disk, store),
			Advice: "`petal backup plan list` lists the plans, and `petal backup plan set` creates one"}
	}
	return list, err
}

func showBackupPlans(w io.Writer, list []api.BackupPlan) {
	rows := make([][]string, len(list))
	for i, x := range list {
		newest := "-"
		if x.Made != nil {
			newest = age(*x.Made)
		}
		rows[i] = []string{strings.Join(x.Disks, " "), x.Store, planInterval(x), planRetention(x) + byPolicy(x), newest, verifiedAge(x), backupState(x)}
	}
	columns(w, []string{"disks", "store", ">every", "backups", ">age", ">verified", "state"}, rows)
}

func byPolicy(x api.BackupPlan) string {
	if x.Policy == "" {
		return ""
	}
	return ", by policy " + x.Policy
}

func backupState(x api.BackupPlan) string {
	switch {
	case x.Failing != nil:
		return "FAILING: " + x.Error
	case x.Late:
		return "LATE: " + x.Error
	case x.Loss != "":
		return "DATA LOST: " + x.Loss
	case x.Damage != "":
		return "DAMAGED: " + x.Damage
	case x.Sending != "":
		return fmt.Sprintf("backing up (%d%%)", x.Percent)
	case x.Snapshot == "":
		return "no backup yet"
	case x.ExpiryPaused != nil:
		return "ok; a shorter retention begins at " + x.ExpiryPaused.Local().Format(time.DateTime)
	}
	return "ok"
}

func showBackupPlan(w io.Writer, x api.BackupPlan) {
	lines := []string{"disks", strings.Join(x.Disks, " "), "store", x.Store,
		"backups", "every " + planInterval(x) + ", " + planRetention(x) + byPolicy(x), "state", backupState(x)}
	if x.Made != nil {
		lines = append(lines, "newest",
			fmt.Sprintf("%s (%s), created %s ago, complete at %s", x.Snapshot, backupSize(x), ago(*x.Made), x.Sent.Local().Format(time.DateTime)))
	}
	lines = append(lines, proofFacts(x)...)
	if x.Failures > 0 && x.Failing != nil {
		lines = append(lines, "failing", fmt.Sprintf("since %s, %s", x.Failing.Local().Format(time.DateTime), phrase.Count(x.Failures, "attempt")))
	}
	if x.ExpiryPaused != nil {
		lines = append(lines, "expiry", "no backup is deleted before "+x.ExpiryPaused.Local().Format(time.DateTime))
	}
	if x.Hint != "" {
		lines = append(lines, "fix", x.Hint)
	}
	facts(w, lines...)
}

func backupSize(x api.BackupPlan) string {
	if x.Full {
		return "full, " + phrase.Size(x.Bytes)
	}
	return "incremental, " + phrase.Size(x.Bytes)
}

func whichStoreFlag() cli.Flag {
	return &cli.StringFlag{Name: "store", Usage: "name of the `STORE`, if the disk is backed up to several"}
}

var backupNowCommand = spec{
	name: "now", usage: "back up a disk now, and wait until the backup is complete", args: "DISK",
	description: `The other disks of the plan are backed up too. If the backup fails, the command prints the
reason and exits, and the cluster keeps trying. The exit status is 6 if the backup is complete,
but a disk had lost data.`,
	flags: nodeFlags(whichStoreFlag(),
		&cli.BoolFlag{Name: "full", Usage: "back up all data, so that the backup depends on no earlier one"},
		&cli.BoolFlag{Name: "no-wait", Usage: "return as soon as the snapshot exists"}),
	run: runBackupNow,
}

func runBackupNow(c *call) error {
	disk, store := c.arg(0), c.String("store")
	plans, err := backupPlansOf(c.ctx(), c.node(), disk, store)
	if err != nil {
		return err
	}
	made, err := c.node().BackUpNow(c.ctx(), disk, api.BackupNow{Store: store, Full: c.Bool("full")})
	if err != nil || c.Bool("no-wait") {
		return c.line(made, err, "%s will be backed up in the background", made)
	}
	// The backup of a later snapshot is as good as that of this one. The order of the list does not depend on clocks.
	x := plans[0]
	earlier, err := c.node().Snapshots(c.ctx(), x.Disks[0])
	if err != nil {
		return err
	}
	if at := slices.IndexFunc(earlier, func(s api.Snapshot) bool { return s.Name == made.Name }); at >= 0 {
		earlier = earlier[:at]
	}
	failures := x.Failures
	err = c.await("the backup", "`petal backup plan list` shows its progress", func(ctx context.Context) (string, bool, error) {
		plans, err := backupPlansOf(ctx, c.node(), disk, x.Store)
		if err != nil {
			return "", false, err
		}
		switch x = plans[0]; {
		case x.Snapshot != "" && !slices.ContainsFunc(earlier, func(s api.Snapshot) bool { return s.Name == x.Snapshot }):
			return "", true, nil
		case x.Failures > failures:
			return "", false, &api.Error{Kind: api.Unavailable, Message: fmt.Sprintf("%s is not backed up yet: %s", made, x.Error),
				Advice: cmp.Or(x.Hint, "the cluster keeps trying; `petal backup plan list` shows when it has succeeded")}
		}
		failures = x.Failures
		if x.Sending == "" {
			return "waiting for the backup to begin", false, nil
		}
		return fmt.Sprintf("%s %s %d%%", x.Sending, bar(uint64(min(x.Percent, 100)), 100), x.Percent), false, nil
	})
	if x.Damage != "" {
		c.say("petal: warning: %s; `petal backup verify %s` shows which backups remain", x.Damage, x.Store)
	}
	if err := c.line(x, err, "%s@%s is backed up to %s (%s)", disk, x.Snapshot, x.Store, backupSize(x)); err != nil || x.Loss == "" {
		return err
	}
	return config.WithHint(fmt.Errorf("%w: %s", errDamage, x.Loss), "if an earlier backup is whole, it is kept; `petal backup list "+x.Store+"` shows it")
}

var backupDeleteCommand = spec{
	name: "delete", usage: "stop backing up a disk and the other disks of its plan", args: "DISK",
	description: `The backups remain in the store, and do not expire. The plan's last snapshot remains too, so
that "petal backup plan set" can continue with an incremental backup. Delete that snapshot if you
do not need it.

If a policy with this store protects the disks, it takes over their backups. The plan of a
policy cannot be deleted; see "petal policy release".`,
	flags: nodeFlags(whichStoreFlag()),
	run: func(c *call) error {
		disk, store := c.arg(0), c.String("store")
		plans, err := backupPlansOf(c.ctx(), c.node(), disk, store)
		if err == nil {
			err = c.node().DeleteBackupPlan(c.ctx(), disk, store)
		}
		if err != nil {
			return err
		}
		if next, _ := backupPlansOf(c.ctx(), c.node(), disk, plans[0].Store); len(next) > 0 && next[0].Policy != "" {
			c.say("petal: policy %s now backs up disk %s to %s", next[0].Policy, disk, next[0].Store)
		} else {
			c.say("petal: stopped the backups of %s to %s; the existing ones remain in the store, and do not expire",
				phrase.Named("disk", plans[0].Disks), plans[0].Store)
		}
		return c.done("deleted", "the backup plan of "+disk, err)
	},
}
