package cli

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

var diskCommand = group("disk", "create, grow, import and delete virtual disks; see what uses the space",
	diskCreateCommand, diskListCommand, diskShowCommand, diskResizeCommand, diskSetCommand, diskRenameCommand, diskDeleteCommand,
	trashCommand, diskCopyCommand, diskImportCommand, diskExportCommand, diskFlattenCommand, diskSealCommand,
).describe(`To give a new disk to a host, protected by CHAP (see "petal host --help"):
    petal disk create data --size 100GiB --host web
To grow it, and then rescan on the host:
    petal disk resize data +50GiB
To see what uses the space:
    petal disk list
    petal snapshot list
    petal disk trash list
To move in from another array, stop using the LUN there, and copy it:
    petal disk import iscsi://192.0.2.50/iqn.2001-04.com.example:old/0 data --host web`)

func showDisk(w io.Writer, d api.Disk) {
	lines := []string{
		"name", d.Name,
		"id", d.ID,
		"size", fmt.Sprintf("%s (%d bytes)", size(d.Size), d.Size),
		"used", usedText(d),
		"block size", fmt.Sprint(d.BlockSize),
		"write-back", yesNo(d.WriteBack),
		"read-only", yesNo(d.ReadOnly),
		"scheme", d.Scheme,
		"health", diskWord(d),
		"created", d.Created.Local().Format(time.RFC3339),
		"hosts", d.HostsText(),
		"exports", exportsOf(d),
		"sessions", fmt.Sprintf("%d at this node", d.Sessions),
	}
	if d.Class != "" {
		lines = append(lines, "class", d.ClassText())
	}
	if d.Home != "" {
		lines = append(lines, "home", homeText(d))
	}
	if len(d.Labels) > 0 {
		lines = append(lines, "labels", labelsText(d.Labels))
	}
	if len(d.Policies) > 0 {
		lines = append(lines, "policies", phrase.And(d.Policies))
	}
	if lines = append(lines, "backup", lastBackupText(d)); len(d.BackedUpTo) > 0 {
		lines[len(lines)-1] += " (to " + phrase.And(d.BackedUpTo) + ")"
	}
	for _, x := range d.Pending {
		lines = append(lines, "pending", x.Change+" at "+lockEnd(&x.At))
	}
	if d.Sender != "" {
		lines = append(lines, "sender", "token "+d.Sender)
	}
	if d.StoredAccess != "" {
		lines = append(lines, "access", d.StoredAccess)
	}
	lines = append(lines, parityFacts(d.Parity)...)
	if d.Limits != nil {
		lines = append(lines, "limits", limitsText(d.Limits))
	}
	if d.Waits != nil {
		lines = append(lines, "latency", api.OneLine(d.Waits.Summary))
	}
	if d.OffloadByMap {
		lines = append(lines, "offload", "by map")
	}
	if x := d.Copy; x != nil {
		of := x.Of
		if x.Snapshot != "" {
			of += "@" + x.Snapshot
		}
		lines = append(lines, "copy of", fmt.Sprintf("%s, %s", of, copyProgress(x)))
	}
	if d.CopiedTo != "" {
		lines = append(lines, "copied to", d.CopiedTo)
	}
	if d.From != "" {
		lines = append(lines, "from", d.From)
	}
	if d.Snapshots > 0 || d.Clone {
		lines = append(lines, "own", size(d.Own)+" written since the last snapshot")
	}
	if d.Snapshots > 0 {
		lines = append(lines, "snapshots", fmt.Sprintf("%d (you can create %d more)", d.Snapshots, d.SnapshotsLeft))
	}
	if d.WWID != "" { // petal 0.1 does not report it
		lines = append(lines, "at hosts", "/dev/disk/by-id/wwn-0x"+d.WWID, "", "/dev/disk/by-id/scsi-3"+d.WWID)
	}
	for i, u := range d.URLs {
		label := ""
		if i == 0 {
			label = "url"
		}
		lines = append(lines, label, u)
	}
	facts(w, lines...)
}

// usedText returns the space that a disk uses, and that of all disks with which it shares data.
func usedText(d api.Disk) string {
	text := size(d.Footprint)
	if d.InSnapshots > 0 {
		text += ", of which " + size(d.InSnapshots) + " is in snapshots"
	}
	if (d.Clone || d.Snapshots > 0) && d.Used > d.Footprint {
		return text + "; " + size(d.Used) + " with the disks that share its data"
	} else if d.Footprint == 0 { // a node before petal 0.4 reports none
		return size(d.Used)
	}
	return text
}

