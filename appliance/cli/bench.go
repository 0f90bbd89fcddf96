package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/demo"
	"petal/target/initiator"
	"petal/target/initiator/load"
	"petal/target/iscsi"
)

var benchCommand = spec{
	name: "bench", usage: "measure the performance of iSCSI disks, or verify that they keep data", args: "URL...",
	description: `The benchmark writes to the disks, unless all commands are reads (--read 100). Without
--overwrite, it refuses a disk on which it finds data that no benchmark has written. It also
refuses a disk that a host is logged in to, if the local node or that of --node has the disk.

URL is iscsi://[USER[%SECRET]@]HOST[:PORT]/TARGET/LUN, and may name any iSCSI target.
There is one job for each combination of --block, --depth and --read. With several URLs,
each job runs on one disk after the other, and this is repeated --rounds times. petal then
prints the median ratio of the first disk's result to the result of each other disk.

--portals adds more portals of the same target, and the sessions are spread over all of
them. Like a multipath initiator, a session that loses its portal switches to another
one after --path-delay.

With --verify, petal puts a marker into every 512 bytes that it writes, checks all data
that it reads, and reads the whole region at the end. --state records which writes were
acknowledged, so that a later run can prove that nothing was lost in between. --check
verifies the disk against that record without writing. The exit status is 6 if any data
is lost, torn or misplaced, or if the disk returns data that was never written.`,
	flags: nodeFlags(
		&cli.StringFlag{Name: "block", Usage: "`SIZES` of one command, separated by commas", Value: "4KiB"},
		&cli.StringFlag{Name: "depth", Usage: "commands in flight in each session: `NUMBERS` separated by commas", Value: "32"},
		&cli.StringFlag{Name: "read", Usage: "`PERCENTAGES` of reads, separated by commas", Value: "70"},
		&cli.IntFlag{Name: "unmap", Usage: "send UNMAP in place of `PERCENT` of the writes"},
		&cli.IntFlag{Name: "iops", Usage: "send at most `N` commands a second in all, in bursts of --depth", DefaultText: "no limit"},
		&cli.BoolFlag{Name: "sequential", Usage: "access the disk sequentially instead of randomly"},
		&cli.IntFlag{Name: "sessions", Usage: "run `N` sessions concurrently", Value: 1},
		durationFlag("time", "measure each job for `TIME`", 10*time.Second),
		durationFlag("warmup", "run each job for `TIME` before measuring", 0),
		&cli.IntFlag{Name: "rounds", Usage: "repeat all jobs on all disks `N` times", Value: 1},
		&cli.StringFlag{Name: "offset", Usage: "skip the first `SIZE` of the disk", Value: "0"},
		&cli.StringFlag{Name: "length", Usage: "use only `SIZE` after the offset", DefaultText: "to the end of the disk", Value: "0"},
		&cli.BoolFlag{Name: "overwrite", Usage: "write even to disks that hold data, or that hosts are logged in to"},
		&cli.BoolFlag{Name: "fill", Usage: "write the whole region once before the first job"},
		&cli.BoolFlag{Name: "verify", Usage: "write data that can be verified, and check the data that is read"},
		&cli.StringFlag{Name: "state", Usage: "record acknowledged writes in `FILE`, continuing any earlier record (implies --verify)"},
		&cli.BoolFlag{Name: "check", Usage: "only check the disk against --state"},
		&cli.BoolFlag{Name: "new", Usage: "the disk is new, so unwritten blocks must read as zeros"},
		durationFlag("reconnect", "try to reconnect for `TIME` after losing a connection", 30*time.Second),
		&cli.StringFlag{Name: "portals", Usage: "more portals of the same target, each as `ADDRESS:PORT`, separated by commas or spaces"},
		durationFlag("path-delay", "after losing a connection, wait for `TIME` before trying another portal", initiator.DefaultPathDelay),
		&cli.Uint64Flag{Name: "seed", Usage: "`SEED` for offsets, command mix and data", DefaultText: "random"},
		&cli.StringFlag{Name: "initiator", Usage: "log in as `IQN`"},
		&cli.StringFlag{Name: "user", Usage: "CHAP `USER`"},
		&cli.StringFlag{Name: "secret-file", Usage: "`FILE` with the CHAP secret; - for standard input"},
		&cli.BoolFlag{Name: "digests", Usage: "negotiate header and data digests"},
		&cli.StringFlag{Name: "pids", Usage: "measure the CPU time of these `PIDS`, one for each URL, separated by commas"},
		&cli.BoolFlag{Name: "progress", Usage: "print a progress line even if standard error is not a terminal"},
		&cli.BoolFlag{Name: "quiet", Usage: "print no progress line"},
	),
	run: runBench,
}

