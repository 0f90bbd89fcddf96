package cli

import (
	"errors"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func (s streams) snapshotRollback() *cli.Command {
	return s.command(spec{
		name: "rollback", usage: "take a disk back to a snapshot", args: "DISK@NAME",
		description: `The disk gets the contents and the size that it had then. What was written since is lost,
unless --keep-as keeps it as one more snapshot. All snapshots stay, the later ones too.

Unmount the disk at its hosts and log them out first. While one is logged in, at any node,
the command is refused without --force: a host that has the disk mounted still has parts
of the later contents in memory, and damages the file system with them.

At a terminal it asks first.`,
		flags: nodeFlags(
			&cli.StringFlag{Name: "keep-as", Usage: "keep the disk as it is until then as the snapshot DISK@`NAME`"},
			&cli.BoolFlag{Name: "force", Usage: "roll back even while hosts are logged in to the disk"},
			&cli.BoolFlag{Name: "yes", Usage: "do not ask"},
		),
		run: runSnapshotRollback,
	})
}

func runSnapshotRollback(c *call) error {
	disk, name, err := snapshotArg(c, c.Args().First())
	if err != nil {
		return err
	}
	node, keep := c.node(), c.String("keep-as")
	if !c.Bool("yes") && c.terminal() != nil {
		s, err := node.Snapshot(c.Context.Context, disk, name)
		if err != nil {
			return err
		}
		what := "is lost"
		if keep != "" {
			what = "is kept as " + disk + "@" + keep
		}
		if !c.confirm(fmt.Sprintf("Disk %s goes back to how it was %s ago. What was written since %s. Type yes to go on: ", disk, age(s.Created), what)) {
			return hinted{errors.New("petal snapshot rollback: nothing is changed"), "--yes goes on without a question"}
		}
	}
	d, err := node.RollBack(c.Context.Context, disk, api.Rollback{Snapshot: name, KeepAs: keep, Force: c.Bool("force")})
	if err != nil {
		return err
	}
	return c.result(d, func(w io.Writer) {
		fmt.Fprintf(w, "%s is as it was in %s@%s\n", disk, disk, name)
		if keep != "" {
			fmt.Fprintf(w, "%s@%s is how it was until now\n", disk, keep)
		}
	})
}
