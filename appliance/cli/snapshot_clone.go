package cli

import (
	"strings"

	"petal/appliance/api"
)

var snapshotCloneCommand = spec{
	name: "clone", usage: "create a writable disk from a snapshot, and export it", args: "DISK@NAME NEW",
	description: `NEW is an ordinary disk with the contents of the snapshot. No data is copied, so the
clone takes space only as it or DISK is written. Writes to one disk do not affect the
other, and either may be deleted.

NEW inherits the access rules of DISK (initiators, CHAP, subnets), unless you give --to
or --open.`,
	flags: nodeFlags(exportFlags()...),
	run: func(c *call) error {
		if _, _, err := snapshotArg(c, c.arg(0)); err != nil {
			return err
		}
		return c.createDisk(api.NewDisk{Name: c.arg(1), From: c.arg(0)})
	},
}

var snapshotExportCommand = spec{
	name: "export", usage: "export a snapshot read-only, for example to a backup host", args: "DISK@NAME [NEW]", must: "--to INITIATOR",
	description: `Creates the disk NEW, a read-only clone of the snapshot, in a target that admits only
the initiators given with --to. The default name is DISK-NAME.

To end the export, run "petal disk delete NEW". The snapshot remains.`,
	flags: nodeFlags(placeFlags()...),
	run: func(c *call) error {
		disk, name, err := snapshotArg(c, c.arg(0))
		if err != nil {
			return err
		}
		if !c.IsSet("to") && !c.Bool("open") {
			return c.misuse("--to is missing",
				"name the initiators that may read it; open-iscsi stores its name in /etc/iscsi/initiatorname.iscsi")
		}
		clone := strings.ToLower(disk + "-" + strings.NewReplacer(":", "", "+", "-").Replace(name))
		if c.NArg() == 2 {
			clone = c.arg(1)
		}
		return c.createDisk(api.NewDisk{Name: clone, From: c.arg(0), ReadOnly: true})
	},
}
