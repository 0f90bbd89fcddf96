package cli

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

var diskSealCommand = spec{
	name: "seal", usage: "erasure-code the mirrored data of a parity disk now", args: "NAME",
	description: `A parity disk first stores new data as mirrored copies. Sealing converts them to data
and parity shards, which take less space. It also happens automatically, at the interval
set by cluster.cold_after. Small scattered writes stay mirrored.

Hosts can keep using the disk. Sealing pauses while a node that holds a part of the disk
is down, and continues if this command is interrupted.`,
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
	// The bricks report the new space usage only a few seconds later.
	return c.line(x, err, "%s: %s; `petal disk list` shows the space that it uses", name, sealProgress(x))
}

// sealProgress describes the progress of sealing, and why it is waiting.
func sealProgress(x api.Sealing) string {
	text := fmt.Sprintf("%d of %s sealed", x.Links-x.Left, phrase.Count(x.Links, "link"))
	if x.Waits != "" {
		text += ", waiting: " + x.Waits
	}
	return text
}