func runBench(c *call) error {
	conf, err := benchConfig(c)
	if err != nil {
		return err
	}
	ctx, cancel := c.untilSignal()
	defer cancel()
	if conf.Writes() && !conf.Overwrite {
		if err := checkNoHosts(ctx, c.client(), conf.URLs); err != nil {
			return err
		}
	}
	r, failed := load.Run(ctx, conf)
	if failed == nil || len(r.Disks) > 0 { // print the results up to the failure
		if err := c.result(r, func(w io.Writer) { r.WriteTable(w) }); err != nil {
			return err
		}
	}
	if r.Verified != nil && len(r.Verified.Findings) > 0 {
		return config.WithHint(fmt.Errorf("%w: %d findings", errDamage, len(r.Verified.Findings)),
			"do not use the disk; keep its bricks and the state file as evidence")
	}
	if failed != nil {
		return benchError(ctx, conf, failed)
	}
	if r.Full() {
		return config.WithHint(errors.New("writes failed: the target has no space left"),
			"delete or discard unneeded data on the target, or add space; for petal, `petal status` shows the free space")
	}
	if !r.OK() {
		return config.WithHint(errors.New("I/O errors were seen"), "they are listed above; see the target's log for details")
	}
	return nil
}

const adviceOverwrite = "check that this is the right disk; --overwrite writes to it anyway, and --read 100 only reads"

// checkNoHosts refuses disks that an initiator is logged in to, other than petal's own. iSCSI does not reveal that, so it can check only
// the disks that a node knows and shows.
func checkNoHosts(ctx context.Context, node *api.Client, urls []string) error {
	for _, text := range urls {
		u, _ := initiator.ParseURL(text) // benchConfig has checked it
		for _, target := range targetsOfDiskAt(ctx, node, u) {
			logins, err := node.Logins(ctx, target)
			if err != nil {
				return err
			}
			if at := slices.IndexFunc(logins, func(l api.Login) bool { return l.Initiator != initiator.DefaultName }); at >= 0 {
				return &api.Error{Kind: api.InUse, Advice: adviceOverwrite,
					Message: fmt.Sprintf("%s is logged in to %s, which this run would overwrite", logins[at].Initiator, u)}
			}
		}
	}
	return nil
}

// targetsOfDiskAt returns all targets that export the disk at a URL, or nil if the node does not tell.
func targetsOfDiskAt(ctx context.Context, node *api.Client, u initiator.URL) (targets []string) {
	t, _ := node.Target(ctx, u.Target)
	at := slices.IndexFunc(t.LUNs, func(l api.LUN) bool { return uint64(l.Number) == u.LUN })
	if at < 0 {
		return nil
	}
	d, _ := node.Disk(ctx, t.LUNs[at].Disk)
	for _, e := range d.Exports {
		targets = append(targets, e.Target)
	}
	return targets
}

func benchError(ctx context.Context, conf load.Config, err error) error {
	if _, bad := errors.AsType[load.ConfigError](err); bad {
		return config.Usage("petal debug bench: "+strings.TrimPrefix(err.Error(), "load: "), helpHint("petal debug bench"))
	}
	if holds, ok := errors.AsType[load.HoldsDataError](err); ok {
		return config.WithHint(holds, adviceOverwrite)
	}
	if refused, ok := errors.AsType[*initiator.LoginError](err); ok {
		return config.WithHint(err, loginHint(refused.Status, cmp.Or(conf.Options.Name, initiator.DefaultName)))
	}
	switch {
	case errors.Is(err, context.Canceled) && ctx.Err() != nil:
		return config.WithHint(errors.New("interrupted"), "the results so far are above; --time sets the duration")
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH),
		errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		return config.WithHint(err, "check that the target is running and that this is its portal; for petal, see `petal status`")
	}
	return config.WithHint(err, "see the target's log for details")
}

func loginHint(status iscsi.LoginStatus, name string) string {
	switch status {
	case iscsi.LoginAuthFailure:
		return "the target requires CHAP, or the user or secret is wrong: use --user and --secret-file (for petal, `petal target chap` sets them)"
	case iscsi.LoginForbidden:
		return "the target's access list does not name " + name + ": use another name with --initiator, or `petal target acl TARGET --add " + name + "`"
	case iscsi.LoginNotFound:
		return "there is no target of that name at this portal (for petal, see `petal target list`), or it is hidden from " + name + "; see --initiator"
	}
	return "see the target's log for details"
}

