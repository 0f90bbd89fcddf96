package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"
)

func (s streams) targetShare() *cli.Command {
	return s.command(spec{
		name: "share", usage: "make a disk fit for several hosts at once", args: "DISK", must: "--to INITIATOR|GROUP,...",
		description: `For cluster file systems and failover clusters. The disk is exported if it is not, its writes
are acknowledged when they are durable, and exactly these hosts see it: by the access list of
its target or, if that has other disks, by the mask of its LUN. The command prints what the
hosts need. To add or remove a host, run it again with the whole list, or change the group.`,
		flags: nodeFlags(&cli.StringSliceFlag{Name: "to", Usage: "the hosts, as `INITIATOR|GROUP`[,...]"}),
		run:   runTargetShare,
	})
}

func runTargetShare(c *call) error {
	to, err := c.listFlag("to")
	if err != nil {
		return err
	}
	if to == nil || len(*to) == 0 {
		return usageError{"petal target share: --to must name the hosts", "give initiators or groups, with commas between them"}
	}
	node, ctx := c.node(), c.Context.Context
	d, err := node.Disk(ctx, c.Args().First())
	if err == nil && len(d.Exports) == 1 {
		err = askWhoLosesLUN(c, node, d.Exports[0].Target, d.Exports[0].LUN, *to)
	}
	if err != nil {
		return err
	}
	share, err := node.ShareDisk(ctx, d.Name, *to)
	if err != nil {
		return err
	}
	return c.result(share, func(w io.Writer) {
		chap := "off"
		if share.CHAP {
			chap = "needed; `petal target chap " + share.Target + "` shows the users"
		}
		facts(w, "disk", share.Disk, "target", share.Target, "lun", fmt.Sprint(share.LUN), "portals", orDash(strings.Join(share.Portals, " ")),
			"wwid", share.WWID, "device", "/dev/disk/by-id/wwn-0x"+share.WWID, "initiators", hostNames(share.Initiators), "chap", chap)
	})
}
