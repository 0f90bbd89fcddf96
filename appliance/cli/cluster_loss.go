package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/phrase"
)

var clusterAcceptLossCommand = spec{
	name: "accept-loss", usage: "stop waiting for nodes and drives that will never return", args: "[NODE...]",
	description: `The cluster waits indefinitely for a node that is down, or a drive that has failed, if
it may have the only good copy of some data. This command gives up the data on the nodes
that you name. Without names, it applies to all nodes that the cluster is waiting for. If a
node is up, only its drives that are out of service are given up. This cannot be undone: if
these nodes or drives return, their data is at most an older copy of lost blocks.

The command first shows what will be lost, and asks for confirmation. Scripts need --yes.

Afterwards everything else is rebuilt, and drains can complete. Hosts get an
I/O error when they read a lost block, until they overwrite or discard it. The status
lists the lost ranges. If an outdated copy of these blocks remains, hosts
cannot read it until you run "petal disk set DISK --clear-loss --force".

While a drive that was given up may return with the lost blocks, that command is refused,
and so is the removal or replacement of the drive or its node.
--away-copies gives up the copy on such a drive too, and spares a drive that has returned.
--older-copies gives up only the older copies on drives that are in service.`,
	flags: nodeFlags(
		&cli.BoolFlag{Name: "older-copies", Usage: "instead, give up the older copies of lost blocks on the named nodes' drives in service"},
		&cli.BoolFlag{Name: "away-copies", Usage: "instead, give up the copies on the named nodes' drives that were given up and have not returned"},
		&cli.BoolFlag{Name: "dry-run", Usage: "only show what would be lost"},
		&cli.BoolFlag{Name: "yes", Usage: "do not ask"},
	),
	run: runAcceptLoss,
}

func runAcceptLoss(c *call) error {
	node := c.node()
	request := api.AcceptLoss{Nodes: c.Args().Slice(), OlderCopies: c.Bool("older-copies"), AwayCopies: c.Bool("away-copies"), DryRun: true}
	plan, err := node.AcceptLoss(c.ctx(), request)
	if err != nil || c.Bool("dry-run") || len(plan.Nodes) == 0 {
		return show(c, plan, err, showAcceptedLoss)
	}
	if !c.Bool("json") {
		showAcceptedLoss(c.out, plan)
	}
	if !c.Bool("yes") && !c.confirm("\nType yes to give up the data on "+phrase.And(plan.GivenUp)+" permanently: ") {
		return config.WithHint(errors.New("petal cluster accept-loss: nothing was changed"),
			"if you can, bring "+phrase.And(plan.GivenUp)+" back into service; to confirm in a script, use --yes")
	}
	request.Nodes = plan.Nodes
	request.DryRun = false
	done, err := node.AcceptLoss(c.ctx(), request)
	return c.line(done, err, "gave up the data on %s; `petal status --cluster` lists the lost ranges", phrase.And(done.GivenUp))
}

func showAcceptedLoss(w io.Writer, x api.AcceptedLoss) {
	if len(x.Nodes) == 0 {
		fmt.Fprintln(w, "the cluster is not waiting for data on any node or drive that is out of service")
		return
	}
	lines := []string{"give up", phrase.And(x.GivenUp)}
	for _, text := range x.Losses {
		lines = append(lines, "lose", text)
	}
	if len(x.Losses) == 0 {
		lines = append(lines, "lose", "no known data, because other nodes have current copies")
	}
	facts(w, lines...)
}

// showLost prints an empty line and then a table of lost data. The table is limited to the first few disks
// and snapshots, and to the first few ranges of each.
func showLost(w io.Writer, lost []api.LostData) {
	const mostRows, mostRanges = 20, 4
	if len(lost) == 0 {
		return
	}
	var rows [][]string
	for _, x := range lost[:min(len(lost), mostRows)] {
		var ranges []string
		left := x.Bytes
		for _, r := range x.Ranges[:min(len(x.Ranges), mostRanges)] {
			ranges, left = append(ranges, fmt.Sprintf("%d+%d", r.Offset, r.Length)), left-min(left, r.Length)
		}
		if left > 0 {
			ranges = append(ranges, "... (see --json)")
		}
		state := "lost"
		if len(x.Awaited) > 0 {
			state = "waiting for " + phrase.And(x.Awaited)
		}
		rows = append(rows, []string{strings.TrimSuffix(x.Disk+"@"+x.Snapshot, "@"), size(x.Bytes), state, spaced(ranges)})
	}
	fmt.Fprintln(w)
	columns(w, []string{"unreadable", ">size", "state", "offset+length in bytes"}, rows)
	if len(lost) > mostRows {
		fmt.Fprintf(w, "and %d more (see --json)\n", len(lost)-mostRows)
	}
}
