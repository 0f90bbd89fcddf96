package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

var targetACLCommand = spec{
	name: "acl", usage: "show or change which initiators may log in", args: "IQN",
	description: `Without flags, the command shows the access list of initiators and groups. An empty list
allows every initiator. With --subnet, an initiator must also connect from one of the
given subnets.

Sessions that are no longer allowed are ended at all nodes. The command lists the
initiators that the new list would exclude, and asks for confirmation at a terminal.`,
	flags: nodeFlags(
		&cli.StringSliceFlag{Name: "add", Usage: "add `INITIATOR|GROUP` to the list (may be repeated)"},
		&cli.StringSliceFlag{Name: "remove", Usage: "remove `INITIATOR|GROUP` from the list (may be repeated)"},
		&cli.BoolFlag{Name: "clear", Usage: "empty the list first; the subnets are not changed"},
		&cli.StringSliceFlag{Name: "subnet", Usage: "allow logins only from `SUBNET`[,...], such as 192.0.2.0/24, or from all"},
		readmitFlag(),
	),
	run: runTargetACL,
}

func runTargetACL(c *call) error {
	node, name := c.node(), c.arg(0)
	from, err := c.listFlag("subnet")
	if err != nil {
		return err
	}
	change := c.IsSet("add") || c.IsSet("remove") || c.Bool("clear")
	// Changing both the networks and the initiators would need two requests. Between them, the target could
	// admit more initiators than under either the old or the new rules.
	if from != nil && change {
		return c.misuse("--subnet cannot be combined with --add, --remove or --clear", "use two commands, and run the more restrictive one first")
	}
	if from != nil {
		return c.targetResult(node.LimitTarget(c.ctx(), name, api.TargetLimits{Subnets: from}))
	}
	t, err := node.Target(c.ctx(), name)
	if err != nil || !change {
		return c.targetResult(t, err)
	}
	for { // another request may change the list between reading and writing it
		now, err := changeACL(c, node, t)
		if !api.IsKind(err, api.Unavailable) {
			return c.targetResult(now, err)
		}
		now, again := current(c, node, func(node *api.Client, ctx context.Context) (api.Target, error) { return node.Target(ctx, name) })
		if again != nil || now.Version == t.Version {
			return err
		}
		t = now
	}
}

// changeACL applies the flags to the access list of t, provided that it has not changed since t was read.
func changeACL(c *call, node *api.Client, t api.Target) (api.Target, error) {
	list, err := changedACL(c, node, t)
	if err != nil {
		return t, err
	}
	if err := confirmLostAccess(c, node, t.Name, nil, list, "this ends the sessions of initiators that are not in the list"); err != nil {
		return t, err
	}
	return node.SetACL(api.IfVersion(admitting(c), t.Version), t.Name, list)
}

func readmitFlag() cli.Flag {
	return &cli.BoolFlag{Name: "force", Usage: "admit a host even if it has lost its access without logging out"}
}

// admitting returns the context for a request of a command that has the readmitFlag.
func admitting(c *call) context.Context {
	if c.Bool("force") {
		return api.Forced(c.ctx())
	}
	return c.ctx()
}

// changedACL returns the access list of a target with the flags applied.
func changedACL(c *call, node *api.Client, t api.Target) ([]string, error) {
	list := slices.Clone(t.Initiators)
	if c.Bool("clear") {
		list = nil
	}
	for _, gone := range node.Hosts().Substitute(c.ctx(), api.Target{Initiators: t.Initiators}, c.split(c.StringSlice("remove"), t.Initiators)) {
		i := slices.IndexFunc(list, sameName(gone))
		if i < 0 {
			return nil, c.misuse(gone+" is not in the list", "`petal target acl "+t.Name+"` shows it")
		}
		list = slices.Delete(list, i, i+1)
	}
	list = append(list, node.Hosts().Substitute(c.ctx(), t, c.list("add"))...)
	if len(list) == 0 && !c.Bool("clear") {
		return nil, c.misuse("removing the last initiator would allow every initiator to log in",
			"use --clear to allow every initiator; to allow none, take the disks out with `petal target unmap`")
	}
	return list, nil
}

