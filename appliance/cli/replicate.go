package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/phrase"
)

var replicateCommand = group("replicate", "replicate disks to another cluster for disaster recovery",
	replicateSetCommand, replicateListCommand, replicateShowCommand, replicateNowCommand,
	replicateDeleteCommand, replicateTakeoverCommand, replicateYieldCommand)

var replicateSetCommand = spec{
	name: "set", usage: "start or change the replication of disks to another cluster", args: "DISK[,DISK...]", must: "--remote ADDRESS",
	description: `The other cluster receives a replica of each disk: first all data, and then the changes
from one snapshot to the next. Disks that are named together are replicated as of the
same moment. With --every 0, petal creates no snapshots, and sends the latest one that you
or a schedule ("petal snapshot schedule") created.

You need an access token of the other cluster with the role replica. Create it there:

    petal auth token create replication --role replica

To change a replication, name all its disks, --remote and the settings to change. The others stay as
they are; --every 0, --limit 0 and an empty value such as --class "" remove theirs. A lower
--keep-last takes effect after 24 hours.`,
	flags: nodeFlags(
		&cli.StringFlag{Name: "remote",
			Usage: "`ADDRESS` (admin.listen) of a node of the other cluster; with a comma-separated list, the first that responds is used"},
		&cli.StringFlag{Name: "remote-token-file", Usage: "read the access token of the other cluster from `FILE`, or from standard input (-)"},
		&cli.StringFlag{Name: "as", Usage: "`NAME` of the replica; for several disks, a comma-separated list",
			DefaultText: "the name of the disk"},
		&cli.StringFlag{Name: "every", Usage: "create and send a snapshot every `TIME`, such as 15m, 1h or 1d; at least 1m",
			DefaultText: "1h"},
		&cli.IntFlag{Name: "keep-last", Usage: "keep the newest `N` snapshots in the other cluster", Value: 7},
		&cli.StringFlag{Name: "limit", Usage: "send at most `SIZE` per second, such as 50MiB; replications to one cluster share their limit",
			DefaultText: "no limit"},
		&cli.StringFlag{Name: "scheme", Usage: "for new replicas, " + schemeUsage, DefaultText: "the other cluster's default"},
		&cli.StringFlag{Name: "class", Usage: "keep new replicas on the other cluster's drives of this `CLASS`, such as hdd",
			DefaultText: "its class for new disks"},
		&cli.StringFlag{Name: "sealed-class", Usage: "for new replicas with parity, move the data to drives of this `CLASS` when it is sealed"},
		deleteNowFlag(),
	),
	run: runReplicateSet,
}

func runReplicateSet(c *call) (err error) {
	req := api.NewReplication{Disks: config.Words(c.Args().Slice()...), Names: config.Words(c.String("as")),
		To: config.Words(c.String("remote")), Keep: c.Int("keep-last"), Scheme: c.String("scheme"),
		Class: c.String("class"), SealedClass: c.String("sealed-class")}
	if err := checkScheme(c); err != nil && req.Scheme != "" {
		return err
	}
	if len(req.To) == 0 {
		return c.misuse("--remote is missing", "--remote ADDRESS names a node of the other cluster")
	}
	if req.Every, err = c.secondsOrNone("every", time.Minute, "15m, 1h or 1d"); err != nil {
		return err
	}
	if req.Limit, err = c.bandwidthLimit(); err != nil {
		return err
	}
	if c.IsSet("remote-token-file") {
		if req.Token, err = c.readSecret("remote-token-file", "the access token", false); err != nil {
			return err
		}
	}
	node := c.node()
	all, err := current(c, node, (*api.Client).Replications)
	if err != nil {
		return err
	}
	req.DeleteNow = c.Bool("delete-now")
	req = withOmitted(c, req, all)
	if d, err := node.Disk(c.ctx(), req.Disks[0]); err == nil && d.Replica && !c.IsSet("every") { // it can only forward what it receives
		req.Every = 0
	}
	made, err := node.SetReplication(c.ctx(), req)
	return show(c, made, err, func(w io.Writer, x api.Replication) { showReplications(w, []api.Replication{x}) })
}

// defaultReplicationSeconds is the interval of a new replication.
const defaultReplicationSeconds = 3600

