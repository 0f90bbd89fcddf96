package cli

import (
	"fmt"
	"math"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

var diskResizeCommand = spec{
	name: "resize", usage: "grow or shrink a disk", args: "NAME SIZE",
	description: `SIZE is the new size. With a plus sign, as in +10GiB, it is the amount to add.
Initiators are notified immediately (CAPACITY DATA HAS CHANGED), but most use the new
size only after a rescan.`,
	flags: nodeFlags(
		&cli.BoolFlag{Name: "shrink", Usage: "allow a smaller SIZE; the data beyond it is lost"},
		&cli.BoolFlag{Name: "force", Usage: "shrink it even if initiators use it"},
	),
	run: runDiskResize,
}

func runDiskResize(c *call) error {
	text, more := strings.CutPrefix(c.arg(1), "+")
	bytes, err := c.diskSize("SIZE", text)
	if err != nil {
		return err
	}
	node := c.node()
	if more || bytes%4096 != 0 {
		d, err := node.Disk(c.ctx(), c.arg(0))
		if err != nil {
			return err
		}
		bytes = c.wholeBlocks(text, bytes, uint64(d.BlockSize))
		if more && bytes > math.MaxUint64-d.Size {
			return c.misuse(fmt.Sprintf("adding %s to %s exceeds the maximum size", text, size(d.Size)),
				"the maximum size is 2^64 bytes minus 64 KiB")
		} else if more {
			bytes += d.Size
		}
	}
	d, err := node.ChangeDisk(c.ctx(), c.arg(0), api.DiskChange{Size: &bytes, Shrink: c.Bool("shrink"), Force: c.Bool("force")})
	return show(c, d, err, showDisk)
}
