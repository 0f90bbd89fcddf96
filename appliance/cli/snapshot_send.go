package cli

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

var snapshotSendCommand = spec{
	name: "send", usage: "write a snapshot as a stream, for a backup or another cluster", args: "DISK@A [DISK@B]",
	description: `The stream is compressed, has checksums, and omits ranges without data. With --base it
is incremental and contains only the changes since that snapshot. "petal snapshot
receive" creates or updates a disk from it:

    petal snapshot send data@monday -o monday.petal
    petal snapshot send data@tuesday --base monday | petal snapshot receive data --node OTHER

With two snapshots as arguments, the stream contains the changes from A to B.

An existing file is never overwritten. A new file appears only when the stream is
complete. If the snapshot has lost data, the stream records that, and the exit status
is 6.`,
	flags: nodeFlags(
		&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "write it to `FILE`", Value: "-", DefaultText: "standard output"},
		&cli.StringFlag{Name: "base", Usage: "send only the changes since this earlier `SNAPSHOT` of the disk"},
	),
	run: runSnapshotSend,
}

func runSnapshotSend(c *call) error {
	disk, of, err := sendArgs(c)
	if err != nil {
		return err
	}
	ctx, cancel := c.untilSignalOrHangup()
	defer cancel()
	var loss error
	err = c.writeTo(ctx, c.String("output"), func(out *destination) error {
		return c.receiveFrom(ctx, disk, of, func(p *checkedStream) error {
			_, err := io.Copy(out, p)
			loss = p.loss()
			return err
		})
	})
	return cmp.Or(err, loss)
}

func sendArgs(c *call) (disk string, of api.Contents, err error) {
	if disk, of.Snapshot, err = snapshotArg(c, c.arg(c.NArg()-1)); err != nil {
		return "", of, err
	}
	since := c.String("base")
	if c.NArg() == 2 {
		if since = c.arg(0); c.IsSet("base") || !strings.HasPrefix(since, disk+"@") || since == disk+"@" {
			return "", of, c.misuse(since+" and "+c.arg(1),
				"name a snapshot, and then a later one of the same disk, without --base: data@monday data@tuesday")
		}
	}
	of.Since = strings.TrimPrefix(since, disk+"@")
	return disk, of, nil
}

// receiveFrom downloads the contents of a disk and passes the stream to f.
func (c *call) receiveFrom(ctx context.Context, disk string, of api.Contents, f func(*checkedStream) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r, w := io.Pipe()
	sent := make(chan error, 1)
	go func() {
		err := c.node().Send(ctx, disk, of, w)
		w.CloseWithError(err) // without this error, f would see only that the stream has ended early
		sent <- err
	}()
	p, err := c.checkStream(r)
	if err == nil {
		err = f(p)
		p.line.clear()
	}
	r.Close()
	if err != nil {
		return err
	}
	return <-sent
}

var snapshotDiffCommand = spec{
	name: "diff", usage: "list the ranges that differ between two snapshots, for backup programs", args: "DISK@A [DISK[@B]]",
	description: `Prints one line of JSON for each range that was written or zeroed between snapshots A
and B. It has "offset" and "length" in bytes, and "zero" if the range now reads as
zeros. A range may have been rewritten with the same data. The ranges are sorted, and
adjacent ranges are merged unless only one of them is zero. If a loss was cleared between
A and B, the list includes all ranges that the loss may have affected.

If the second argument is DISK, A is compared with the current contents of the disk.
With only one argument, the command lists the ranges of that disk or snapshot that hold
data. Everything else reads as zeros.

The time needed depends on the amount of changes, not on the size of the disk.`,
	flags: nodeFlags(), run: runSnapshotDiff,
}

func runSnapshotDiff(c *call) error {
	disk, name, _ := strings.Cut(c.arg(0), "@")
	of := api.Contents{Snapshot: name}
	if c.NArg() == 2 {
		other, to, _ := strings.Cut(c.arg(1), "@")
		if name == "" || other != disk {
			return c.misuse(fmt.Sprintf("%s and %s", c.arg(0), c.arg(1)),
				"name a snapshot, and then a later one of the same disk or the disk itself: data@monday data@tuesday")
		}
		of = api.Contents{Snapshot: to, Since: name}
	}
	if hasLostData(c, disk, of.Snapshot) {
		c.say("petal: warning: %s has lost data, and the list does not show where; `petal status` describes the loss", c.arg(c.NArg()-1))
	}
	out := bufio.NewWriter(c.out)
	lines := json.NewEncoder(out)
	if err := c.node().Changes(c.ctx(), disk, of, func(r api.Range) error { return lines.Encode(r) }); err != nil {
		return err
	}
	return out.Flush()
}

// hasLostData reports whether a snapshot, or else the disk, is known to have lost data. It ignores errors, which the
// caller's next request reports.
func hasLostData(c *call, disk, snapshot string) bool {
	if snapshot != "" {
		x, _ := c.node().Snapshot(c.ctx(), disk, snapshot)
		return x.Health == api.SnapshotLost
	}
	d, _ := c.node().Disk(c.ctx(), disk)
	return isLossy(d)
}