// withOmitted gives a request the present values of the flags that are not set. If the request joins several
// replications, it gets the longest retention, the shortest interval and the highest limit that one of them has, and each
// replica keeps its name.
func withOmitted(c *call, req api.NewReplication, all []api.Replication) api.NewReplication {
	var old api.Replication
	names := slices.Clone(req.Disks)
	for _, x := range all {
		for i, disk := range req.Disks {
			at := slices.Index(x.Disks, disk)
			if at < 0 {
				continue
			}
			if at < len(x.Names) {
				names[i] = x.Names[at]
			}
			if old.Keep = max(old.Keep, x.Keep); old.Every == 0 || x.Every != 0 && x.Every < old.Every {
				old.Every = x.Every
			}
			old.Scheme, old.Class, old.SealedClass = cmp.Or(old.Scheme, x.Scheme), cmp.Or(old.Class, x.Class), cmp.Or(old.SealedClass, x.SealedClass)
			old.Names, old.Limit = names, max(old.Limit, x.Limit)
		}
	}
	if old.Names == nil { // the replication is new
		old.Every = defaultReplicationSeconds
	}
	req.Names, req.Every = ifSet(c, "as", req.Names, old.Names), ifSet(c, "every", req.Every, old.Every)
	req.Keep, req.Scheme = ifSet(c, "keep-last", req.Keep, cmp.Or(old.Keep, req.Keep)), ifSet(c, "scheme", req.Scheme, old.Scheme)
	req.Class, req.SealedClass = ifSet(c, "class", req.Class, old.Class), ifSet(c, "sealed-class", req.SealedClass, old.SealedClass)
	req.Limit = ifSet(c, "limit", req.Limit, old.Limit)
	return req
}

var replicateListCommand = spec{
	name: "list", usage: "list the replications and their lag",
	description: `LAG is the age of the latest snapshot that the other cluster has. Later writes are not
replicated yet. The state is LATE if the lag is more than 1.5 times the interval between
snapshots, and exceeds that interval by at least a minute.`,
	flags: nodeFlags(), run: listing((*api.Client).Replications, showReplications),
}

func showReplications(w io.Writer, list []api.Replication) {
	rows := make([][]string, len(list))
	for i, x := range list {
		lag := "-"
		if x.Made != nil {
			lag = age(*x.Made)
		}
		rows[i] = []string{strings.Join(x.Disks, " "), spaced(x.To[:min(1, len(x.To))]), lag, orDash(x.Snapshot), replicationState(x)}
	}
	columns(w, []string{"disks", "to", ">lag", "latest sent", "state"}, rows)
	for _, x := range list {
		showPending(w, "replication of "+strings.Join(x.Disks, " "), x.Pending)
	}
}

func replicationState(x api.Replication) string {
	switch {
	case x.Late && x.Failing == nil:
		return "LATE: " + x.Error
	case x.Error != "":
		return "FAILING: " + x.Error
	case x.Sending != "":
		return "sending " + x.Sending
	case x.Snapshot == "":
		return "nothing sent yet"
	}
	return "ok"
}

var replicateShowCommand = spec{
	name: "show", usage: "show how a disk is replicated", args: "DISK", flags: nodeFlags(),
	run: func(c *call) error {
		x, err := c.replicationOf(c.arg(0))
		return show(c, x, err, showReplication)
	},
}

func (c *call) replicationOf(disk string) (api.Replication, error) {
	list, err := c.node().Replications(c.ctx())
	if err != nil {
		return api.Replication{}, err
	}
	for _, x := range list {
		if slices.Contains(x.Disks, disk) {
			return x, nil
		}
	}
	return api.Replication{}, &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("disk %q is not replicated", disk),
		Advice: "`petal replicate list` shows the replicated disks"}
}

func showReplication(w io.Writer, x api.Replication) {
	when := "each new one is sent"
	if x.Every > 0 {
		when = "one every " + formatSeconds(x.Every)
	}
	lines := []string{
		"disks", strings.Join(x.Disks, " "),
		"replicas", strings.Join(x.Names, " "),
		"to", strings.Join(x.To, " "),
		"snapshots", fmt.Sprintf("%s; the other cluster keeps %d", when, x.Keep),
		"state", replicationState(x),
	}
	if x.Limit > 0 {
		lines = append(lines, "limit", limitText(x.Limit))
	}
	var layout []string
	for _, setting := range [][2]string{{"scheme", x.Scheme}, {"class", x.Class}, {"sealed class", x.SealedClass}} {
		if setting[1] != "" {
			layout = append(layout, setting[0]+" "+setting[1])
		}
	}
	if layout != nil {
		lines = append(lines, "new replicas", strings.Join(layout, ", "))
	}
	if x.Pending != nil {
		lines = append(lines, "pending", x.Pending.Change+" from "+x.Pending.At.Local().Format(time.DateTime))
	}
	if x.Made != nil {
		lines = append(lines, "latest sent",
			fmt.Sprintf("%s, created %s ago, received at %s", x.Snapshot, ago(*x.Made), x.Sent.Local().Format(time.DateTime)))
	}
	if x.Failures > 0 && x.Failing != nil {
		lines = append(lines, "failing", fmt.Sprintf("since %s, %s", x.Failing.Local().Format(time.DateTime), phrase.Count(x.Failures, "attempt")))
	}
	if x.Error != "" {
		lines = append(lines, "fix", x.Hint)
	}
	facts(w, lines...)
}

var replicateNowCommand = spec{
	name: "now", usage: "create a snapshot and wait until the other cluster has it", args: "DISK",
	description: `Use this command before a planned takeover, after stopping all writes to the disk. If
the snapshot cannot be sent, the command prints the reason and exits, and the cluster
keeps trying. The exit status is 6 if the snapshot has arrived, but a disk has lost data.`,
	flags: nodeFlags(&cli.BoolFlag{Name: "no-wait", Usage: "return as soon as the snapshot exists"}), run: runReplicateNow,
}

