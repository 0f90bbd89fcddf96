package cli

import (
	"fmt"
	"io"
	"strconv"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

var targetMapCommand = spec{
	name: "map", usage: "add a disk to a target as a LUN", args: "IQN DISK",
	description: `A host may mistake a new disk for an earlier disk that had the same LUN. Without --lun,
petal therefore chooses a LUN that was never used. It reuses a LUN in two cases: when no
unused LUN is left, and when the target has no disks and no sessions. Even then, it avoids
a LUN that was unmapped while a host may have used it; naming that one needs --force.

A disk that was restored or unmapped gets its stored access rules again: its initiators become
the LUN's mask, and an empty target gets its CHAP accounts and subnets. A target that has other
disks and lacks those is refused. To give the disk to other initiators, name them with --allow.
Without --allow or --open, a target is also refused if it admits all, or masks its other LUNs.`,
	flags: nodeFlags(
		&cli.IntFlag{Name: "lun", Usage: "use LUN `N`, 0 to 255", DefaultText: "the lowest free number", Value: -1},
		&cli.StringSliceFlag{Name: "allow", Usage: "show the LUN only to `INITIATOR|GROUP`[,...]", DefaultText: "all that may log in"},
		&cli.BoolFlag{Name: "open", Usage: "show the LUN to all that may log in, whatever rules the disk has stored"},
		&cli.BoolFlag{Name: "force", Usage: "use --lun even if hosts may still send the writes of another disk there"},
	),
	run: runTargetMap,
}

func runTargetMap(c *call) error {
	lun, err := lunFlag(c)
	if err != nil {
		return err
	}
	to, err := c.listFlag("allow")
	if err != nil {
		return err
	}
	m := api.Mapping{Disk: c.arg(1), LUN: lun, Open: c.Bool("open"), Force: c.Bool("force")}
	if to != nil {
		m.Initiators = *to
	}
	return c.targetResult(c.node().MapDisk(c.ctx(), c.arg(0), m))
}

var targetUnmapCommand = spec{
	name: "unmap", usage: "remove a LUN from a target, without deleting the disk", args: "IQN LUN",
	description: `Without --force, the command is refused while initiators are logged in to the target at
any node.`,
	flags: nodeFlags(&cli.BoolFlag{Name: "force", Usage: "remove it even while it is in use"}),
	run:   runTargetUnmap,
}

func lunArg(c *call) (uint16, error) {
	lun, err := strconv.ParseUint(c.arg(1), 10, 8)
	if err != nil {
		return 0, c.misuse(fmt.Sprintf("LUN %q", c.arg(1)), "a LUN is a number from 0 to 255")
	}
	return uint16(lun), nil
}

func runTargetUnmap(c *call) error {
	lun, err := lunArg(c)
	if err != nil {
		return err
	}
	err = c.node().UnmapLUN(c.ctx(), c.arg(0), lun, c.Bool("force"))
	return c.done("unmapped", fmt.Sprintf("%s/%d", c.arg(0), lun), err)
}

var targetMaskCommand = spec{
	name: "mask", usage: "set which initiators see a LUN", args: "IQN LUN", must: "--allow INITIATOR|GROUP,...",
	description: `The list replaces the LUN's current mask. With --allow all, every initiator that may log in
sees the LUN. The LUN has the same number for every initiator.

Hosts that are logged in at any node are notified. The command lists the hosts that would
lose the LUN, and asks for confirmation at a terminal.`,
	flags: nodeFlags(&cli.StringSliceFlag{Name: "allow", Usage: "show the LUN only to `INITIATOR|GROUP`[,...], or to all"}),
	run:   runTargetMask,
}

func runTargetMask(c *call) error {
	lun, err := lunArg(c)
	if err != nil {
		return err
	}
	to, err := c.listFlag("allow")
	if err != nil {
		return err
	}
	if to == nil {
		return c.misuse("--allow is missing", "name initiators or groups, or all; `petal target show` shows the masks")
	}
	node, name := c.node(), c.arg(0)
	if err := confirmLUNLoss(c, node, name, lun, *to); err != nil {
		return err
	}
	t, err := node.Target(c.ctx(), name)
	if err != nil {
		return err
	}
	return c.targetResult(node.MaskLUN(c.ctx(), name, lun, node.Hosts().Substitute(c.ctx(), t, *to)))
}

// confirmLUNLoss calls confirmLostAccess for a change of a LUN's mask. The parameter hosts is the new mask.
func confirmLUNLoss(c *call, node *api.Client, target string, lun uint16, hosts []string) error {
	t, err := node.Target(c.ctx(), target)
	for _, l := range t.LUNs {
		if l.Number == lun {
			return confirmLostAccess(c, node, target, l.Initiators, hosts, "this takes disk "+l.Disk+" away from initiators that are logged in")
		}
	}
	return err
}

var targetShareCommand = spec{
	name: "share", usage: "prepare a disk for concurrent use by several hosts", args: "DISK", must: "--allow INITIATOR|GROUP,...",
	description: `Use this command for cluster file systems and failover clusters. It exports the disk if
necessary, turns off write-back, and makes the disk visible to exactly the given hosts.
To restrict the disk, it sets the target's access list. If the target has other disks, it
sets the LUN's mask instead. It then prints the settings that the hosts need.

To add or remove a host, run the command again with the whole list, or change the group.`,
	flags: nodeFlags(&cli.StringSliceFlag{Name: "allow", Usage: "the hosts, as `INITIATOR|GROUP`[,...]"}, readmitFlag()),
	run:   runTargetShare,
}

func runTargetShare(c *call) error {
	to, err := c.listFlag("allow")
	if err != nil {
		return err
	}
	if to == nil || len(*to) == 0 {
		return c.misuse("--allow must name the hosts", "give initiators or groups, separated by commas")
	}
	node, ctx := c.node(), c.ctx()
	d, err := node.Disk(ctx, c.arg(0))
	if err == nil && len(d.Exports) == 1 {
		err = confirmLUNLoss(c, node, d.Exports[0].Target, d.Exports[0].LUN, *to)
	}
	var t api.Target
	if err == nil && len(d.Exports) == 1 {
		t, err = node.Target(ctx, d.Exports[0].Target)
	}
	if err != nil {
		return err
	}
	share, err := node.ShareDisk(admitting(c), d.Name, node.Hosts().Substitute(ctx, t, *to))
	return show(c, share, err, func(w io.Writer, share api.Share) {
		chap := "off"
		if share.CHAP {
			chap = "needed; `petal target chap " + share.Target + "` shows the users"
		}
		facts(w, "disk", share.Disk, "target", share.Target, "lun", fmt.Sprint(share.LUN), "portals", spaced(share.Portals),
			"wwid", share.WWID, "device", "/dev/disk/by-id/wwn-0x"+share.WWID, "initiators", hostNames(share.Initiators), "chap", chap)
	})
}