// homeText returns the home of a disk, and the node that has taken over from it, if any.
func homeText(d api.Disk) string {
	if d.ActingHome != d.Home {
		return fmt.Sprintf("%s (%s has taken over)", d.Home, d.ActingHome)
	}
	return d.Home
}

var diskShowCommand = spec{name: "show", usage: "show the details of a disk", args: "NAME", flags: nodeFlags(), run: runDiskShow}

func runDiskShow(c *call) error {
	d, err := c.node().Disk(c.ctx(), c.arg(0))
	return show(c, d, err, func(w io.Writer, d api.Disk) {
		showDisk(w, d)
		if d.Health.State != "healthy" {
			showHealth(w, []api.Unwell{{Disk: d.Name, Health: d.Health}})
		}
	})
}

var diskRenameCommand = spec{
	name: "rename", usage: "rename a disk", args: "NAME NEW",
	description: `Hosts notice nothing. The disk keeps its contents, identity, LUNs and reservations. The
target that was created for the disk keeps its old name. Labels change at the same
moment as the name.`,
	flags: nodeFlags(labelFlag(), unlabelFlag()),
	run: func(c *call) error {
		labels, err := labelsChange(c)
		if err != nil {
			return err
		}
		d, err := c.node().ChangeDisk(c.ctx(), c.arg(0), api.DiskChange{Name: new(c.arg(1)), Labels: labels})
		return show(c, d, err, showDisk)
	},
}

var diskDeleteCommand = spec{
	name: "delete", usage: "delete a disk and all its data", args: "NAME",
	description: `The disk goes into the trash, and keeps its space there. "petal disk trash restore" brings
it back, usually for 24 hours. The target that was created for the disk is deleted too,
unless it is also used for something else. Clones of the disk are not affected. A disk
that has snapshots is deleted only with --snapshots, unless policies have taken them all.

The command is refused while a host is logged in to the disk or has left without a logout,
and while a node does not respond and is not yet marked down. With --force, the disk is
deleted anyway, and these initiators get I/O errors. If you later create a disk with the
same name, it gets a different LUN, so that those hosts cannot mistake it for the old disk.`,
	flags: nodeFlags(
		&cli.BoolFlag{Name: "force", Usage: "delete it even while it is in use"},
		&cli.BoolFlag{Name: "snapshots", Usage: "also delete its snapshots"},
		permanentlyFlag(),
	),
	run: func(c *call) error {
		options := api.DeleteDisk{Force: c.Bool("force"), Snapshots: c.Bool("snapshots"), Permanently: c.Bool("permanently")}
		err := c.node().DeleteDisk(c.ctx(), c.arg(0), options)
		return c.done("deleted", c.arg(0), err)
	},
}

var diskSealCommand = spec{
	name: "seal", usage: "erasure-code the mirrored data of a parity disk now", args: "NAME",
	description: `A parity disk first stores new data as mirrored copies. Sealing converts them to data
and parity shards, which take less space. It also happens automatically, at the interval
set by cluster.cold_after. Small scattered writes stay mirrored.

Hosts can keep using the disk. Sealing pauses while a node that holds a part of the disk
is down. Interrupting this command does not stop the sealing.`,
	flags: nodeFlags(&cli.BoolFlag{Name: "no-wait", Usage: "return immediately and seal in the background"}),
	run:   runDiskSeal,
}

func runDiskSeal(c *call) error {
	node, name := c.node(), c.arg(0)
	x, err := node.SealDisk(c.ctx(), name)
	if err == nil && x.Left > 0 && !c.Bool("no-wait") {
		err = c.await("the sealing of "+name, "`petal disk list` shows how much is sealed", func(ctx context.Context) (_ string, _ bool, err error) {
			x, err = node.Sealing(ctx, name)
			return name + ": " + sealProgress(x), x.Left == 0, err
		})
	}
	// The bricks report their new space usage with a delay of a few seconds, so refer the user to `petal disk
	// list` instead of printing the usage here.
	return c.line(x, err, "%s: %s; `petal disk list` shows the space that it uses", name, sealProgress(x))
}

func sealProgress(x api.Sealing) string {
	text := fmt.Sprintf("%d of %s sealed", x.Links-x.Left, phrase.Count(x.Links, "link"))
	if x.Waits != "" {
		text += ", waiting: " + x.Waits
	}
	return text
}
