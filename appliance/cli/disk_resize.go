package cli

import (
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func (s streams) diskResize() *cli.Command {
	return s.command(spec{
		name: "resize", usage: "grow a disk, or shrink it", args: "NAME SIZE",
		description: "SIZE is the whole new size; with a plus, as in +10GiB, it is what is added. Initiators are told at\nonce (CAPACITY DATA HAS CHANGED), but most use the new size only after a rescan.",
		flags: nodeFlags(
			&cli.BoolFlag{Name: "shrink", Usage: "allow a smaller SIZE; the data beyond it is lost"},
			&cli.BoolFlag{Name: "force", Usage: "shrink it even if initiators use it"},
		),
		run: runDiskResize,
	})
}

func runDiskResize(c *call) error {
	text, more := strings.CutPrefix(c.Args().Get(1), "+")
	bytes, err := diskSizeOf("petal disk resize", "SIZE", text)
	if err != nil {
		return err
	}
	node := c.node()
	if more || bytes%4096 != 0 {
		d, err := node.Disk(c.Context.Context, c.Args().First())
		if err != nil {
			return err
		}
		bytes = c.wholeBlocks(text, bytes, uint64(d.BlockSize))
		if more && bytes > math.MaxUint64-d.Size {
			return usageError{fmt.Sprintf("petal disk resize: %s more than %s is too much", text, size(d.Size)), "the greatest disk has 2^64 bytes less 64 KiB"}
		} else if more {
			bytes += d.Size
		}
	}
	d, err := node.ChangeDisk(c.Context.Context, c.Args().First(), api.DiskChange{Size: &bytes, Shrink: c.Bool("shrink"), Force: c.Bool("force")})
	if err != nil {
		return err
	}
	return c.result(d, func(w io.Writer) { showDisk(w, d) })
}
