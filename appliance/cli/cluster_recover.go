package cli

import (
	"bufio"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/config"
	"petal/appliance/offline"
)

func (s streams) clusterRecover() *cli.Command {
	return s.command(spec{
		name: "recover", usage: "go on from this node when its state, or most other nodes, are lost for good",
		description: `Use this command in two cases: a node that is alone has lost its directory or got it back
from a backup, or a cluster has lost so many nodes for good that the rest has no majority.
Run it while the node is stopped. If root runs it, it acts as the node's user. It first
shows what would be left: which disks are whole, which lack writes and since when, and
which are gone. Then it asks for confirmation; in scripts, --accept-loss confirms. Without
confirmation it changes nothing.

Every brick has a copy of the cluster state. If the state in the node's directory is missing
or older, the newest copy is used, so mount all bricks first: if you go on without one, data
on it that the recovered state does not describe is lost for good. The key to CHAP secrets
and tokens (seal.key) is not on the bricks. Without it, targets with CHAP refuse all logins
until their secrets are set again.

The lost nodes must be off for good, because two halves that both serve would lose each
other's writes. The command refuses while one of them answers. If one comes back later,
the cluster refuses it, and it does not serve.

If several nodes are left, run the command on the one that knows most (position), name the
others with --keep, and start them after this one. They keep their data. If the only
remaining copy lacks writes, petal link force decides whether it is served; petal shows
the command.`,
		flags: setupFlags(
			&cli.StringFlag{Name: "keep", Usage: "other `NODES` that are left, with commas"},
			&cli.BoolFlag{Name: "accept-loss", Usage: "confirm that all other nodes are off for good and that the data which only they or absent bricks had is lost"}),
		run: runClusterRecover,
	})
}

func runClusterRecover(c *call) (err error) {
	conf, err := nodeConfig(c)
	if err != nil {
		return err
	}
	keep := config.Words(c.String("keep"))
	p, err := offline.PlanRecovery(c.Context.Context, conf, keep, c.err)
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
		hint := "to go on from this node in a script, say --accept-loss"
		if len(p.Absent) > 0 {
			hint = "mount " + absentBricks(p) + " and run the command again; to go on without that data, say --accept-loss"
		}
		return hinted{fmt.Errorf("petal cluster recover: nothing is changed"), hint}
	}
	if err := p.Recover(); err != nil {
		return err
	}
	c.say("recovered; %s", startIt(c))
	return c.result(p, func(w io.Writer) {
		for _, next := range p.Next {
			fmt.Fprintf(w, "then, to serve what lacks writes: %s\n", next)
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
		return "\nType yes to go on from " + from + ": "
	}
	return "\nType yes if the nodes given up are off for good, and the cluster is to go on from " + from + ": "
}

// confirm asks the user at the terminal, if there is one.
func (c *call) confirm(question string) bool {
	if in, ok := c.in.(io.Writer); !ok || !isTerminal(in) {
		return false
	}
	fmt.Fprint(c.err, question)
	line, _ := bufio.NewReader(c.in).ReadString('\n')
	return strings.EqualFold(strings.TrimSpace(line), "yes")
}

func showRecovery(w io.Writer, p *offline.RecoverPlan) {
	facts(w, "go on from", p.Node, "position", p.Position, "lost for good", orDash(strings.Join(p.Lost, " ")), "left beside it", orDash(strings.Join(p.Keep, " ")))
	if len(p.Disks) > 0 {
		fmt.Fprintln(w)
		rows := make([][]string, len(p.Disks))
		for i, d := range p.Disks {
			rows[i] = []string{d.Name, d.Text}
		}
		columns(w, []string{"disk", "what is left"}, rows)
	}
	fmt.Fprintln(w)
	for _, text := range p.Warnings {
		fmt.Fprintf(w, "note: %s\n", text)
	}
}
