package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
)

var snapshotCloneCommand = spec{
	name: "clone", usage: "create a writable disk from a snapshot, and export it", args: "DISK@NAME NEW",
	description: `NEW is an ordinary disk with the contents of the snapshot. No data is copied, so the
clone takes space only when hosts write to it or to DISK. Writes to one do not affect the
other, and either may be deleted.

NEW inherits the access rules of DISK (initiators, CHAP, subnets), unless you give --host,
--allow or --open. The exit status is 6 if NEW is created, but the snapshot has lost data.`,
	flags: nodeFlags(append(exportFlags(), labelFlag())...),
	run: func(c *call) error {
		if _, _, err := snapshotArg(c, c.arg(0)); err != nil {
			return err
		}
		return c.createDisk(api.NewDisk{Name: c.arg(1), From: c.arg(0)})
	},
}

var snapshotExportCommand = spec{
	hidden: true, // `petal snapshot clone --read-only` does the same
	name:   "export", usage: "export a snapshot read-only, for example to a backup host", args: "DISK@NAME [NEW]", must: "--allow INITIATOR",
	description: `Creates the disk NEW, a read-only clone of the snapshot, in a target that admits only
the initiators given with --allow. The default name is DISK-NAME.

To end the export, run "petal disk delete NEW". The snapshot remains.`,
	flags: nodeFlags(placeFlags()...),
	run: func(c *call) error {
		disk, name, err := snapshotArg(c, c.arg(0))
		if err != nil {
			return err
		}
		if !c.IsSet("host") && !c.IsSet("allow") && !c.Bool("open") {
			return c.misuse("--allow is missing",
				"name the initiators that may read it; a Linux host stores its initiator name in /etc/iscsi/initiatorname.iscsi")
		}
		clone := strings.ToLower(disk + "-" + strings.NewReplacer(":", "", "+", "-").Replace(name))
		if c.NArg() == 2 {
			clone = c.arg(1)
		}
		return c.createDisk(api.NewDisk{Name: clone, From: c.arg(0), ReadOnly: true})
	},
}

var snapshotRollbackCommand = spec{
	name: "rollback", usage: "restore a disk to the state of a snapshot", args: "DISK@NAME",
	description: `The disk gets the contents and the size of the snapshot. Its present contents go into
the trash, unless --keep-as saves them in another snapshot. All snapshots remain,
including later ones. At a terminal the command asks for confirmation.

Without --force, the command is refused while a host is logged in, has left without a logout,
or may use a node that is down. A host that has the disk mounted still caches parts of the
newer contents, and would corrupt the file system.`,
	flags: nodeFlags(
		&cli.StringFlag{Name: "keep-as", Usage: "save the current contents as the snapshot DISK@`NAME`"},
		&cli.BoolFlag{Name: "force", Usage: "roll back even if a host may have the disk mounted"},
		permanentlyFlag(),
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
		if s.Health == api.SnapshotLost {
			c.say("petal: warning: snapshot %s has lost data, which the disk would lack too; `petal status` describes the loss", s)
		}
		what := "is lost"
		if keep != "" {
			what = "is kept as " + disk + "@" + keep
		} else if trash, err := node.Trash(c.ctx()); err == nil && trash.Keep > 0 && !c.Bool("permanently") {
			what = "is kept in the trash for " + formatSeconds(trash.Keep)
		}
		if !c.confirm(fmt.Sprintf("Disk %s will be restored to its state of %s ago. Data written since then %s.\n"+
			"No host may have the disk mounted, not even one that has lost its connection. Type yes to continue: ", disk, age(s.Created), what)) {
			return config.WithHint(errors.New("petal snapshot rollback: nothing was changed"), "--yes skips the question")
		}
	}
	d, err := node.RollBack(c.ctx(), disk, api.Rollback{Snapshot: name, KeepAs: keep, Force: c.Bool("force"), Permanently: c.Bool("permanently")})
	return show(c, d, err, func(w io.Writer, _ api.Disk) {
		fmt.Fprintf(w, "%s has the contents of %s@%s\n", disk, disk, name)
		if keep != "" {
			fmt.Fprintf(w, "its previous contents are in %s@%s\n", disk, keep)
		}
	})
}
