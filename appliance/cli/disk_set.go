package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func (s streams) diskSet() *cli.Command {
	return s.command(spec{
		name: "set", usage: "change how a disk behaves", args: "NAME",
		flags: nodeFlags(append([]cli.Flag{
			&cli.StringFlag{Name: "write", Usage: "acknowledge writes when they are durable (`through`), or before (back)"},
			&cli.StringFlag{Name: "read-only", Usage: "refuse writes: `yes` or no"},
			&cli.StringFlag{Name: "scheme", Usage: schemeUsage + ": its data are copied while hosts use it"},
			&cli.StringFlag{Name: "offload", Usage: "`data|map`: how copies that hosts leave to petal are made; map is at once, from a snapshot that is kept for them, and needs source and destination set to it"},
			noWaitFlag,
			&cli.BoolFlag{Name: "clear-loss", Usage: "status no longer says that the disk has lost data, because that is restored or not needed"},
		}, limitFlags()...)...),
		run: runDiskSet,
	})
}

func runDiskSet(c *call) error {
	var change api.DiskChange
	var err error
	if change.WriteBack, err = choice(c, "write", "through", "back"); err != nil {
		return err
	}
	if change.ReadOnly, err = choice(c, "read-only", "no", "yes"); err != nil {
		return err
	}
	if change.OffloadByMap, err = choice(c, "offload", "data", "map"); err != nil {
		return err
	}
	if change.Limits, err = limitsChange(c); err != nil {
		return err
	}
	change.ClearLoss = c.Bool("clear-loss")
	if c.IsSet("scheme") {
		if err := checkScheme(c); err != nil {
			return err
		}
		scheme := c.String("scheme")
		change.Scheme = &scheme
	}
	if change == (api.DiskChange{}) {
		return usageError{"petal disk set: nothing to set", "give --write, --read-only, --scheme, --offload, --iops, --bandwidth, --burst or --clear-loss"}
	}
	d, err := c.node().ChangeDisk(c.Context.Context, c.Args().First(), change)
	if err == nil {
		d, err = c.awaitRenewed(d)
	}
	if err != nil {
		return err
	}
	if change.Scheme != nil && d.CopiedTo == "" && !hasScheme(d, *change.Scheme) {
		return givenUp(d)
	}
	return c.result(d, func(w io.Writer) { showDisk(w, d) })
}

// hasScheme reports whether a disk has the scheme that was asked for, which may be any parity.
func hasScheme(d api.Disk, asked string) bool { return strings.HasPrefix(d.Scheme+":", asked+":") }

// choice returns the value of a flag that has two possible values, or nil if it was not given.
func choice(c *call, flag, no, yes string) (*bool, error) {
	if !c.IsSet(flag) {
		return nil, nil
	}
	value := c.String(flag) == yes
	if !value && c.String(flag) != no {
		return nil, usageError{fmt.Sprintf("%s: --%s cannot be %q", c.Command.HelpName, flag, c.String(flag)), fmt.Sprintf("write %s or %s", no, yes)}
	}
	return &value, nil
}
