package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func (s streams) link() *cli.Command {
	return group("link", "show which nodes hold the same data, or decide which copy counts", s.linkList(), s.linkForce())
}

func (s streams) linkList() *cli.Command {
	return s.command(spec{
		name: "list", usage: "list the links: groups of nodes that hold the same part of some disks",
		flags: nodeFlags(),
		run: func(c *call) error {
			links, err := c.node().Links(c.Context.Context)
			if err != nil {
				return err
			}
			return c.result(links, func(w io.Writer) { showLinks(w, links) })
		},
	})
}

func showLinks(w io.Writer, links []api.Link) {
	rows := make([][]string, len(links))
	for i, l := range links {
		state := l.State
		if l.Since != nil {
			state += " for " + ago(*l.Since)
		}
		inSync := strings.Join(l.InSync, " ")
		if len(l.Filling) > 0 {
			inSync += " (copying: " + strings.Join(l.Filling, " ") + ")"
		}
		rows[i] = []string{l.ID, strings.Join(l.Nodes, " "), inSync, l.Head, fmt.Sprint(l.Version), state, fmt.Sprintf("%d %% of %s", l.Percent, heldDisks(l.Disks))}
	}
	headers := []string{"link", "nodes", "in sync", "head", ">version", "state", "holds"}
	if slices.ContainsFunc(links, func(l api.Link) bool { return len(l.Shards) > 0 }) {
		headers = append(headers, "shards")
		for i, l := range links {
			rows[i] = append(rows[i], placeWords(l.Shards))
		}
	}
	columns(w, headers, rows)
}

// placeWords lists shard places, such as "n1 n2(lacks) n3(away)->n4".
func placeWords(places []api.ShardPlace) string {
	words := make([]string, len(places))
	for i, p := range places {
		switch words[i] = p.Node; {
		case p.Node == "":
			words[i] = "(lost)"
		case p.Away:
			words[i] += "(away)"
		case p.Lacks:
			words[i] += "(lacks)"
		}
		if p.To != "" {
			words[i] += "->" + p.To
		}
	}
	return orDash(strings.Join(words, " "))
}

func (s streams) linkForce() *cli.Command {
	return s.command(spec{
		name: "force", usage: "serve one node's copy, although it lacks writes, when the copies in sync are lost for good", args: "LINK...",
		description: `LINK is a name that petal link list shows. Data that only the nodes in sync had is lost:
the writes since the link became degraded and, if the chosen node was still copying then,
the blocks that it had not copied (petal events shows both). If the chosen node is in sync
itself, but still copies from a node that is gone, the blocks that it has not copied are
lost: reading them is an error until they are written. If the other nodes ever return,
they get all of the data anew. If the chosen copy lacks nothing and the link has parity, a
rebuild of shards stops waiting for the node that had them: sealed blocks that can't be
computed without it are lost. An event records who ran the command.`,
		flags: nodeFlags(
			&cli.StringFlag{Name: "node", Usage: "the copy of node `NAME`"},
			&cli.BoolFlag{Name: "accept-loss", Usage: "confirm that the writes which this copy lacks are lost"},
		),
		run: runLinkForce,
	})
}

func runLinkForce(c *call) error {
	if c.String("node") == "" {
		return usageError{"petal link force: --node is missing", "`petal link list` shows which nodes have a copy"}
	}
	if !c.Bool("accept-loss") {
		return usageError{fmt.Sprintf("petal link force: taking the copy of %s loses the writes that it has not seen", c.String("node")),
			"start the nodes that are in sync, if that is possible at all; else say --accept-loss"}
	}
	node, links := c.node(), c.Args().Slice()
	for i, id := range links {
		if err := node.ForceLink(c.Context.Context, id, api.ForceLink{Node: c.String("node"), AcceptLoss: true}); err != nil {
			if i > 0 {
				c.say("petal: forced before that: %s", strings.Join(links[:i], " "))
			}
			return err
		}
	}
	return c.done("forced", strings.Join(links, " "))
}

// heldDisks names the disks of a link, or counts them if they would not fit on a line.
func heldDisks(names []string) string {
	if len(names) > 10 {
		return count(len(names), "disk")
	}
	return orDash(strings.Join(names, " "))
}
