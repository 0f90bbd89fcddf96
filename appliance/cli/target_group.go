package cli

import (
	"io"
	"slices"
	"strings"

	"petal/appliance/api"
)

var groupCommand = group("group", "manage named groups of initiators",
	spec{name: "list", usage: "list the groups of initiators", flags: nodeFlags(), run: listing((*api.Client).Groups, showGroups)},
	spec{
		name: "add", usage: "add initiators to a group, creating it if necessary", args: "GROUP INITIATOR...",
		description: `A group can be used wherever an initiator can: in access lists, in LUN masks, and as the
owner of a CHAP account. A change to the group takes effect in all of them.`,
		flags: nodeFlags(readmitFlag()),
		run:   func(c *call) error { return changeGroup(c, api.GroupChange{Add: c.split(c.Args().Tail(), nil)}) },
	},
	spec{
		name: "remove-initiator", usage: "remove initiators from a group", args: "GROUP INITIATOR...",
		description: `The initiators immediately lose the access that they had only through the group: their
sessions end, or LUNs disappear. An empty group remains, and matches no initiator.`,
		flags: nodeFlags(),
		run:   runGroupRemove,
	},
	spec{name: "delete", usage: "delete a group that no target uses", args: "GROUP",
		flags: nodeFlags(), run: onName("deleted", (*api.Client).DeleteGroup)},
)

func runGroupRemove(c *call) error {
	groups, err := c.node().Groups(c.ctx())
	if err != nil {
		return err
	}
	var members []string
	for _, g := range groups {
		members = append(members, g.Initiators...)
	}
	return changeGroup(c, api.GroupChange{Remove: c.split(c.Args().Tail(), members)})
}

// changeGroup applies a change and prints the group. It ignores empty names, which result from a stray comma.
// That is safe, because an omitted name grants no access.
func changeGroup(c *call, change api.GroupChange) error {
	empty := func(name string) bool { return name == "" }
	change.Add, change.Remove = slices.DeleteFunc(change.Add, empty), slices.DeleteFunc(change.Remove, empty)
	g, err := c.node().ChangeGroup(admitting(c), c.arg(0), change)
	return show(c, g, err, func(w io.Writer, g api.Group) { showGroups(w, []api.Group{g}) })
}

func showGroups(w io.Writer, groups []api.Group) {
	rows := make([][]string, len(groups))
	for i, g := range groups {
		who := "-"
		if len(g.Initiators) > 0 {
			who = hostNames(g.Initiators)
		}
		rows[i] = []string{g.Name, who, spaced(g.Targets)}
	}
	columns(w, []string{"name", "initiators", "targets"}, rows)
}

// knownHosts returns the initiators that are in a group or are logged in at the node, for completion. If groups is
// true, it also returns the groups.
func knownHosts(node endpoint, groups bool) []string {
	lines := namesOf(node, (*api.Client).Groups, func(g api.Group) string {
		if groups {
			g.Initiators = append(g.Initiators, g.Name)
		}
		return strings.Join(g.Initiators, "\n")
	})
	lines = append(lines, namesOf(node, (*api.Client).Sessions, func(s api.Session) string { return s.Initiator })...)
	names := strings.FieldsFunc(strings.Join(lines, "\n"), func(r rune) bool { return r == '\n' })
	slices.Sort(names)
	return slices.Compact(names)
}
