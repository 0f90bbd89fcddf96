package cli

import (
	"cmp"
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func (s streams) notify() *cli.Command {
	return group("notify", "try the webhook and the mail that tell of events", s.command(spec{
		name: "test", usage: "have the node send a test message to its webhook and by mail",
		description: "The receivers are those under [notify] in the node's petal.toml. Any node may be the one\nthat sends, so try it on each. Exit status 1 if a receiver has not accepted the message.",
		flags:       nodeFlags(), run: runNotifyTest,
	}))
}

func runNotifyTest(c *call) error {
	outcomes, err := c.client().TestNotify(c.Context.Context)
	if err != nil {
		return err
	}
	err = c.result(outcomes, func(w io.Writer) {
		var lines []string
		for _, o := range outcomes {
			lines = append(lines, o.Receiver, cmp.Or(api.OneLine(o.Error), "delivered"))
		}
		facts(w, lines...)
	})
	if err == nil && slices.ContainsFunc(outcomes, func(o api.Notified) bool { return o.Error != "" }) {
		return statusError(exitFailed)
	}
	return err
}
