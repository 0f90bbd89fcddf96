package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func (s streams) diskSeal() *cli.Command {
	return s.command(spec{
		name: "seal", usage: "turn the mirrored data of a disk with parity into shards now", args: "NAME",
		description: `That also happens by itself, as often as cluster.cold_after says. Hosts go on meanwhile.
Sealing waits while a node with copies or shards of the disk is away, and continues even
if this command is interrupted. Small scattered writes stay mirrored.`,
		flags: nodeFlags(&cli.BoolFlag{Name: "no-wait", Usage: "return at once: sealing goes on in the background"}),
		run:   runDiskSeal,
	})
}

func runDiskSeal(c *call) error {
	node, name := c.node(), c.Args().First()
	x, err := node.SealDisk(c.Context.Context, name)
	if err == nil && !c.Bool("no-wait") {
		x, err = await(c, x, func(ctx context.Context) (api.Sealing, error) { return node.Sealing(ctx, name) },
			func(x api.Sealing) (string, bool) { return name + ": " + sealProgress(x), x.Left == 0 },
			hinted{fmt.Errorf("interrupted: the sealing of %s goes on in the background", name), "`petal disk list` shows how much is sealed"})
	}
	if err != nil {
		return err
	}
	return c.result(x, func(w io.Writer) { // bricks count the space only some seconds later
		fmt.Fprintf(w, "%s: %s; `petal disk list` shows what it takes\n", name, sealProgress(x))
	})
}

// sealProgress says how far sealing is, and what it waits for.
func sealProgress(x api.Sealing) string {
	text := fmt.Sprintf("%d of %s sealed", x.Links-x.Left, count(x.Links, "link"))
	if x.Waits != "" {
		text += ", waits: " + x.Waits
	}
	return text
}