func runReplicateNow(c *call) error {
	before, err := c.replicationOf(c.arg(0))
	if err != nil {
		return err
	}
	earlier, err := c.node().Snapshots(c.ctx(), before.Disks[0]) // a snapshot is new if it is not listed here; clocks may be wrong
	if err != nil {
		return err
	}
	made, err := c.node().ReplicateNow(c.ctx(), c.arg(0))
	if err != nil || c.Bool("no-wait") {
		return c.line(made, err, "%s will be replicated in the background", made)
	}
	ctx, cancel := c.untilSignal()
	defer cancel()
	var x api.Replication
	err = poll(ctx, pollInterval, func() (_ bool, err error) {
		switch x, err = c.replicationOf(c.arg(0)); {
		case err != nil:
			return false, err
		case x.Snapshot != "" && !slices.ContainsFunc(earlier, func(s api.Snapshot) bool { return s.Name == x.Snapshot }):
			return true, nil
		case x.Failures > before.Failures:
			return false, &api.Error{Kind: api.Unavailable, Message: fmt.Sprintf("%s is not replicated yet: %s", made, x.Error),
				Advice: cmp.Or(x.Hint, "the node keeps trying; `petal replicate list` shows when it has succeeded")}
		}
		before.Failures = min(before.Failures, x.Failures)
		return false, nil
	})
	if err != nil && ctx.Err() != nil {
		return config.WithHint(c.interrupted(), fmt.Sprintf("%s is still being sent; `petal replicate list` shows when it has arrived", made))
	}
	if err := c.line(x, err, "%s is replicated", made); err != nil {
		return err
	}
	for _, disk := range x.Disks {
		// The status lists single lost blocks of a new snapshot only a moment later.
		if hasLostData(c, disk, x.Snapshot) || hasLostData(c, disk, "") {
			return lacksData("the replica of disk %s lacks the data that the disk has lost", disk)
		}
	}
	return nil
}

var replicateDeleteCommand = spec{
	name: "delete", usage: "stop replicating a disk and the disks that are replicated with it", args: "DISK",
	description: `The replicas and their snapshots remain in the other cluster.`,
	flags:       nodeFlags(), run: onName("deleted", (*api.Client).DeleteReplication),
}

var replicateTakeoverCommand = spec{
	name: "takeover", usage: "turn replicas into ordinary disks and export them", args: "DISK[,DISK...]",
	description: `Run this command in the cluster that has the replicas. Each replica becomes an ordinary
disk with the contents of its latest complete snapshot. Name related disks in one
command, so that they get snapshots of the same moment.

A disk inherits the access rules that it had in the source cluster (initiators, CHAP,
subnets), unless you give --host, --allow or --open. A disk without access rules is not
exported unless you give one of these options. If you forgot the option, repeat the command with it.

Afterwards this cluster refuses snapshots from the source cluster, and the source cluster
reports a problem. Make sure that no host still uses the disk in the source cluster,
because the two disks are independent from now on.`,
	flags: nodeFlags(hostFlag(), initiatorsFlag(), openFlag(), &cli.BoolFlag{Name: "no-export", Usage: "do not export them"}),
	run: func(c *call) error {
		var req api.NewDisk
		if err := c.applyExportFlags(&req); err != nil {
			return err
		}
		now, err := c.node().TakeOver(c.ctx(),
			api.Takeover{Disks: config.Words(c.Args().Slice()...), NoExport: req.NoExport, Host: req.Host, Initiators: req.Initiators, Open: req.Open})
		if err == nil {
			defer c.sayHowToConnect(req.Host, config.Words(c.Args().Slice()...)...)
		}
		return show(c, now, err, func(w io.Writer, now api.Switched) {
			for _, d := range now.Disks {
				where := "not exported"
				if len(d.Exports) > 0 {
					where = "exported as " + exports(d.Exports)
				}
				fmt.Fprintf(w, "%s has the contents of %s@%s, and is %s\n", d.Name, d.Name, now.Snapshot, where)
			}
		})
	},
}

var replicateYieldCommand = spec{
	name: "yield", usage: "turn disks into replicas, after another cluster has taken them over", args: "DISK[,DISK...]",
	description: `Run this command in the original cluster when it is available again. The command stops
exporting the disk, and keeps its current contents as a snapshot. Then run "petal
replicate set" in the other cluster. That cluster sends the changes since the latest
snapshot that both clusters have.`,
	flags: nodeFlags(&cli.BoolFlag{Name: "force", Usage: "proceed even while hosts are logged in to the disk"}),
	run: func(c *call) error {
		now, err := c.node().Yield(c.ctx(), api.Yield{Disks: config.Words(c.Args().Slice()...), Force: c.Bool("force")})
		return show(c, now, err, func(w io.Writer, now api.Switched) {
			for _, d := range now.Disks {
				fmt.Fprintf(w, "%s is a replica; its previous contents are in %s@%s\n", d.Name, d.Name, now.Snapshot)
			}
		})
	},
}
