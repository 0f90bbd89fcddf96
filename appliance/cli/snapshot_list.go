package cli

import (
	"io"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func (s streams) snapshotList() *cli.Command {
	return s.command(spec{
		name: "list", usage: "list the snapshots of a disk, or of all disks", args: "[DISK]",
		description: `Those of each disk are in order of time, oldest first. Snapshots with the same MOMENT
were made together. SIZE is the disk's size at that time. OWN is the space that the
snapshot takes by itself: what was written since the one before it and is still kept.
SHARED is the space of the earlier ones on which it builds.
Those with the label petal-offload were made by petal, for hosts' copies by map; CLONES
says how much of such copies refers to each.`,
		flags: nodeFlags(&cli.BoolFlag{Name: "tree", Usage: "put each snapshot below the one on which it builds; clones and rollbacks make branches"}), run: runSnapshotList,
	})
}

func runSnapshotList(c *call) error {
	list, err := c.node().Snapshots(c.Context.Context, c.Args().First())
	if err != nil {
		return err
	}
	var branches map[string]string
	if c.Bool("tree") {
		list, branches = asTree(list)
	}
	return c.result(list, func(w io.Writer) { showSnapshots(w, list, branches) })
}

// asTree puts each snapshot after the one on which it builds, and returns the lines to be drawn
// before each name. An only child stands right below its parent, so that a long chain stays narrow.
func asTree(list []api.Snapshot) (ordered []api.Snapshot, branches map[string]string) {
	ordered, branches = []api.Snapshot{}, map[string]string{}
	for _, s := range list {
		branches[s.String()] = ""
	}
	children := map[string][]api.Snapshot{}
	for _, s := range list {
		parent := s.Parent
		if _, listed := branches[parent]; !listed {
			parent = ""
		}
		children[parent] = append(children[parent], s)
	}
	var walk func(parent, indent string)
	walk = func(parent, indent string) {
		all := children[parent]
		for i, s := range all {
			branch, below := "|- ", "|  "
			if len(all) == 1 {
				branch, below = "", ""
			} else if i == len(all)-1 {
				branch, below = "`- ", "   "
			}
			ordered, branches[s.String()] = append(ordered, s), indent+branch
			walk(s.String(), indent+below)
		}
	}
	walk("", "")
	return ordered, branches
}
