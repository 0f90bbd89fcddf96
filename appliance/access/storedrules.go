package access

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/cluster"
	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/phrase"
)

// A disk that is in no target keeps its access rules, for example after it was restored or unmapped. They apply again
// when it is mapped or shared, unless the administrator gives the disk to other initiators.

// rulesToApply returns the stored access rules of a disk, without the groups that no longer exist. It returns nil if the
// disk has none, or is in a target.
func (a Admission) rulesToApply(s *meta.State, d *disks.Disk) (*grant.Rules, error) {
	if len(s.Exports(d.ID)) > 0 || len(s.Guards(d.ID)) == 0 || d.Replica {
		return nil, nil
	}
	stored, _, err := a.node.Targets.GuardOf(s, d)
	if err != nil {
		return nil, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("disk %q: %v", d.Name, err), Advice: adviceOpen}
	}
	gone := func(name string) bool { return s.CheckGroups([]string{name}) != nil }
	g := new(*stored)
	g.Accounts = maps.Clone(g.Accounts)
	g.Initiators = slices.DeleteFunc(slices.Clone(g.Initiators), gone)
	maps.DeleteFunc(g.Accounts, func(who string, _ grant.Account) bool { return gone(who) })
	g.Closed = g.Closed || len(g.Initiators) == 0 && len(stored.Initiators) > 0 || len(g.Accounts) == 0 && len(stored.Accounts) > 0
	return g, nil
}

const adviceOpen = "to export it under the target's rules alone, run `petal target map` with --open"

// meantFor reports whether the rules g, which may be nil, admit all the given initiators and groups.
func meantFor(s *meta.State, g *grant.Rules, names []string) bool {
	return g != nil && !g.Closed && (len(g.Initiators) == 0 || containsAll(s.Initiators(g.Initiators...), s.Initiators(names...)))
}

// applyStoredRules prepares a target for a disk that has stored rules, and returns the mask for the disk's LUN. The
// argument mask is the one that the request asks for.
func (a Admission) applyStoredRules(ctx context.Context, t *exports.Target, d *disks.Disk, mask []string) ([]string, error) {
	s := a.node.State()
	g, err := a.rulesToApply(s, d)
	switch {
	case g == nil:
		return mask, err
	case g.Closed && len(mask)+len(t.ACL) == 0 && !t.NeedsCHAP():
		return nil, &api.Error{Kind: api.Invalid, Advice: "name its hosts with --allow; or " + adviceOpen,
			Message: fmt.Sprintf("disk %q: its stored access rules are unknown or admit no initiator, and target %s is open to all", d.Name, t.Name)}
	case g.Closed && len(mask) == 0:
		g.Accounts = nil // they are incomplete, or belong to former hosts
		if err := a.applyLoginRules(ctx, t, d, g); err != nil {
			return nil, err
		}
		api.Warn(ctx, fmt.Sprintf("the stored access rules of disk %s are unknown or admit no initiator; it is now for all hosts of target %s", d.Name, t.Name))
		return nil, nil
	case len(mask) > 0 && !meantFor(s, g, mask):
		return mask, nil
	case len(mask) > 0 || len(g.Initiators) == 0:
	case len(s.Admitted(t, g.Initiators)) == 0:
		api.Warn(ctx, fmt.Sprintf("disk %s was only for %s, which target %s does not admit; it is now for %s",
			d.Name, SomeNames(g.Initiators), t.Name, SomeNames(t.ACL)))
		return nil, nil
	case len(t.ACL) == 0 || !meantFor(s, g, t.ACL):
		mask = a.asHosts(ctx, s, g.Initiators)
		api.Warn(ctx, fmt.Sprintf("only %s can see disk %s, as its stored access rules say; `petal target mask` changes that", SomeNames(mask), d.Name))
	}
	return mask, a.applyLoginRules(ctx, t, d, g)
}

// applyLoginRules gives a target the accounts, subnets and portals of the rules g, unless it has its own rules of that kind.
// These rules concern all its LUNs, so applyLoginRules refuses a target that lacks accounts or subnets and has disks.
func (a Admission) applyLoginRules(ctx context.Context, t *exports.Target, d *disks.Disk, g *grant.Rules) error {
	s := a.node.State()
	var lacks []string
	var limits cluster.TargetLimits
	accounts := maps.Clone(g.Accounts)
	if t.NeedsCHAP() { // add only the accounts that change nothing for the other LUNs
		maps.DeleteFunc(accounts, func(who string, _ grant.Account) bool {
			return who == "" || t.CHAP.Enabled() || t.Account(who).Enabled() || s.Reaches(t, who, t.LUNs)
		})
	} else if len(accounts) > 0 {
		lacks = append(lacks, "CHAP accounts")
	}
	if len(g.Subnets) > 0 && len(t.Subnets) == 0 {
		lacks, limits.Subnets = append(lacks, "subnets"), &g.Subnets
	}
	if len(lacks) > 0 && len(t.LUNs) > 0 {
		return &api.Error{Kind: api.InUse, Advice: "choose a target that has no disks; or " + adviceOpen,
			Message: fmt.Sprintf("disk %q is protected by %s, but target %s has none, and they would also apply to its other disks",
				d.Name, phrase.And(lacks), t.Name)}
	}
	portals := cluster.TargetLimits{Nodes: &g.Nodes, PortalGroups: &g.PortalGroups}
	if len(g.Nodes)+len(g.PortalGroups) > 0 && len(t.LUNs)+len(t.Nodes)+len(t.PortalGroups) == 0 && checkOffered(s, *t, portals) == nil {
		lacks, limits.Nodes, limits.PortalGroups = append(lacks, "portals"), portals.Nodes, portals.PortalGroups
	}
	if limits != (cluster.TargetLimits{}) {
		if err := a.node.Targets.LimitTarget(ctx, t.Name, limits); err != nil {
			return apierr.From(err)
		}
	}
	if len(lacks) > 0 {
		api.Warn(ctx, fmt.Sprintf("target %s has got the stored %s of disk %s", t.Name, phrase.And(lacks), d.Name))
	}
	if len(accounts) == 0 {
		return nil
	}
	return a.addAccounts(ctx, t, accounts)
}

// admitsNoMore reports whether the stored rules of a disk name all initiators that the access list of a target admits.
func (a Admission) admitsNoMore(t *exports.Target, d *disks.Disk) bool {
	s := a.node.State()
	g, _ := a.rulesToApply(s, d)
	return len(t.ACL) > 0 && meantFor(s, g, t.ACL)
}
