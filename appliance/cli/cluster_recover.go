package cli

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/config"
	"petal/appliance/offline"
)

var clusterRecoverCommand = spec{
	name: "recover", usage: "recover from the permanent loss of the cluster state or of most nodes",
	description: `Use this command in two cases. The first is a standalone node whose directory was lost or
restored from a backup. The second is a cluster that has permanently lost so many nodes
that the remaining ones have no quorum.

Stop the node first. When run as root, the command switches to the node's user. It shows
which disks would be complete, which would lack writes and since when, and which would
be gone. It changes nothing until you confirm; in a script, confirm with --accept-loss.

Every drive has a copy of the cluster state. If the state in the node's directory is
missing or older, the newest copy is used, so mount all drives first. If you continue
without a drive, any data on it that is newer than the recovered state is lost permanently.
The drives do not hold seal.key, which encrypts CHAP secrets and tokens. Without that
file, targets with CHAP refuse all logins until their secrets are set again.

The lost nodes must stay off permanently. If both parts of a cluster served disks, each
would miss the other's writes. The command is refused while a lost node responds. If a
lost node returns later, the cluster rejects it, and it serves no disks.

If the lost nodes could have served hosts without the remaining ones, the disks are marked
as possibly lacking their last writes. Check each, and run "petal disk set --clear-loss".

Lost nodes are removed, and their drives cannot be used again. To keep a lost node as a
member, name it with --replace. "petal setup --replace" can then put a new machine in its
place, with the old drives or with empty ones.

If several nodes remain, recover from the node with the newest cluster state. To find it,
run the command on each node without confirming, and choose the highest "position". Name
the other nodes with --keep-nodes, and start them after the chosen node. They keep their data.

If the only remaining copy of some data is outdated, that data is not served until you
run "petal cluster link force". petal prints the exact command.`,
	flags: offlineFlags(
		&cli.StringFlag{Name: "keep-nodes", Usage: "other `NODES` that remain, separated by commas"},
		&cli.StringFlag{Name: "replace", Usage: "lost `NODES` that new machines will replace, separated by commas"},
		&cli.BoolFlag{Name: "accept-loss",
			Usage: "confirm that the lost nodes are off permanently, and give up any data that exists only on them or on absent drives"}),
	run: runClusterRecover,
}

func runClusterRecover(c *call) (err error) {
	conf, err := nodeConfig(c)
	if err != nil {
		return err
	}
	keep := config.Words(c.String("keep-nodes"))
	p, err := offline.PlanRecovery(c.ctx(), conf, keep, config.Words(c.String("replace")), c.err)
	if err != nil {
		return err
	}
	defer p.Close()
	if !c.Bool("json") {
		showRecovery(c.out, p)
	}
	if len(p.Answer) == 0 && !c.Bool("accept-loss") && !c.confirm(recoverQuestion(p)) {
		if c.Bool("json") {
			return c.result(p, nil)
		}
		hint := "to confirm in a script, use --accept-loss"
		if len(p.Absent) > 0 {
			hint = "mount " + absentBricks(p) + " and run the command again; to continue without that data, use --accept-loss"
		}
		return config.WithHint(errors.New("petal cluster recover: nothing was changed"), hint)
	}
	if err := p.Recover(); err != nil {
		return err
	}
	c.say("recovered; %s", startAdvice(c))
	return c.result(p, func(w io.Writer) {
		for _, next := range p.Next {
			fmt.Fprintf(w, "then, to use the outdated copies: %s\n", next)
		}
		for _, next := range p.Replacements {
			fmt.Fprintf(w, "then, on a new or reinstalled machine: %s\n", next)
		}
	})
}

func absentBricks(p *offline.RecoverPlan) string {
	return "brick " + strings.Join(p.Absent, " and brick ")
}

func recoverQuestion(p *offline.RecoverPlan) string {
	from := p.Node
	if len(p.Absent) > 0 {
		from += " WITHOUT the data on " + absentBricks(p)
	}
	if len(p.Lost) == 0 {
		return "\nType yes to recover from " + from + ": "
	}
	return "\nType yes to confirm that the lost nodes are off permanently, and to recover from " + from + ": "
}

// confirm asks the user to type yes. It returns false if standard input is not a terminal.
func (c *call) confirm(question string) bool {
	if !isTerminal(c.in) {
		return false
	}
	fmt.Fprint(c.err, question)
	line, _ := bufio.NewReader(c.in).ReadString('\n')
	return strings.EqualFold(strings.TrimSpace(line), "yes")
}

func showRecovery(w io.Writer, p *offline.RecoverPlan) {
	facts(w, "recover from", p.Node, "position", p.Position, "lost nodes", spaced(p.Lost), "other nodes kept", spaced(p.Keep))
	if len(p.Disks) > 0 {
		fmt.Fprintln(w)
		rows := make([][]string, len(p.Disks))
		for i, d := range p.Disks {
			rows[i] = []string{d.Name, d.Text}
		}
		columns(w, []string{"disk", "state after recovery"}, rows)
	}
	fmt.Fprintln(w)
	showNotes(w, p.Warnings)
}

func showNotes(w io.Writer, notes []string) {
	for _, text := range notes {
		fmt.Fprintf(w, "note: %s\n", text)
	}
}
