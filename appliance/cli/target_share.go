package cli

import (
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

var targetShareCommand = spec{
	name: "share", usage: "prepare a disk for concurrent use by several hosts", args: "DISK", must: "--to INITIATOR|GROUP,...",
	description: `Use this command for cluster file systems and failover clusters. It exports the disk if
necessary, turns off write-back, and makes the disk visible to exactly the given hosts.
It does that with the target's access list or, if the target has other disks, with the
LUN's mask. It then prints the settings that the hosts need.

To add or remove a host, run the command again with the whole list, or change the group.`,
	flags: nodeFlags(&cli.StringSliceFlag{Name: "to", Usage: "the hosts, as `INITIATOR|GROUP`[,...]"}),
	run:   runTargetShare,
}

func runTargetShare(c *call) error {
	to, err := c.listFlag("to")
	if err != nil {
		return err
	}
	if to == nil || len(*to) == 0 {
		return c.misuse("--to must name the hosts", "give initiators or groups, separated by commas")
	}
	node, ctx := c.node(), c.ctx()
	d, err := node.Disk(ctx, c.arg(0))
	if err == nil && len(d.Exports) == 1 {
		err = confirmLUNLoss(c, node, d.Exports[0].Target, d.Exports[0].LUN, *to)
	}
	if err != nil {
		return err
	}
	share, err := node.ShareDisk(ctx, d.Name, *to)
	return show(c, share, err, func(w io.Writer, share api.Share) {
		chap := "off"
		if share.CHAP {
			chap = "needed; `petal target chap " + share.Target + "` shows the users"
		}
		facts(w, "disk", share.Disk, "target", share.Target, "lun", fmt.Sprint(share.LUN), "portals", spaced(share.Portals),
			"wwid", share.WWID, "device", "/dev/disk/by-id/wwn-0x"+share.WWID, "initiators", hostNames(share.Initiators), "chap", chap)
	})
}
