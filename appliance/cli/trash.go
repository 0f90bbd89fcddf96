package cli

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/health"
	"petal/cluster/phrase"
)

var trashCommand = group("trash", "restore deleted disks, and undo rollbacks and shrinks",
	trashListCommand, trashRestoreCommand, trashEmptyCommand, trashSetCommand)

func permanentlyFlag() cli.Flag {
	return &cli.BoolFlag{Name: "permanently", Usage: "bypass the trash, so that this cannot be undone; only as root on a node"}
}

var trashListCommand = spec{
	name: "list", usage: "list the entries of the trash, oldest first",
	description: `USED is the data that only the entry holds. An entry keeps its space until it
expires, even if a drive is full.`,
	flags: nodeFlags(), run: runTrashList,
}

func runTrashList(c *call) error {
	node := c.node()
	entries, err := node.TrashEntries(c.ctx())
	if err := show(c, entries, err, showTrashEntries); err != nil || c.Bool("json") {
		return err
	}
	if x, err := node.Trash(c.ctx()); err == nil { // a token with a prefix may not read the settings
		c.say("the trash %s", keepText(x))
	}
	return nil
}

func showTrashEntries(w io.Writer, entries []api.TrashEntry) {
	rows := make([][]string, len(entries))
	for i, x := range entries {
		expires := x.Expires.Local().Format(time.DateTime)
		if x.Deleting {
			expires = "(being deleted)"
		} else if x.Locked {
			expires += " (locked)"
		}
		rows[i] = []string{x.Name, x.Cause, age(x.Since), size(x.Size), size(x.Used), fmt.Sprint(x.Snapshots), health.TrashWord(x), expires}
	}
	columns(w, []string{"entry", "cause", ">age", ">size", ">used", ">snapshots", "health", "expires"}, rows)
}

// keepText describes the settings of the trash. It completes the sentence "the trash".
func keepText(x api.Trash) string {
	text := func(seconds uint64) string {
		if seconds == 0 {
			return "is off"
		}
		return "keeps new entries for " + formatSeconds(seconds)
	}
	if x.Next == nil {
		return text(x.Keep)
	}
	return fmt.Sprintf("%s; from %s it %s", text(x.Keep), x.Next.From.Local().Format(time.DateTime), text(x.Next.Keep))
}

// trashFacts returns the status line about the trash, or nil if x is nil.
func trashFacts(x *api.Trash) []string {
	if x == nil {
		return nil
	}
	text := fmt.Sprintf("%s in %d %s", size(x.Used), x.Entries, phrase.Pick(x.Entries, "entry", "entries"))
	if x.Locked > 0 {
		text += ", of which " + size(x.Locked) + " is locked"
	}
	return []string{"trash", text + "; it " + keepText(*x)}
}

var trashRestoreCommand = spec{
	name: "restore", usage: "take a disk or its earlier contents out of the trash", args: "ENTRY",
	description: `ENTRY is a name from "petal disk trash list", such as data~3. The name of the disk is enough if
the trash has only one entry of that disk.

A deleted disk returns with its identity and its snapshots, and to its policies, schedules,
backup plans and replication. It also returns to its hosts, whose saved logins work again,
unless you give --host or --no-export.

The contents before a rollback or a shrink return as a snapshot of the disk, to which you
can then roll back. The present contents of the disk do not change. With --as, they return
as a separate disk. That can require --host if the disk's access rules have changed since.`,
	flags: nodeFlags(&cli.StringFlag{Name: "as", Usage: "restore it as the disk `NEW`"}, hostFlag(),
		&cli.BoolFlag{Name: "no-export", Usage: "do not return it to its hosts"}),
	run: func(c *call) error {
		if c.IsSet("as") && c.String("as") == "" {
			return c.misuse("--as is empty", "give the name of the new disk")
		}
		host, err := c.host()
		if err != nil {
			return err
		}
		x, err := c.node().RestoreTrash(c.ctx(), c.arg(0), api.Restore{As: c.String("as"), Host: host, NoExport: c.Bool("no-export")})
		if x.Snapshot != "" {
			return c.line(x, err, "restored snapshot %s@%s; `petal snapshot rollback %[1]s@%[2]s` returns the disk to it", x.Disk, x.Snapshot)
		}
		if err := c.line(x, err, "restored disk %s", x.Disk); err != nil {
			return err
		}
		if host != "" || len(x.Exports) == 0 {
			c.sayHowToReach(host, x.Disk)
		} else if !c.Bool("json") {
			c.say("its hosts have it again, as %s", exports(x.Exports))
		}
		return nil
	},
}

var trashEmptyCommand = spec{
	name: "empty", usage: "delete entries of the trash permanently", args: "[ENTRY]",
	description: `Deletes one entry, or all entries with --all. This cannot be undone, and needs the role
admin. An entry with a locked snapshot stays until the lock ends. At a terminal, --all
asks for confirmation.`,
	flags: nodeFlags(
		&cli.BoolFlag{Name: "all", Usage: "delete all entries"},
		&cli.BoolFlag{Name: "yes", Usage: "do not ask"},
	),
	run: runTrashEmpty,
}

func runTrashEmpty(c *call) error {
	if c.Bool("all") != (c.arg(0) == "") { // an unset variable in a script must not empty the whole trash
		return c.misuse("give either ENTRY or --all", "`petal disk trash list` shows the entries")
	}
	if c.Bool("all") && !c.Bool("yes") && c.terminal() != nil && !c.confirm("All entries of the trash will be deleted permanently. Type yes to continue: ") {
		return config.WithHint(errors.New("petal disk trash empty: nothing was deleted"), "--yes skips the question")
	}
	x, err := c.node().EmptyTrash(c.ctx(), c.arg(0))
	return show(c, x, err, func(w io.Writer, x api.Emptied) {
		for _, name := range x.Deleted {
			fmt.Fprintln(w, "deleted", name)
		}
	})
}

var trashSetCommand = spec{
	name: "set", usage: "set how long the trash keeps entries, or turn it off", must: "--keep TIME",
	description: `A longer time takes effect immediately. A shorter time, or off, takes effect after 24
hours, and is reported by webhook and mail now. To cancel such a change, set the present
time again. Entries that are in the trash keep the time that they have.`,
	flags: nodeFlags(&cli.StringFlag{Name: "keep", Usage: "keep new entries for `TIME`, such as 24h or 7d, or off"}),
	run:   runTrashSet,
}

func runTrashSet(c *call) (err error) {
	var change api.TrashChange
	switch c.String("keep") {
	case "":
		return c.misuse("--keep is missing", "write a time such as 24h or 7d, or off")
	case "off":
	default:
		if change.Keep, err = c.seconds("keep", time.Second, "24h or 7d, or off"); err != nil {
			return err
		}
	}
	x, err := c.node().SetTrash(c.ctx(), change)
	return c.line(x, err, "the trash %s", keepText(x))
}
