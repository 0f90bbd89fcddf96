package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/health"
)

var diskCreateCommand = spec{
	name: "create", usage: "create a disk, and give it to a host", args: "NAME", must: "--size SIZE",
	description: `Creates an empty disk. It is thin-provisioned, so it takes space only as it is written.

With --host, only that host can use the disk, and must log in with CHAP. The disk gets the
target IQN_BASE:NAME, with a number added if that exists. Without --host, --allow or --open,
nobody can use it until "petal host set HOST --add-disk NAME" gives it to a host.`,
	flags: nodeFlags(append([]cli.Flag{
		&cli.StringFlag{Name: "size", Usage: "`SIZE` such as 10GiB, 10G or 10GB (GiB and G mean 2^30 bytes, GB means 10^9)"},
		&cli.IntFlag{Name: "block-size", Usage: "logical block size in `BYTES`, 512 or 4096", Value: 512},
		&cli.StringFlag{Name: "scheme", Usage: schemeUsage, DefaultText: schemeDefault},
		&cli.StringFlag{Name: "home", Usage: homeUsage + followUsage, DefaultText: api.NoHome},
		labelFlag(),
		classFlag(classDefault), sealedClassFlag(),
	}, exportFlags()...)...),
	run: runDiskCreate,
}

// exportFlags returns the flags for the behavior and the export of a new disk.
func exportFlags() []cli.Flag {
	return append(newDiskFlags(), &cli.BoolFlag{Name: "no-export", Usage: "do not export it yet"})
}

func newDiskFlags() []cli.Flag {
	return append(placeFlags(),
		&cli.BoolFlag{Name: "write-back",
			Usage: "acknowledge writes before they are durable (in a cluster, only a stripe with a home); a crash loses unflushed writes"},
		&cli.BoolFlag{Name: "read-only", Usage: "refuse writes"})
}

func initiatorsFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "allow",
		Usage:       "allow only `INITIATOR|GROUP`[,...] to log in; the target must be new, and is deleted with the disk",
		DefaultText: "the access rules of its source, if any"}
}

func openFlag() cli.Flag {
	return &cli.BoolFlag{Name: "open",
		Usage: "let every initiator use it, or with --target all that may log in there; the rules of its source do not apply"}
}

// placeFlags returns the flags that determine where a new disk is exported, and to which hosts.
func placeFlags() []cli.Flag {
	return []cli.Flag{
		hostFlag(),
		initiatorsFlag(),
		openFlag(),
		&cli.StringFlag{Name: "target", Usage: "export it in the target `IQN`, which is created if necessary",
			DefaultText: "a new target for this disk"},
		&cli.IntFlag{Name: "lun", Usage: "export it as LUN `N`, 0 to 255", DefaultText: "the lowest free number", Value: -1},
	}
}

var schemes = []string{"stripe", "mirror", "mirror3", api.AnyParity, "parity:2+1",
	"parity:2+2", "parity:4+1", "parity:4+2", "parity:8+1", "parity:8+2"}

const schemeDefault = "mirror with two or more nodes; mirror3 with three or more, and over 30 drives"

const schemeUsage = "`SCHEME`: stripe (one copy), mirror (two), mirror3 (three), " +
	"parity:K+M (K = 2, 4 or 8 data shards and M = 1 or 2 parity shards, on K+M nodes), or parity (chosen by the number of nodes)"

const homeUsage = "`NODE` that coordinates all writes and holds a whole copy, which is faster; auto chooses one, and none spreads the disk over all nodes"

const followUsage = "; follow moves the home to the node on which the host runs"

func runDiskCreate(c *call) error {
	if !c.IsSet("size") {
		return c.misuse("--size is missing", `a disk takes space only as it is written, so be generous: "--size 10GiB"`)
	}
	bytes, err := c.diskSize("--size", c.String("size"))
	if err != nil {
		return err
	}
	bytes = c.wholeBlocks(c.String("size"), bytes, uint64(c.Int("block-size")))
	if err := checkScheme(c); err != nil {
		return err
	}
	return c.createDisk(api.NewDisk{Name: c.arg(0), Size: bytes, BlockSize: c.Int("block-size"), Scheme: c.String("scheme"), Home: c.String("home"),
		Class: c.String("class"), SealedClass: c.String("sealed-class")})
}

