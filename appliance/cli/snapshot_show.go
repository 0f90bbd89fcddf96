package cli

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
)

func (s streams) snapshotShow() *cli.Command {
	return s.command(spec{name: "show", usage: "show all about one snapshot", args: "DISK@NAME", flags: nodeFlags(), run: runSnapshotShow})
}

func runSnapshotShow(c *call) error {
	disk, name, err := snapshotArg(c, c.Args().First())
	if err != nil {
		return err
	}
	node := c.node()
	s, err := node.Snapshot(c.Context.Context, disk, name)
	if err != nil {
		return err
	}
	var with []string
	if !c.Bool("json") {
		all, err := node.Snapshots(c.Context.Context, "")
		if err != nil {
			return err
		}
		for _, other := range all {
			if other.Cut == s.Cut && other.String() != s.String() {
				with = append(with, other.String())
			}
		}
	}
	return c.result(s, func(w io.Writer) {
		facts(w,
			"snapshot", s.String(),
			"size", fmt.Sprintf("%s (%d bytes)", size(s.Size), s.Size),
			"own", size(s.Own),
			"shared", size(s.Shared),
			"builds on", orDash(s.Parent),
			"created", fmt.Sprintf("%s (%s ago)", s.Created.Local().Format(time.RFC3339), age(s.Created)),
			"labels", labelWords(s.Labels),
			"same moment", orDash(strings.Join(with, " ")),
			"clones", clonesOf(s))
	})
}
