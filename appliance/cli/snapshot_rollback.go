package cli

import (
	"errors"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
)

var snapshotRollbackCommand = spec{
	name: "rollback", usage: "restore a disk to the state of a snapshot", args: "DISK@NAME",
	description: `The disk gets the contents and the size of the snapshot. All later writes are lost,
unless --keep-as saves them in another snapshot. All snapshots remain, including later
ones. At a terminal the command asks for confirmation.

First unmount the disk on its hosts and log them out. While a host is logged in at any
node, the command is refused without --force. A host that has the disk mounted still
caches parts of the newer contents, and would corrupt the file system.`,
	flags: nodeFlags(
		&cli.StringFlag{Name: "keep-as", Usage: "save the current contents as the snapshot DISK@`NAME`"},
		&cli.BoolFlag{Name: "force", Usage: "roll back even while hosts are logged in to the disk"},
		&cli.BoolFlag{Name: "yes", Usage: "do not ask"},
	),
	run: runSnapshotRollback,
}

func runSnapshotRollback(c *call) error {
	disk, name, err := snapshotArg(c, c.arg(0))
	if err != nil {
		return err
	}
	node, keep := c.node(), c.String("keep-as")
	if !c.Bool("yes") && c.terminal() != nil {
		s, err := node.Snapshot(c.ctx(), disk, name)
		if err != nil {
			return err
		}
		what := "is lost"
		if keep != "" {
			what = "is kept as " + disk + "@" + keep
		}
		if !c.confirm(fmt.Sprintf("Disk %s will be restored to its state of %s ago. Data written since then %s. Type yes to continue: ",
			disk, age(s.Created), what)) {
			return config.WithHint(errors.New("petal snapshot rollback: nothing was changed"), "--yes skips the question")
		}
	}
	d, err := node.RollBack(c.ctx(), disk, api.Rollback{Snapshot: name, KeepAs: keep, Force: c.Bool("force")})
	return show(c, d, err, func(w io.Writer, _ api.Disk) {
		fmt.Fprintf(w, "%s has the contents of %s@%s\n", disk, disk, name)
		if keep != "" {
			fmt.Fprintf(w, "its previous contents are in %s@%s\n", disk, keep)
		}
	})
}