// checkScheme checks the flags that choose the scheme and the classes of a disk.
func checkScheme(c *call) error {
	if err := c.oneOf("scheme", schemes); err != nil {
		return err
	}
	return checkClasses(c)
}

// createDisk creates a disk with the settings of exportFlags and --label, and prints it.
func (c *call) createDisk(req api.NewDisk) (err error) {
	if req.Labels, err = labelsOf(c); err != nil {
		return err
	}
	if err := c.applyExportFlags(&req); err != nil {
		return err
	}
	d, err := c.node().CreateDisk(c.ctx(), req)
	unreadable := ""
	if err == nil && !c.Bool("no-wait") {
		if d, err = c.awaitCopy(d); err == nil && req.Copy {
			unreadable, _ = c.copyLoss(d)
		}
	}
	if err := c.showMade(d, err, req.Host); err != nil || req.From == "" {
		return err
	}
	if unreadable != "" {
		return lacksData("%s", unreadable)
	}
	// The status lists single lost blocks of a new disk only a moment later.
	if disk, snapshot, _ := strings.Cut(req.From, "@"); isLossy(d) || (!req.Copy || d.Copy != nil) && hasLostData(c, disk, snapshot) {
		return lacksData("disk %s lacks the data that %s has lost", d.Name, req.From)
	}
	return nil
}

// showMade prints a disk that the command has made, and has given to a host unless that is empty.
func (c *call) showMade(d api.Disk, err error, host string) error {
	if err = show(c, d, err, showNewDisk); err != nil {
		return err
	}
	if len(d.Exports) == 0 && !d.Replica && !c.Bool("no-export") {
		c.sayHowToReach("", d.Name)
	} else {
		c.sayHowToConnect(host, d.Name)
	}
	return nil
}

// isLossy reports whether the health of a disk shows lost data of any kind.
func isLossy(d api.Disk) bool {
	return slices.ContainsFunc(d.Health.Conditions, func(x api.Condition) bool { return health.Code(x.Code).IsLoss() })
}

func showNewDisk(w io.Writer, d api.Disk) { fmt.Fprintln(w, d.Name, size(d.Size), exports(d.Exports)) }

func (c *call) applyExportFlags(req *api.NewDisk) (err error) {
	if req.LUN, err = lunFlag(c); err != nil {
		return err
	}
	if c.Bool("no-export") && (c.IsSet("target") || c.IsSet("allow") || req.LUN != nil) {
		return c.misuse("--no-export contradicts --target, --lun and --allow", "leave one of them out")
	}
	if req.Open = c.Bool("open"); req.Open && (c.Bool("no-export") || c.IsSet("allow")) {
		return c.misuse("--open contradicts --allow and --no-export", "leave one of them out")
	}
	if slices.Contains(c.list("allow"), "") { // an unset variable in a script
		return c.misuse("--allow is empty", "give the names of initiators, separated by commas")
	}
	if c.IsSet("host") && (req.Open || c.Bool("no-export") || slices.ContainsFunc([]string{"allow", "target", "lun"}, c.IsSet)) {
		return c.misuse("--host contradicts --allow, --open, --no-export, --target and --lun", "leave them out; the disk gets its own target")
	}
	req.ReadOnly = req.ReadOnly || c.Bool("read-only")
	req.WriteBack, req.Target, req.Initiators, req.NoExport = c.Bool("write-back"), c.String("target"), c.list("allow"), c.Bool("no-export")
	req.Host, err = c.host()
	return err
}

// lunFlag returns the value of --lun, or nil if it was not given.
func lunFlag(c *call) (*uint16, error) {
	if !c.IsSet("lun") {
		return nil, nil
	}
	return new(uint16(c.Int("lun"))), c.inRange("lun", 0, 255)
}
