package cli

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
)

var diskSetCommand = spec{
	name: "set", usage: "change the settings of a disk", args: "NAME",
	flags: nodeFlags(append([]cli.Flag{
		&cli.StringFlag{Name: "write", Usage: "write `MODE`: through (acknowledge writes when they are durable) or back (acknowledge them earlier)"},
		&cli.StringFlag{Name: "read-only", Usage: "refuse writes (`yes|no`)"},
		&cli.StringFlag{Name: "scheme", Usage: schemeUsage + "; the data and the snapshots are converted while hosts use the disk"},
		&cli.StringFlag{Name: "home", Usage: homeUsage + followUsage + "; the disk is converted as with --scheme"},
		classFlag(""), sealedClassFlag(),
		&cli.StringFlag{Name: "offload",
			Usage: "how offloaded copies work, `data|map`: data copies the blocks; map shares them through a snapshot, and must be set on both disks"},
		&cli.StringFlag{Name: "sender", Usage: "let the token `NAME`, which has the role replica, update this replica; \"\" means no such token"},
		labelFlag(),
		unlabelFlag(),
		noWaitFlag,
		&cli.BoolFlag{Name: "clear-loss", Usage: "fill lost blocks from a drive that has returned, and stop reporting the loss; " +
			"blocks that a recovery has not found then read as zeros"},
		&cli.BoolFlag{Name: "force",
			Usage: "with --clear-loss, let hosts read zeros or older data in the lost blocks; with --write back, ignore the hosts that use the disk"},
	}, limitFlags()...)...),
	run: runDiskSet,
}

func runDiskSet(c *call) error {
	writeBack, errWrite := choice(c, "write", "through", "back")
	readOnly, errReadOnly := choice(c, "read-only", "no", "yes")
	byMap, errOffload := choice(c, "offload", "data", "map")
	limits, errLimits := limitsChange(c)
	labels, errLabels := labelsChange(c)
	if err := cmp.Or(errLabels, errWrite, errReadOnly, errOffload, errLimits, checkScheme(c)); err != nil {
		return err
	}
	change := api.DiskChange{WriteBack: writeBack, ReadOnly: readOnly, OffloadByMap: byMap, Limits: limits, Labels: labels, ClearLoss: c.Bool("clear-loss")}
	if c.IsSet("scheme") {
		change.Scheme = new(c.String("scheme"))
	}
	if c.IsSet("class") {
		change.Class = new(c.String("class"))
	}
	if c.IsSet("sealed-class") {
		change.SealedClass = new(c.String("sealed-class"))
	}
	if c.IsSet("sender") {
		change.Sender = new(c.String("sender"))
	}
	if c.IsSet("home") {
		if change.Home = new(c.String("home")); *change.Home == "" { // an unset variable in a script must not start a conversion
			return c.misuse("--home is empty", "give the name of a node, auto, follow or none")
		}
	}
	if change == (api.DiskChange{}) {
		return c.misuse("nothing to set",
			"give --write, --read-only, --scheme, --class, --sealed-class, --home, --offload, --sender, --label, --iops, --bandwidth, --burst or --clear-loss")
	}
	change.Force = c.Bool("force")
	if change.Force && !change.ClearLoss && change.WriteBack == nil {
		return c.misuse("--force applies only to --clear-loss and --write", "leave it out")
	}
	d, err := c.node().ChangeDisk(c.ctx(), c.arg(0), change)
	if err != nil || !converts(change, d) { // a copy of the disk is then somebody else's, such as the move of a home
		return show(c, d, err, showDisk)
	}
	x, err := c.awaitReplacement(d)
	d, to := x.disk, x.copy
	// The classes may have been renamed during the copy, so the disk need not have the names that were asked for.
	hasClasses := d.HasClasses(c.String("class"), c.String("sealed-class")) || to.ID != "" && d.Class == to.Class && d.SealedClass == to.SealedClass
	if err == nil && d.CopiedTo == "" && (change.Scheme != nil && !hasScheme(d, *change.Scheme) || change.Home != nil && !hasHome(d, *change.Home) ||
		!hasClasses) {
		return copyCancelled(d)
	}
	return c.showConverted(x, err)
}

// converts reports whether a change, whose result is d, asks for a conversion.
func converts(change api.DiskChange, d api.Disk) bool {
	return change.Scheme != nil || change.Class != nil || change.SealedClass != nil || change.Home != nil && !(*change.Home == api.FollowHome && d.Follows())
}

// hasScheme reports whether a disk has the requested scheme. "parity" matches every parity scheme.
func hasScheme(d api.Disk, asked string) bool { return strings.HasPrefix(d.Scheme+":", asked+":") }

// hasHome reports whether a disk has the requested home. "auto" matches every home.
func hasHome(d api.Disk, asked string) bool {
	return asked == cmp.Or(d.Home, api.NoHome) || asked == api.AutoHome && d.Home != "" || asked == api.FollowHome && d.Follows()
}

// choice returns the value of a flag that has two possible values, which the last two arguments specify. The
// result is false for the first of these values, true for the second, and nil if the flag was not given.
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

func limitFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "iops", Usage: "limit all hosts together to `N` reads and writes per second, or none"},
		&cli.StringFlag{Name: "bandwidth", Usage: "limit all hosts together to `SIZE` per second, such as 100MiB, or none"},
		&cli.StringFlag{Name: "burst",
			Usage: "let unused allowance accumulate for up to `TIME` to permit bursts, such as 30s, or none; needs --iops or --bandwidth"},
	}
}

// limitsChange returns the changes that the flags make to a disk's limits, or nil if there are none.
func limitsChange(c *call) (*api.LimitsChange, error) {
	iops, errIOPS := limitFlag(c, "iops", func(text string) (uint64, error) {
		n, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return 0, c.misuse(fmt.Sprintf("--iops %q is not a number", text), "write only digits, such as 5000, or none")
		}
		return n, nil
	})
	bandwidth, errBandwidth := limitFlag(c, "bandwidth", func(text string) (uint64, error) {
		return c.size("--bandwidth", strings.TrimSuffix(text, "/s"))
	})
	burst, errBurst := limitFlag(c, "burst", func(text string) (uint64, error) {
		d, err := config.ParseDuration(text)
		if err != nil || d <= 0 {
			return 0, c.misuse(fmt.Sprintf("--burst %q is not a time", text), "write a time such as 30s or 5m, or none")
		}
		return uint64(math.Ceil(d.Seconds())), nil
	})
	if iops == nil && bandwidth == nil && burst == nil {
		return nil, nil
	}
	return &api.LimitsChange{IOPS: iops, Bandwidth: bandwidth, Burst: burst}, cmp.Or(errIOPS, errBandwidth, errBurst)
}

// limitFlag returns the value of a limit, 0 for no limit, or nil if the flag was not given.
func limitFlag(c *call, flag string, parse func(string) (uint64, error)) (*uint64, error) {
	if !c.IsSet(flag) {
		return nil, nil
	}
	text := strings.TrimSpace(c.String(flag))
	if text == "none" || text == "off" || text == "0" {
		return new(uint64), nil
	}
	n, err := parse(text)
	return &n, err
}

func limitsText(l *api.Limits) string {
	var parts []string
	if l.IOPS > 0 {
		parts = append(parts, fmt.Sprintf("%d IOPS", l.IOPS))
	}
	if l.Bandwidth > 0 {
		parts = append(parts, size(l.Bandwidth)+"/s")
	}
	if l.Burst > 0 {
		parts = append(parts, fmt.Sprint("burst ", time.Duration(l.Burst)*time.Second))
	}
	return strings.Join(parts, ", ")
}

var diskResizeCommand = spec{
	name: "resize", usage: "grow or shrink a disk", args: "NAME SIZE",
	description: `SIZE is the new size. With a plus sign, as in +10GiB, it is the amount to add.
Initiators are notified immediately (CAPACITY DATA HAS CHANGED), but most use the new
size only after a rescan, such as "petal attach DISK --grow" on Linux. Then grow the
partition and the file system on the host.`,
	flags: nodeFlags(
		&cli.BoolFlag{Name: "shrink", Usage: "allow a smaller SIZE; the earlier contents go into the trash"},
		&cli.BoolFlag{Name: "force", Usage: "shrink it even if initiators use it"},
		permanentlyFlag(),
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
	var old api.Disk
	if needed := more || bytes%4096 != 0; needed || !c.Bool("json") { // if only the text shows the old size, an error just omits it
		if old, err = node.Disk(c.ctx(), c.arg(0)); err != nil && needed {
			return err
		}
		bytes = c.wholeBlocks(text, bytes, uint64(old.BlockSize))
	}
	if more && bytes > math.MaxUint64-old.Size {
		return c.misuse(fmt.Sprintf("adding %s to %s exceeds the maximum size", text, size(old.Size)), "the maximum size is 2^64 bytes minus 64 KiB")
	} else if more {
		bytes += old.Size
	}
	change := api.DiskChange{Size: &bytes, Shrink: c.Bool("shrink"), Force: c.Bool("force"), Permanently: c.Bool("permanently")}
	d, err := node.ChangeDisk(c.ctx(), c.arg(0), change)
	return show(c, d, err, func(w io.Writer, d api.Disk) { showResize(w, d, old.Size) })
}

func showResize(w io.Writer, d api.Disk, old uint64) {
	exact := func(bytes uint64) string { return fmt.Sprintf("%s (%d bytes)", size(bytes), bytes) }
	lines := []string{"name", d.Name, "size", exact(d.Size)}
	if old > 0 {
		lines = append(lines, "was", exact(old))
	}
	facts(w, lines...)
	if d.Size <= old || len(d.Exports) == 0 {
		return
	}
	fmt.Fprintln(w, "\nRescan the disk on each host, and then enlarge its partition and file system:")
	facts(w, "  Linux", "petal attach "+d.Name+" --grow",
		"  Linux without petal", "iscsiadm -m session --rescan; with multipath also: multipathd resize map 3"+d.WWID,
		"  Windows", "Update-HostStorageCache",
		"  ESXi", "esxcli storage core adapter rescan --all")
}
