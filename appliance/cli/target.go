package cli

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

var targetCommand = group("target", "for experts: iSCSI targets, their LUNs and their access rules",
	targetListCommand, targetShowCommand, targetCreateCommand, targetRenameCommand, targetDeleteCommand,
	targetMapCommand, targetUnmapCommand, targetMaskCommand, targetACLCommand, targetCHAPCommand, targetOfferCommand, targetShareCommand,
).describe(`"petal host" and the option --host create targets, access lists and CHAP accounts for you. Use
these commands for a layout of your own.`)

// targetResult prints a target that a request has returned, or returns the request's error.
func (c *call) targetResult(t api.Target, err error) error {
	return show(c, t, err, showTarget)
}

func showTarget(w io.Writer, t api.Target) {
	lines := []string{"name", t.Name, "luns", luns(t)}
	for _, l := range t.LUNs {
		if len(l.Initiators) > 0 {
			lines = append(lines, fmt.Sprintf("lun %d for", l.Number), hostNames(l.Initiators))
		}
	}
	lines = append(lines, "initiators", hostNames(t.Initiators))
	if len(t.Subnets) > 0 {
		lines = append(lines, "from", strings.Join(t.Subnets, " "))
	}
	lines = append(lines, "chap", targetCHAPText(t))
	for _, u := range t.Users {
		lines = append(lines, "chap for", hostNames([]string{u.For})+": "+chapText(u.CHAP))
	}
	if len(t.Nodes) > 0 {
		lines = append(lines, "nodes", strings.Join(t.Nodes, " "))
	}
	if len(t.PortalGroups) > 0 {
		lines = append(lines, "portal groups", strings.Trim(fmt.Sprint(t.PortalGroups), "[]"))
	}
	facts(w, append(lines, "sessions", fmt.Sprintf("%d at this node", t.Sessions))...)
}

// listFlag returns the words of a flag that replaces a whole list, or nil if the flag was not given. The word
// "all" gives the empty list, which means no restriction. An empty value is refused, so that an unset
// variable in a script cannot remove a restriction.
func (c *call) listFlag(name string) (*[]string, error) {
	if !c.IsSet(name) {
		return nil, nil
	}
	words := c.list(name)
	switch {
	case slices.Equal(words, []string{"all"}):
		return &[]string{}, nil
	case len(words) == 0 || slices.Contains(words, "") || slices.Contains(words, "all"):
		return nil, c.misuse(fmt.Sprintf("--%s %q", name, strings.Join(words, ",")),
			"give a comma-separated list without empty entries, or the single word all")
	}
	return &words, nil
}

func luns(t api.Target) string {
	parts := make([]string, len(t.LUNs))
	for i, l := range t.LUNs {
		parts[i] = fmt.Sprintf("%d=%s", l.Number, l.Disk)
	}
	return spaced(parts)
}

func hostNames(list []string) string {
	if len(list) == 0 {
		return "all"
	}
	names := slices.Clone(list)
	for i, name := range names {
		if strings.Contains(name, " ") {
			names[i] = strconv.Quote(name)
		}
	}
	return strings.Join(names, " ")
}

func targetCHAPText(t api.Target) string {
	switch {
	case len(t.Users) == 0:
		return chapText(t.CHAP)
	case t.CHAP.User == "":
		return fmt.Sprintf("%d for specific initiators; others are refused", len(t.Users))
	}
	return fmt.Sprintf("%s; %d for specific initiators", chapText(t.CHAP), len(t.Users))
}

func chapText(a api.CHAP) string {
	switch {
	case a.User == "":
		return "off"
	case a.MutualUser == "":
		return "user " + a.User
	}
	return "user " + a.User + ", mutual user " + a.MutualUser
}

var targetListCommand = spec{name: "list", usage: "list all targets", flags: nodeFlags(), run: listing((*api.Client).Targets, showTargets)}

func showTargets(w io.Writer, targets []api.Target) {
	rows := make([][]string, len(targets))
	for i, t := range targets {
		initiators := hostNames(t.Initiators)
		if n := len(t.Initiators); n > 3 {
			initiators = fmt.Sprintf("%s and %d more", hostNames(t.Initiators[:2]), n-2)
		}
		rows[i] = []string{t.Name, luns(t), initiators, targetCHAPText(t), fmt.Sprint(t.Sessions)}
	}
	columns(w, []string{"name", "luns", "initiators", "chap", ">sessions here"}, rows)
}

var targetShowCommand = spec{name: "show", usage: "show the details of a target", args: "IQN", flags: nodeFlags(), run: runTargetShow}

func runTargetShow(c *call) error {
	return c.targetResult(c.node().Target(c.ctx(), c.arg(0)))
}

var targetCreateCommand = spec{name: "create", usage: "create an empty target that admits nobody yet", args: "IQN", flags: nodeFlags(), run: runTargetCreate}

func runTargetCreate(c *call) error {
	return c.targetResult(c.node().CreateTarget(c.ctx(), c.arg(0)))
}

var targetRenameCommand = spec{
	name: "rename", usage: "rename a target", args: "IQN NEW",
	description: `The target keeps its LUNs, access list, accounts and portals, and its disks keep their
WWIDs. Hosts must discover it again.

Without --force, the command is refused while initiators are logged in to the target at
any node. It is also refused if an earlier target had the new name, and its hosts might
mistake these disks for the old ones.`,
	flags: nodeFlags(&cli.BoolFlag{Name: "force", Usage: "rename it even while it is in use; its sessions end"}),
	run: func(c *call) error {
		return c.targetResult(c.node().RenameTarget(c.ctx(), c.arg(0), api.Rename{Name: c.arg(1), Force: c.Bool("force")}))
	},
}

var targetDeleteCommand = spec{
	name: "delete", usage: "delete a target, but not its disks", args: "IQN",
	description: `Without --force, the command is refused while initiators are logged in to the target at
any node.`,
	flags: nodeFlags(&cli.BoolFlag{Name: "force", Usage: "delete it even while it is in use"}),
	run: func(c *call) error {
		return c.done("deleted", c.arg(0), c.node().DeleteTarget(c.ctx(), c.arg(0), c.Bool("force")))
	},
}
