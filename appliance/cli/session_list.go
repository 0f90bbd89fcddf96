package cli

import (
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func (s streams) sessionList() *cli.Command {
	return s.command(spec{name: "list", usage: "list the initiators that are logged in at the node, or at all nodes",
		description: "An id holds at the node that has the session: give `petal session kill` to that one.",
		flags:       nodeFlags(&cli.BoolFlag{Name: "all", Usage: "list the sessions of all nodes that answer"}), run: runSessionList})
}

var sessionHeaders = []string{"id", "initiator", "target", "from", "portal", ">age", ">in flight"}

func sessionRow(s api.Session) []string {
	return []string{s.ID, api.OneLine(s.Initiator), s.Target, s.Remote, s.Portal, ago(s.Since), fmt.Sprint(s.Outstanding)}
}

func runSessionList(c *call) error {
	if c.Bool("all") {
		return listAllSessions(c)
	}
	sessions, err := c.node().Sessions(c.Context.Context)
	if err != nil {
		return err
	}
	return c.result(sessions, func(w io.Writer) {
		rows := make([][]string, len(sessions))
		for i, s := range sessions {
			rows[i] = sessionRow(s)
		}
		columns(w, sessionHeaders, rows)
	})
}

func listAllSessions(c *call) error {
	sessions, err := c.node().AllSessions(c.Context.Context)
	if err != nil {
		return err
	}
	return c.result(sessions, func(w io.Writer) {
		rows := make([][]string, len(sessions))
		for i, s := range sessions {
			rows[i] = append([]string{s.Node}, sessionRow(s.Session)...)
		}
		columns(w, append([]string{"node"}, sessionHeaders...), rows)
	})
}
