package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
)

var snapshotScheduleCommand = group("schedule", "create and delete snapshots automatically", scheduleSetCommand, scheduleListCommand, scheduleDeleteCommand)

var scheduleSetCommand = spec{
	name: "set", usage: "create or change a schedule", args: "NAME DISK[,DISK...]",
	description: `Snapshots are created at multiples of --every, counted from the time of day --at in the
time zone --zone. For example, --at 02:00 --zone Europe/Berlin creates one every night.
All disks get their snapshots at the same moment. The first ones are created immediately.

The schedule keeps its newest snapshot and those that a --keep option selects. For
example, --every 1h --keep-hourly 24 --keep-daily 7 keeps one snapshot for each of the
last 24 hours and one for each of the last 7 days. It never deletes snapshots that you
created yourself.

With --lock, nobody can delete a snapshot until it is that old. A change that weakens such
a schedule, or deletes it, is reported immediately and takes effect after 24 hours.

To change a schedule, name all its disks and the settings to change. The others stay as they
are; the value 0 removes a --keep option or the lock. A shorter retention says which snapshots
it will delete, and takes effect after 24 hours.`,
	flags: nodeFlags(slices.Concat([]cli.Flag{
		&cli.StringFlag{Name: "every", Usage: "`TIME` between two snapshots, such as 15m, 1h or 1d; at least 1m; with --at, the default is 1d", Value: "1h"},
		&cli.StringFlag{Name: "at", Usage: "`TIME` of day of a snapshot, such as 02:00; the default is midnight"},
	}, retentionFlags(), []cli.Flag{deleteNowFlag()})...),
	run: runScheduleSet,
}

// retentionFlags decide which snapshots a schedule or a policy keeps.
func retentionFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "zone", Usage: "time `ZONE` of --at and the --keep options, such as Europe/Berlin; the default is UTC"},
		&cli.IntFlag{Name: "keep-last", Usage: "keep the newest `N`"},
		&cli.IntFlag{Name: "keep-hourly", Usage: "keep one snapshot for each of the last `N` hours"},
		&cli.IntFlag{Name: "keep-daily", Usage: "keep one snapshot for each of the last `N` days"},
		&cli.IntFlag{Name: "keep-weekly", Usage: "keep one snapshot for each of the last `N` weeks"},
		&cli.IntFlag{Name: "keep-monthly", Usage: "keep one snapshot for each of the last `N` months"},
		&cli.StringFlag{Name: "lock", Usage: "lock each snapshot for `TIME`, such as 2d"},
	}
}

// retentionOf returns the values of the --keep flags, and the old ones for those that are omitted.
func retentionOf(c *call, old api.Keep) api.Keep {
	count := func(flag string, old int) int { return ifSet(c, flag, c.Int(flag), old) }
	return api.Keep{Last: count("keep-last", old.Last), Hourly: count("keep-hourly", old.Hourly), Daily: count("keep-daily", old.Daily),
		Weekly: count("keep-weekly", old.Weekly), Monthly: count("keep-monthly", old.Monthly)}
}

func deleteNowFlag() cli.Flag {
	return &cli.BoolFlag{Name: "delete-now", Usage: "apply a shorter retention without the delay of 24 hours; only as root on a node"}
}

func runScheduleSet(c *call) error {
	every, err := c.seconds("every", time.Minute, "15m, 1h or 1d")
	if err != nil {
		return err
	}
	lock, err := c.secondsOrNone("lock", time.Second, "12h or 2d")
	if err != nil {
		return err
	}
	if c.IsSet("at") && !c.IsSet("every") {
		every = 24 * 60 * 60
	}
	node := c.node()
	all, err := current(c, node, (*api.Client).Schedules)
	if err != nil {
		return err
	}
	old := api.Schedule{Every: every}
	if at := slices.IndexFunc(all, func(x api.Schedule) bool { return x.Name == c.arg(0) }); at >= 0 {
		old = all[at]
	}
	keep := retentionOf(c, old.Keep)
	if keep == (api.Keep{}) {
		return c.misuse("say which snapshots to keep", "add --keep-last, --keep-hourly, --keep-daily, --keep-weekly or --keep-monthly")
	}
	if old.At == "00:00" { // the default, which permits any interval
		old.At = ""
	}
	x, err := node.SetSchedule(c.ctx(), api.Schedule{Name: c.arg(0), Disks: config.Words(c.Args().Tail()...), Keep: keep,
		Every: ifSet(c, "every", every, old.Every), At: ifSet(c, "at", c.String("at"), old.At), Zone: ifSet(c, "zone", c.String("zone"), old.Zone),
		Lock: ifSet(c, "lock", lock, old.Lock), DeleteNow: c.Bool("delete-now")})
	return c.line(x, err, "%s: %s every %s, keeps %s", x.Name, strings.Join(x.Disks, ","), intervalText(x), retentionText(x.Keep)+lockText(x))
}

var scheduleListCommand = spec{name: "list", usage: "list the snapshot schedules",
	flags: nodeFlags(), run: listing((*api.Client).Schedules, showSchedules)}

func showSchedules(w io.Writer, list []api.Schedule) {
	rows := make([][]string, len(list))
	for i, x := range list {
		last := "-"
		if x.Last != nil {
			last = age(*x.Last)
		}
		rows[i] = []string{x.Name, intervalText(x), last, retentionText(x.Keep) + lockText(x), strings.Join(x.Disks, " ")}
	}
	columns(w, []string{"name", ">every", ">last", "keeps", "disks"}, rows)
	for _, x := range list {
		if x.Error != "" {
			fmt.Fprintln(w, "PROBLEM:", x.Error)
		}
		showPending(w, "schedule "+x.Name, x.Pending)
	}
}

var scheduleDeleteCommand = spec{
	name: "delete", usage: "delete a schedule", args: "NAME",
	description: `Its snapshots remain until you delete them. A schedule that locks its snapshots
continues for 24 hours.`,
	flags: nodeFlags(), run: onName("deleted", (*api.Client).DeleteSchedule),
}

func lockText(x api.Schedule) string {
	if x.Lock == 0 {
		return ""
	}
	return ", locks for " + formatSeconds(x.Lock)
}

// intervalText says when a schedule creates snapshots, as in "24h at 02:00 Europe/Berlin".
func intervalText(x api.Schedule) string {
	if x.At == "" {
		return formatSeconds(x.Every)
	}
	return formatSeconds(x.Every) + " at " + x.At + " " + cmp.Or(x.Zone, "UTC")
}

// formatSeconds is phrase.Duration for a number of seconds from the API.
func formatSeconds(seconds uint64) string {
	return phrase.Duration(time.Duration(seconds) * time.Second)
}

func retentionText(k api.Keep) string { return plans.Keep(k).String() }
