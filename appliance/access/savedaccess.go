package access

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/internal/lists"
	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
)

// RestoreAccess recreates saved rules exactly. The other operations on targets would not: they add accounts for hosts.
func (a targets) RestoreAccess(ctx context.Context, x api.SavedAccess) error {
	set := slices.DeleteFunc([]bool{x.Discovery != nil, x.Group != nil, x.Target != nil, x.Disk != nil}, func(is bool) bool { return !is })
	if len(set) != 1 {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("the request has %d parts", len(set)),
			Advice: "set exactly one of the fields discovery, group, target and disk"}
	}
	if err := a.node.Sync(ctx); err != nil {
		return apierr.From(err)
	}
	switch s := a.node.State(); {
	case x.Group != nil:
		return a.restoreGroup(ctx, s, *x.Group)
	case x.Target != nil:
		return a.restoreTarget(ctx, s, *x.Target)
	case x.Disk != nil:
		return a.restoreGuard(ctx, s, *x.Disk)
	case s.Discovery().Enabled():
		return nil
	}
	return a.SetDiscoveryCHAP(ctx, *x.Discovery)
}

func (a targets) restoreGroup(ctx context.Context, s *meta.State, g api.SavedGroup) error {
	if s.CheckGroups([]string{g.Name}) != nil || !exports.IsGroupName(g.Name) {
		cmd := &metapb.RecreateRules{Group: &metapb.InitiatorGroup{Name: g.Name, Initiators: g.Initiators, System: g.System}}
		return a.Commit(ctx, a.node.Submit(ctx, cmd), "group restored", "group", g.Name)
	}
	members := s.Initiators(g.Name)
	if more := lists.Without(members, g.Initiators); len(more) > 0 {
		return &api.Error{Kind: api.Exists, Message: fmt.Sprintf("group %q exists, and also has %s", g.Name, SomeNames(more)),
			Advice: "remove these initiators from it until the restore is complete"}
	}
	if fewer := lists.Without(g.Initiators, members); len(fewer) > 0 {
		api.Warn(ctx, fmt.Sprintf("group %s exists, and stays without %s", g.Name, SomeNames(fewer)))
	}
	return nil
}

func (a targets) restoreTarget(ctx context.Context, s *meta.State, x api.SavedTarget) error {
	t, missing := s.Target(x.Name), x.LUNs
	if t != nil {
		missing = slices.DeleteFunc(slices.Clone(missing), func(l api.LUN) bool {
			d := s.Disk(l.Disk)
			return d != nil && slices.Contains(s.Exports(d.ID), exports.Export{Target: t.Name, LUN: l.Number})
		})
		if len(missing) == 0 {
			return nil
		}
	}
	want, err := rulesOf(s, x.SavedRules)
	switch {
	case err != nil:
	case len(x.Nodes) > 0 && len(want.Nodes) == 0:
		err = &api.Error{Kind: api.NotFound, Advice: "give a node that name, with node.name in its petal.toml",
			Message: fmt.Sprintf("target %q was offered only by %s, which this cluster lacks", x.Name, phrase.Named("node", x.Nodes))}
	case t == nil:
		if err = a.checkNoneResumes(ctx, want.Initiators, []string{x.Name}); err == nil {
			err = a.node.Targets.Recreate(ctx, x.Name, want, x.WithDisk)
		}
	default:
		err = a.checkWithin(t, want)
	}
	for _, l := range missing {
		if err == nil {
			err = a.restoreLUN(ctx, x.Name, l)
		}
	}
	return a.Commit(ctx, err, "target restored", "target", x.Name, "luns", len(missing))
}

// restoreLUN maps a disk at its saved number, unless the hosts of another disk may still write there.
func (a targets) restoreLUN(ctx context.Context, target string, l api.LUN) error {
	s := a.node.State()
	if d := s.Disk(l.Disk); d != nil && s.Mistaken(d.ID, exports.Export{Target: target, LUN: l.Number}) {
		allow, names := " --open", ""
		if len(l.Initiators) > 0 {
			allow, names = " --allow NAMES", "; NAMES lists "+phrase.And(l.Initiators)
		}
		return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("LUN %d of %s belonged to another disk that hosts may still be using", l.Number, target),
			Advice: fmt.Sprintf("log those hosts out, run `petal target map %s %s --force --lun %d%s`, and repeat the restore%s",
				target, l.Disk, l.Number, allow, names)}
	}
	_, err := a.node.Targets.MapLUN(ctx, target, l.Disk, &l.Number, l.Initiators...)
	return err
}

// checkWithin returns an error if a target admits a login that the saved rules refuse.
func (a targets) checkWithin(t *exports.Target, saved *grant.Rules) error {
	has, err := a.node.Targets.RulesOf(t)
	if err != nil || has.Within(saved) {
		return err
	}
	return &api.Error{Kind: api.Exists, Message: fmt.Sprintf("target %q exists, and admits logins that the saved one refused", t.Name),
		Advice: "delete the target; or, if its rules are as you want them, map the disk at its LUN with `petal target map`"}
}

func (a targets) restoreGuard(ctx context.Context, s *meta.State, x api.SavedGuard) error {
	d := s.Disk(x.Name)
	if d == nil {
		return apierr.NoDisk(x.Name)
	}
	g, err := rulesOf(s, x.SavedRules)
	if err != nil || len(s.Exports(d.ID)) > 0 {
		return err
	}
	g.Closed = x.Closed || len(x.Nodes) > 0 && len(g.Nodes) == 0
	return a.Commit(ctx, a.node.Targets.StoreGuard(ctx, d.ID, g), "access rules restored", "disk", d.Name)
}

// rulesOf checks saved rules, and converts them. It leaves out the nodes that the cluster lacks.
func rulesOf(s *meta.State, x api.SavedRules) (*grant.Rules, error) {
	subnets, errSubnets := parseList(&x.Subnets, parseSubnet)
	groups, errGroups := parseList(&x.PortalGroups, checkPortalGroup)
	if err := cmp.Or(errSubnets, errGroups); err != nil {
		return nil, err
	}
	g := &grant.Rules{Initiators: x.Initiators, Accounts: map[string]grant.Account{}, Subnets: *subnets, PortalGroups: *groups}
	for _, u := range x.Accounts {
		if err := checkAccount(u.CHAPAccount); err != nil {
			return nil, err
		}
		g.Accounts[u.For] = grant.Account(u.CHAPAccount)
	}
	for _, name := range x.Nodes {
		if id, err := offeringNode(s, name); err == nil {
			g.Nodes = append(g.Nodes, id)
		}
	}
	return g, nil
}

// SavedRules returns rules in the form in which a backup store keeps them.
func SavedRules(s *meta.State, g *grant.Rules) api.SavedRules {
	out := api.SavedRules{Initiators: g.Initiators, Subnets: subnetTexts(g.Subnets), PortalGroups: g.PortalGroups}
	for _, who := range slices.Sorted(maps.Keys(g.Accounts)) {
		out.Accounts = append(out.Accounts, api.SavedAccount{For: who, CHAPAccount: api.CHAPAccount(g.Accounts[who])})
	}
	for _, id := range g.Nodes {
		out.Nodes = append(out.Nodes, s.NameOf(id))
	}
	return out
}