func benchConfig(c *call) (conf load.Config, err error) {
	conf = load.Config{
		URLs: c.Args().Slice(), Rounds: c.Int("rounds"), Time: c.Duration("time"), Warmup: c.Duration("warmup"), Seed: c.Uint64("seed"),
		Fill: c.Bool("fill"), Overwrite: c.Bool("overwrite"), Verify: c.Bool("verify"),
		VerifyState: c.String("state"), CheckOnly: c.Bool("check"), ExpectZeros: c.Bool("new"),
		Reconnect: c.Duration("reconnect"),
		Options: initiator.Options{Name: c.String("initiator"), User: c.String("user"),
			HeaderDigest: c.Bool("digests"), DataDigest: c.Bool("digests")},
	}
	if err := benchNumbers(c); err != nil {
		return conf, err
	}
	conf.Options.Portals = config.Words(c.String("portals"))
	if conf.Options.PathDelay = c.Duration("path-delay"); len(conf.Options.Portals) > 0 {
		conf.Options.PingEvery = pathPing
		if len(conf.URLs) > 1 {
			return conf, c.misuse("--portals needs exactly one URL", "all portals must belong to the same target")
		}
	}
	for _, p := range conf.Options.Portals {
		if _, _, err := net.SplitHostPort(p); err != nil {
			return conf, c.misuse(fmt.Sprintf("--portals %q", p), "write ADDRESS:PORT")
		}
	}
	for i, u := range conf.URLs {
		if _, err := initiator.ParseURL(u); err != nil {
			return conf, c.misuse(fmt.Sprintf("argument %d: %v", i+1, err), `the disk of petal demo is iscsi://127.0.0.1:3260/`+demo.Target+`/0`)
		}
	}
	if !c.Bool("quiet") && (c.Bool("progress") || isTerminal(c.err)) {
		conf.Progress = c.err
	}
	if c.String("secret-file") != "" {
		if conf.Options.Secret, err = c.readSecret("secret-file", cmp.Or(c.String("user"), "the initiator"), false); err != nil {
			return conf, err
		}
	}
	if conf.PIDs, err = numbers(c, "pids"); err != nil {
		return conf, err
	}
	offset, errOffset := c.size("--offset", c.String("offset"))
	length, errLength := c.size("--length", c.String("length"))
	conf.Offset, conf.Size = int64(offset), int64(length)
	conf.Jobs, err = benchJobs(c)
	return conf, cmp.Or(errOffset, errLength, err)
}

// pathPing is how long a path may be silent before it is pinged. If the path then stays silent for another
// pathPing, it is considered lost.
const pathPing = 5 * time.Second

// benchNumbers refuses counts and times that are out of range.
func benchNumbers(c *call) error {
	for _, flag := range []string{"sessions", "rounds"} {
		if n := c.Int(flag); n < 1 {
			return c.misuse(fmt.Sprintf("--%s %d", flag, n), "at least 1")
		}
	}
	if d := c.Duration("time"); d <= 0 {
		return c.misuse(fmt.Sprintf("--time %v", d), "write a time such as 10s or 5m")
	}
	for _, flag := range []string{"warmup", "reconnect", "path-delay"} {
		if d := c.Duration(flag); d < 0 {
			return c.misuse(fmt.Sprintf("--%s %v", flag, d), "a time cannot be negative")
		}
	}
	return nil
}

// benchJobs returns a job for each combination of the flags' values.
func benchJobs(c *call) (jobs []load.Job, err error) {
	depths, err := numbers(c, "depth")
	if err != nil {
		return nil, err
	}
	for _, d := range depths {
		if d < 1 || d > load.MaxDepth {
			return nil, c.misuse(fmt.Sprintf("--depth %d", d), fmt.Sprintf("from 1 to %d", load.MaxDepth))
		}
	}
	reads, err := numbers(c, "read")
	if err != nil {
		return nil, err
	}
	for _, text := range c.split([]string{spaceBeforeUnit.ReplaceAllString(c.String("block"), "$1")}, nil) {
		block, err := c.size("--block", text)
		if err != nil {
			return nil, err
		}
		for _, depth := range depths {
			for _, read := range reads {
				jobs = append(jobs, load.Job{BlockSize: int(block), Depth: depth, Sessions: c.Int("sessions"), ReadPercent: read,
					UnmapPercent: c.Int("unmap"), Sequential: c.Bool("sequential"), Rate: c.Int("iops")})
			}
		}
	}
	return jobs, nil
}

// spaceBeforeUnit matches the space in a size such as "4 KiB", which does not separate two sizes.
var spaceBeforeUnit = regexp.MustCompile(` +([A-Za-z])`)

func numbers(c *call, flag string) (list []int, err error) {
	if c.String(flag) == "" {
		return nil, nil
	}
	for _, text := range c.split([]string{c.String(flag)}, nil) {
		n, err := strconv.Atoi(text)
		if err != nil {
			return nil, c.misuse(fmt.Sprintf("--%s %q", flag, c.String(flag)), "write numbers separated by commas")
		}
		list = append(list, n)
	}
	return list, nil
}

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	if !ok {
		return false
	}
	_, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	return err == nil
}
