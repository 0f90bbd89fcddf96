package cli

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

var diskSetCommand = spec{
	name: "set", usage: "change the settings of a disk", args: "NAME",
	flags: nodeFlags(append([]cli.Flag{
		&cli.StringFlag{Name: "write", Usage: "write `MODE`: through acknowledges writes when they are durable, back acknowledges them earlier"},
		&cli.StringFlag{Name: "read-only", Usage: "refuse writes (`yes|no`)"},
		&cli.StringFlag{Name: "scheme", Usage: schemeUsage + "; the data is converted while hosts use it"},
		&cli.StringFlag{Name: "offload",
			Usage: "perform offloaded copies by `data|map`; map is instant, keeps a snapshot, and must be set on both disks"},
		noWaitFlag,
		&cli.BoolFlag{Name: "clear-loss", Usage: "stop reporting that the disk has lost data, after it was restored or is not needed"},
	}, limitFlags()...)...),
	run: runDiskSet,
}

func runDiskSet(c *call) error {
	writeBack, errWrite := choice(c, "write", "through", "back")
	readOnly, errReadOnly := choice(c, "read-only", "no", "yes")
	byMap, errOffload := choice(c, "offload", "data", "map")
	limits, errLimits := limitsChange(c)
	if err := cmp.Or(errWrite, errReadOnly, errOffload, errLimits, checkScheme(c)); err != nil {
		return err
	}
	change := api.DiskChange{WriteBack: writeBack, ReadOnly: readOnly, OffloadByMap: byMap, Limits: limits, ClearLoss: c.Bool("clear-loss")}
	if c.IsSet("scheme") {
		change.Scheme = new(c.String("scheme"))
	}
	if change == (api.DiskChange{}) {
		return c.misuse("nothing to set", "give --write, --read-only, --scheme, --offload, --iops, --bandwidth, --burst or --clear-loss")
	}
	d, err := c.node().ChangeDisk(c.ctx(), c.arg(0), change)
	if err == nil {
		d, err = c.awaitReplacement(d)
	}
	if err == nil && change.Scheme != nil && d.CopiedTo == "" && !hasScheme(d, *change.Scheme) {
		return copyCancelled(d)
	}
	return show(c, d, err, showDisk)
}

// hasScheme reports whether a disk has the requested scheme. "parity" matches every parity scheme.
func hasScheme(d api.Disk, asked string) bool { return strings.HasPrefix(d.Scheme+":", asked+":") }

// choice returns the value of a flag that has two possible values, or nil if it was not given.
func choice(c *call, flag, no, yes string) (*bool, error) {
	if !c.IsSet(flag) {
		return nil, nil
	}
	value := c.String(flag) == yes
	if !value && c.String(flag) != no {
		return nil, c.misuse(fmt.Sprintf("--%s cannot be %q", flag, c.String(flag)), fmt.Sprintf("write %s or %s", no, yes))
	}
	return &value, nil
}
