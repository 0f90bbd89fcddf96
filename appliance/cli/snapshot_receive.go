package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/transfer"
	"petal/cluster/phrase"
)

var snapshotReceiveCommand = spec{
	name: "receive", usage: "create or update a disk from a snapshot stream", args: "[FILE] NAME",
	description: `Reads the output of "petal snapshot send" from FILE or from standard input.

A full stream creates the disk NAME, with a snapshot named like the one that was sent.
The disk is exported only with --host or --export. An incremental stream contains the changes since
an earlier snapshot. It updates a disk that has this snapshot and has not changed since.
The disk gets the new contents and the new snapshot.

The disk is created or updated only when the stream is complete. Until then the data is
stored in a disk named NAME.part-.... If the command is interrupted, run it again with
the same snapshot to resume. To cancel, delete that disk.

The exit status is 6 if the disk is received, but has lost data.`,
	flags: nodeFlags(append([]cli.Flag{
		&cli.StringFlag{Name: "scheme", Usage: "for a new disk, " + schemeUsage, DefaultText: schemeDefault},
		&cli.StringFlag{Name: "home", Usage: "for a new disk, " + homeUsage, DefaultText: api.NoHome},
		classFlag(classDefault), sealedClassFlag(),
		&cli.BoolFlag{Name: "export", Usage: "also export the disk if it is new (implied by --allow, --open, --target and --lun)"},
		&cli.BoolFlag{Name: "force", Usage: "change the disk even while hosts are logged in to it"},
	}, newDiskFlags()...)...),
	run: runSnapshotReceive,
}

func runSnapshotReceive(c *call) error {
	req, err := c.newReceive()
	if err != nil {
		return err
	}
	req.Export, req.Force = c.Bool("export") || c.Bool("open") || c.IsSet("allow") || c.IsSet("target") || c.IsSet("lun"), c.Bool("force")
	from, name := c.in, c.arg(c.NArg()-1)
	if path := c.arg(0); c.NArg() == 2 && path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return c.misuse(err.Error(), "name a file that `petal snapshot send -o` has written")
		}
		defer f.Close()
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			req.Needs = uint64(info.Size())
		}
		from = f
	} else if c.terminal() != nil {
		return c.misuse("there is no stream", "name a file, or pipe the output of `petal snapshot send` into this command")
	}
	ctx, cancel := c.untilSignalOrHangup()
	defer cancel()
	return c.sayWhatIsLeft(name, c.sendTo(ctx, name, from, req))
}

// newReceive returns a request with the settings of the flags for a new disk.
func (c *call) newReceive() (api.Receive, error) {
	if err := checkScheme(c); err != nil {
		return api.Receive{}, err
	}
	var d api.NewDisk
	err := c.applyExportFlags(&d)
	req := api.Receive{Scheme: c.String("scheme"), Home: c.String("home"), Export: !d.NoExport, Target: d.Target,
		Class: c.String("class"), SealedClass: c.String("sealed-class"),
		Host: d.Host, Initiators: d.Initiators, Open: d.Open, WriteBack: d.WriteBack, ReadOnly: d.ReadOnly}
	if d.LUN != nil {
		req.LUN = fmt.Sprint(*d.LUN)
	}
	return req, err
}

// sendTo uploads a stream to the node, and prints the resulting disk.
func (c *call) sendTo(ctx context.Context, name string, from io.Reader, req api.Receive) error {
	var d api.Disk
	var loss error
	err := c.interruptible(ctx, func() error {
		p, err := c.checkStream(from)
		if err != nil {
			return err
		}
		defer p.line.clear()
		d, err = c.node().Receive(ctx, name, req, untilError{p})
		if bad := p.bad.Load(); err != nil && bad != nil { // prefer the local error, because the node knows only that the stream ended early
			return *bad
		}
		loss = p.loss()
		return err
	})
	if err != nil {
		return err // do not read d: after an interrupt, the goroutine of the upload may still write to d
	}
	if !d.HasClasses(req.Class, req.SealedClass) {
		c.say("petal: warning: disk %s has kept its class; `petal disk set %[1]s --class` changes it", d.Name)
	}
	// An existing disk and a resumed stream keep their home, and a node of petal 0.2 ignores the request for one.
	if req.Home != "" && !hasHome(d, req.Home) {
		c.say("petal: warning: --home had no effect on disk %s; run `petal disk set %[1]s --home %s`", d.Name, phrase.ShellWord(req.Home))
	}
	return cmp.Or(c.showMade(d, nil, req.Host), loss, lossOf(d))
}

// sayWhatIsLeft reports the temporary disks that hold what has arrived of a failed transfer to the named disk. It returns err.
func (c *call) sayWhatIsLeft(name string, err error) error {
	if err == nil || errors.Is(err, errDamage) {
		return err
	}
	ctx, cancel := c.within(cleanupTimeout)
	defer cancel()
	parts, unknown := api.DiskSearch{Prefix: transfer.PartsOf(name)}.At(ctx, c.client())
	if unknown != nil && !api.IsKind(err, api.Forbidden) {
		c.say("petal: any data that has arrived stays in a disk whose name begins with %s; run the command again to resume, or delete that disk",
			transfer.PartsOf(name))
	}
	for _, d := range parts {
		c.say("petal: the data that has arrived stays in disk %s, which hosts cannot use; run the command again to resume, "+
			"or free its space with `petal disk delete %[1]s --snapshots`", d.Name)
	}
	return err
}
