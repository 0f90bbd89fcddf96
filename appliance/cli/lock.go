package cli

import (
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
)

var snapshotLockCommand = spec{
	name: "lock", usage: "protect snapshots from deletion, now or automatically against ransomware", args: "DISK@NAME...",
	description: `Until its lock ends, nobody can delete a snapshot or destroy its disk, not even an
administrator. A lock can be extended, but it cannot be shortened or removed, even if
the drives are full. "petal snapshot lock list" shows the longest lock that you may request.`,
	flags: nodeFlags(&cli.StringFlag{Name: "for", Usage: "lock for `TIME` from now, such as 12h or 14d"}),
	run:   runSnapshotLock,
	subs:  []spec{lockListCommand, lockAutoCommand, lockDismissCommand, lockLimitCommand},
}

func runSnapshotLock(c *call) error {
	if !c.IsSet("for") {
		return c.misuse("say how long to lock", "add --for with a time such as 14d")
	}
	length, err := c.seconds("for", time.Second, "12h or 14d")
	if err != nil {
		return err
	}
	locked, err := existingSnapshots(c)
	for i := 0; i < len(locked) && err == nil; i++ {
		locked[i], err = c.node().LockSnapshot(c.ctx(), locked[i].Disk, locked[i].Name, api.Lock{For: length})
	}
	return show(c, locked, err, func(w io.Writer, locked []api.Snapshot) {
		for _, s := range locked {
			fmt.Fprintln(w, s, "is locked until", lockEnd(s.LockedUntil))
		}
	})
}

// lockEnd formats the end of a lock, which is nil if there is no lock.
func lockEnd(t *time.Time) string {
	if t == nil {
		return "-"
	}
	return t.Local().Format(time.RFC3339)
}

var lockListCommand = spec{
	name: "list", usage: "list the disks that have locked snapshots or an automatic lock",
	description: `KEEPS is the data that the locked snapshots depend on, without copies or parity. It
includes data that the disk still uses. UNTIL is the end of the last lock. REWRITTEN is
the part of the disk's data that was overwritten or discarded in about the last day.

To lock snapshots, use "petal snapshot lock" or "petal snapshot schedule set --lock".`,
	flags: nodeFlags(), run: listing((*api.Client).Locks, showLocks),
}

func showLocks(w io.Writer, all api.Locks) {
	var rows [][]string
	var notes []string
	for _, d := range all.Disks {
		auto, rewritten := "-", "-"
		if x := d.Auto; x != nil {
			auto, rewritten = formatSeconds(x.For), fmt.Sprintf("%.0f%%", 100*x.Rewritten)
			if x.Learning {
				auto += " (learning)"
			}
			if x.Alarm != "" {
				notes = append(notes, "ALARM: disk "+d.Disk+": "+x.Alarm)
			}
			if x.Pending != nil {
				notes = append(notes, pendingNote("automatic lock of "+d.Disk, x.Pending))
			}
		}
		rows = append(rows, []string{d.Disk, fmt.Sprint(d.Snapshots), size(d.Bytes), lockEnd(d.Until), auto, rewritten})
	}
	columns(w, []string{"disk", ">locked", ">keeps", "until", "automatic", ">rewritten"}, rows)
	for _, note := range notes {
		fmt.Fprintln(w, note)
	}
	fmt.Fprintln(w, "\nthe longest lock that may be requested is", formatSeconds(all.Limit))
}

func pendingNote(what string, x *api.PendingLock) string {
	return fmt.Sprintf("PENDING: %s: %s at %s", what, x.Change, lockEnd(&x.At))
}

// showPending prints a line for each change of an object that is not nil.
func showPending(w io.Writer, what string, changes ...*api.PendingLock) {
	for _, x := range changes {
		if x != nil {
			fmt.Fprintln(w, pendingNote(what, x))
		}
	}
}

var lockAutoCommand = spec{
	name: "auto", usage: "lock the snapshots of disks when they are overwritten unusually fast", args: "DISK[,DISK...]",
	description: `The cluster learns how much of each disk is usually overwritten at each time of day. If
hosts overwrite much more, as ransomware does, it locks all snapshots of the disk and
sends an alert. It does not stop the writes. The disk needs a snapshot schedule,
preferably an hourly one, and keeps the snapshots of the last day.

Turning the automatic lock off or shortening it takes effect after 24 hours.`,
	flags: nodeFlags(
		&cli.StringFlag{Name: "for", Usage: "lock the snapshots for `TIME` after an alarm", Value: "7d"},
		&cli.BoolFlag{Name: "off", Usage: "turn the automatic lock off"},
	),
	run: runLockAuto,
}

func runLockAuto(c *call) error {
	length, err := c.seconds("for", time.Second, "7d")
	switch {
	case c.Bool("off") && c.IsSet("for"):
		return c.misuse("--off and --for contradict each other", "give only one of them")
	case c.Bool("off"):
		length = 0
	}
	names := config.Words(c.Args().Slice()...)
	disks := make([]api.DiskLocks, len(names))
	for i := 0; i < len(names) && err == nil; i++ {
		disks[i], err = c.node().SetAutoLock(c.ctx(), names[i], api.Lock{For: length})
	}
	return show(c, disks, err, func(w io.Writer, disks []api.DiskLocks) {
		for _, d := range disks {
			switch {
			case d.Auto == nil:
				fmt.Fprintf(w, "%s: has no automatic lock\n", d.Disk)
			case d.Auto.Pending != nil:
				fmt.Fprintln(w, pendingNote("automatic lock of "+d.Disk, d.Auto.Pending))
			default:
				fmt.Fprintf(w, "%s: an alarm locks its snapshots for %s\n", d.Disk, formatSeconds(d.Auto.For))
			}
		}
	})
}

var lockDismissCommand = spec{
	name: "dismiss", usage: "end the alarm of a disk's automatic lock", args: "DISK",
	description: `The snapshots stay locked. The cluster regards the writes that caused the alarm as usual
from now on, so that a regular job raises only one alarm. After a real attack, first
restore the disk, and then dismiss the alarm with --forget.`,
	flags: nodeFlags(&cli.BoolFlag{Name: "forget", Usage: "forget what is usual for the disk, so that the same writes raise an alarm again"}),
	run: func(c *call) error {
		d, err := c.node().DismissAlarm(c.ctx(), c.arg(0), api.DismissAlarm{Forget: c.Bool("forget")})
		return show(c, d, err, func(io.Writer, api.DiskLocks) {})
	},
}

var lockLimitCommand = spec{
	name: "limit", usage: "set the longest lock that anybody may request", args: "TIME",
	description: `Nobody can free the space of a locked snapshot, so the limit bounds the harm of a mistake
or a stolen token. It is 30d in a new cluster, and 0s forbids new locks. Existing locks,
schedules and automatic locks are not affected. This needs the role admin.`,
	flags: nodeFlags(),
	run: func(c *call) error {
		d, err := config.ParseDuration(c.arg(0))
		if err != nil || d < 0 {
			return c.misuse(fmt.Sprintf("%q is not a time", c.arg(0)), "write a time such as 90d")
		}
		limit := api.Lock{For: uint64(d / time.Second)}
		return c.line(limit, c.node().SetLockLimit(c.ctx(), limit), "the longest lock that may be requested is %s", formatSeconds(limit.For))
	},
}