// sameName compares names of initiators or groups as the node does.
func sameName(a string) func(string) bool {
	return func(b string) bool { return strings.EqualFold(strings.TrimSpace(a), strings.TrimSpace(b)) }
}

// permits reports whether a list of initiators and groups includes an initiator. An empty list includes all.
func permits(initiator string, list []string, groups []api.Group) bool {
	return len(list) == 0 || slices.ContainsFunc(list, sameName(initiator)) || slices.ContainsFunc(groups, func(g api.Group) bool {
		return slices.ContainsFunc(list, sameName(g.Name)) && slices.Contains(g.Initiators, initiator)
	})
}

// confirmLostAccess warns about logged-in initiators that would lose access when an access list or a LUN's mask
// changes. The parameters before and after are the old and the new list, and the last parameter is the text of
// the warning. At a terminal, the function also asks for confirmation. In a script, it only prints the warning.
func confirmLostAccess(c *call, node *api.Client, target string, before, after []string, what string) error {
	if len(after) == 0 {
		return nil
	}
	in, err := node.Logins(c.ctx(), target)
	if api.IsKind(err, api.Internal) {
		return nil // petal 0.1 cannot list logins
	}
	if err != nil {
		return err
	}
	groups, _ := node.Groups(c.ctx()) // ignore the error, since petal 0.1 has no groups; at worst the warning names too many initiators
	var lose []string
	for _, l := range in {
		if permits(l.Initiator, before, groups) && !permits(l.Initiator, after, groups) {
			lose = append(lose, fmt.Sprintf("%s at %s", l.Initiator, l.Node))
		}
	}
	if len(lose) == 0 {
		return nil
	}
	c.say("petal: %s: %s", what, strings.Join(lose, ", "))
	if !isTerminal(c.in) || !isTerminal(c.err) {
		return nil
	}
	fmt.Fprint(c.err, "They will get I/O errors. Continue? [y/N] ")
	answer, _ := io.ReadAll(io.LimitReader(oneLine{c.in}, 80))
	if a := strings.ToLower(strings.TrimSpace(string(answer))); a != "y" && a != "yes" {
		return c.misuse("nothing was changed", "add these initiators to the list to keep their access")
	}
	return nil
}

var targetOfferCommand = spec{
	name: "offer", usage: "show or set the nodes and portals that offer a target", args: "IQN",
	description: `A portal offers the target if both its node and its portal group are selected. Discovery
and multipath see only these portals. A login at another portal is redirected to one of
them, and existing sessions at other portals are ended.

While all selected nodes are down, no host can reach the target.`,
	flags: nodeFlags(
		&cli.StringSliceFlag{Name: "at-nodes", Usage: "offer it only at `NODE`[,...], or at all nodes with the value all"},
		&cli.StringSliceFlag{Name: "portal-groups",
			Usage: "offer it only at the portal groups `N`[,...], or all; use the numbers in petal.toml, not the tags that discovery prints"},
	),
	run: runTargetOffer,
}

func runTargetOffer(c *call) error {
	nodes, err := c.listFlag("at-nodes")
	if err != nil {
		return err
	}
	groups, err := portalGroupsFlag(c)
	if err != nil {
		return err
	}
	if nodes == nil && groups == nil {
		return runTargetShow(c)
	}
	return c.targetResult(c.node().LimitTarget(c.ctx(), c.arg(0), api.TargetLimits{Nodes: nodes, PortalGroups: groups}))
}

func portalGroupsFlag(c *call) (*[]uint16, error) {
	words, err := c.listFlag("portal-groups")
	if words == nil {
		return nil, err
	}
	groups := []uint16{}
	for _, word := range *words {
		n, err := strconv.ParseUint(word, 10, 16)
		if err != nil {
			return nil, c.misuse(fmt.Sprintf("portal group %q", word), "a portal group is a number: the group of a [[portal]] in petal.toml")
		}
		groups = append(groups, uint16(n))
	}
	return &groups, nil
}
