package cli

import (
	"cmp"
	"io"
	"slices"

	"petal/appliance/api"
)

var notifyCommand = group("notify", "test the notifications about events", spec{
	name: "test", usage: "send a test message to the node's webhook and mail recipients",
	description: `The receivers are configured under [notify] in the node's petal.toml. Any node may send
notifications, so test each node. The exit status is 1 if a receiver did not accept the
message.`,
	flags: nodeFlags(), run: runNotifyTest,
})

func runNotifyTest(c *call) error {
	outcomes, err := c.client().TestNotify(c.ctx())
	err = show(c, outcomes, err, func(w io.Writer, outcomes []api.Notified) {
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
