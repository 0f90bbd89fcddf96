package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
)

var snapshotCreateCommand = spec{
	name: "create", usage: "create snapshots of one or more disks at the same moment", args: "DISK[,DISK...]",
	description: `Each disk gets a snapshot DISK@NAME. Hosts can keep using the disks; their writes are
delayed by a few milliseconds.

The snapshots are crash-consistent: together they show what a power failure at that
moment would have left. So name all disks of one file system or database in one command.
If crash consistency is not enough, quiesce the application with --before and resume it
with --after:

    --before "ssh db1 fsfreeze --freeze /srv" --after "ssh db1 fsfreeze --unfreeze /srv"

One command accepts at most 256 disks. A disk, its clones and all their snapshots may
number at most 512 together.`,
	flags: nodeFlags(append([]cli.Flag{
		&cli.StringFlag{Name: "name", Usage: "`NAME` of the snapshots", DefaultText: "the time in UTC"},
		&cli.StringSliceFlag{Name: "label", Usage: "attach the label `KEY=VALUE` (may be repeated)"},
	}, hookFlags()...)...),
	run: runSnapshotCreate,
}

func runSnapshotCreate(c *call) error {
	req := api.NewSnapshots{Disks: config.Words(c.Args().Slice()...), Name: c.String("name"), Labels: map[string]string{}}
	for _, label := range c.StringSlice("label") {
		key, value, ok := strings.Cut(label, "=")
		if !ok || key == "" {
			return c.misuse(fmt.Sprintf("--label %q", label), "write KEY=VALUE")
		}
		req.Labels[key] = value
	}
	var made []api.Snapshot
	err := c.withHooks(func(ctx context.Context) (err error) {
		made, err = c.node().CreateSnapshots(ctx, req)
		return err
	})
	if len(made) == 0 {
		return err
	}
	return errors.Join(err, c.result(made, func(w io.Writer) {
		for _, s := range made {
			fmt.Fprintln(w, s, size(s.Size))
		}
	}))
}
