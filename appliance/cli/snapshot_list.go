package cli

import (
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

var snapshotListCommand = spec{
	name: "list", usage: "list the snapshots of a disk, or of all disks", args: "[DISK]",
	description: `The snapshots of each disk are listed oldest first. Snapshots with the same MOMENT were
created together. SIZE is the size of the disk at that time. OWN is the space that only
this snapshot adds: data that was written since the previous snapshot and is still kept.
SHARED is the space of the earlier snapshots that it depends on.

petal creates the snapshots with the label petal-offload for offloaded copies. For
these, CLONES shows how much copied data refers to them.`,
	flags: nodeFlags(&cli.BoolFlag{Name: "tree",
		Usage: "show each snapshot below its parent; clones and rollbacks create branches"}), run: runSnapshotList,
}

func runSnapshotList(c *call) error {
	list, err := c.node().Snapshots(c.ctx(), c.arg(0))
	if err != nil {
		return err
	}
	var branches map[string]string
	if c.Bool("tree") {
		list, branches = asTree(list)
	}
	return c.result(list, func(w io.Writer) { showSnapshots(w, list, branches) })
}

// asTree sorts each snapshot after its parent, and returns the branch lines to draw before each name. An only
// child is not indented, so that a long chain stays narrow.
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

var snapshotShowCommand = spec{name: "show", usage: "show the details of a snapshot", args: "DISK@NAME", flags: nodeFlags(), run: runSnapshotShow}

func runSnapshotShow(c *call) error {
	disk, name, err := snapshotArg(c, c.arg(0))
	if err != nil {
		return err
	}
	node := c.node()
	s, err := node.Snapshot(c.ctx(), disk, name)
	if err != nil {
		return err
	}
	var with []string
	if !c.Bool("json") {
		all, err := node.Snapshots(c.ctx(), "")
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
			"labels", labelsText(s.Labels),
			"same moment", spaced(with),
			"clones", clonesOf(s))
	})
}
