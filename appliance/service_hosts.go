package appliance

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/placement"
)

func (a *appliance) Groups(context.Context) ([]api.Group, error) {
	state, out := a.node.State(), []api.Group{}
	for _, g := range state.InitiatorGroups() {
		out = append(out, describeGroup(state, g.Name))
	}
	return out, nil
}

func describeGroup(s *meta.State, name string) api.Group {
	out := api.Group{Name: name, Initiators: append([]string{}, s.Initiators(name)...), Targets: []string{}}
	for _, t := range s.TargetsNaming(name) {
		out.Targets = append(out.Targets, t.Name)
	}
	return out
}

func (a *appliance) ChangeGroup(ctx context.Context, name string, c api.GroupChange) (api.Group, error) {
	name = targetName(name)
	add, err := accessList(c.Add)
	if err != nil {
		return api.Group{}, err
	}
	remove, err := accessList(c.Remove)
	if err != nil {
		return api.Group{}, err
	}
	if err := a.changed(ctx, a.node.ChangeGroup(ctx, name, add, remove)); err != nil {
		return api.Group{}, err
	}
	a.log.Info("group changed", "group", name)
	return describeGroup(a.node.State(), name), nil
}

func (a *appliance) DeleteGroup(ctx context.Context, name string) error {
	if err := a.changed(ctx, a.node.DeleteGroup(ctx, targetName(name))); err != nil {
		return err
	}
	a.log.Info("group deleted", "group", name)
	return nil
}

// targetIn returns the target with a name as people type it.
func targetIn(s *meta.State, name string) (*meta.Target, error) {
	if t := s.Target(targetName(name)); t != nil {
		return t, nil
	}
	return nil, notFound("target", name, "petal target list")
}

func (a *appliance) MaskLUN(ctx context.Context, name string, lun uint16, initiators []string) (api.Target, error) {
	t, err := targetIn(a.node.State(), name)
	if err != nil {
		return api.Target{}, err
	}
	at := slices.IndexFunc(t.LUNs, func(l meta.LUN) bool { return l.Number == lun })
	if at < 0 {
		return api.Target{}, &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("LUN %d of target %q: not found", lun, t.Name), Advice: "see `petal target list`"}
	}
	l := t.LUNs[at]
	if l.Mask, err = a.hostList(ctx, initiators); err != nil {
		return api.Target{}, err
	}
	return a.afterAccessChange(ctx, t.Name, fmt.Sprintf("mask of %d", lun), a.node.MaskLUN(ctx, t.Name, l))
}

// warnUnmasked warns the administrator if all hosts see a LUN of a target in which others have masks.
func warnUnmasked(ctx context.Context, s *meta.State, x meta.Export) {
	if t := s.Target(x.Target); t.Masked() && slices.ContainsFunc(t.LUNs, func(l meta.LUN) bool { return l.Number == x.LUN && len(l.Mask) == 0 }) {
		api.Warn(ctx, fmt.Sprintf("every initiator that may log in sees LUN %d, unlike others of %s: `petal target mask` changes that", x.LUN, x.Target))
	}
}

func (a *appliance) SetCHAPUser(ctx context.Context, name, who string, account api.CHAPAccount) (api.Target, error) {
	name = targetName(name)
	if err := checkAccount(account); err != nil {
		return api.Target{}, err
	}
	list, err := accessList([]string{who})
	if err != nil {
		return api.Target{}, err
	}
	t, err := a.afterChange(ctx, name, "chap for "+list[0], a.node.SetCHAPUser(ctx, name, list[0], cluster.Account(account)))
	if len(t.Users) == 1 {
		warnOnlyUsers(ctx, t)
	}
	return t, err
}

// warnOnlyUsers warns the administrator if the accounts of a target are not for all initiators.
func warnOnlyUsers(ctx context.Context, t api.Target) {
	if t.CHAP.User == "" && len(t.Users) > 0 {
		api.Warn(ctx, "only initiators with an account of their own, or of one of their groups, can log in to "+t.Name+" now")
	}
}

func (a *appliance) ClearCHAP(ctx context.Context, name string) (api.Target, error) {
	name = targetName(name)
	return a.afterAccessChange(ctx, name, "chap", a.node.ClearCHAP(ctx, name))
}

func (a *appliance) LimitTarget(ctx context.Context, name string, l api.TargetLimits) (api.Target, error) {
	state := a.node.State()
	t, err := targetIn(state, name)
	if err != nil {
		return api.Target{}, err
	}
	var limits cluster.TargetLimits
	if limits.Subnets, err = parseList(l.Subnets, parseSubnet); err != nil {
		return api.Target{}, err
	}
	if limits.Nodes, err = parseList(l.Nodes, func(node string) (placement.NodeID, error) { return offeringNode(state, node) }); err != nil {
		return api.Target{}, err
	}
	if limits.PortalGroups, err = parseList(l.PortalGroups, checkPortalGroup); err != nil {
		return api.Target{}, err
	}
	if err := checkOffered(state, *t, limits); err != nil {
		return api.Target{}, err
	}
	return a.afterAccessChange(ctx, t.Name, "subnets or portals", a.node.LimitTarget(ctx, t.Name, limits))
}

// parseList converts a list, if there is one, and removes duplicates.
func parseList[T any, V comparable](list *[]T, parse func(T) (V, error)) (*[]V, error) {
	if list == nil {
		return nil, nil
	}
	var out []V
	for _, x := range *list {
		v, err := parse(x)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(out, v) {
			out = append(out, v)
		}
	}
	return &out, nil
}

// parseSubnet takes a subnet, or an address as the subnet that has no other.
func parseSubnet(text string) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(text)
	if ip, notOne := netip.ParseAddr(text); notOne == nil && ip.Zone() == "" {
		p, err = ip.Prefix(ip.BitLen())
	}
	advice := "a subnet looks like 192.0.2.0/24 or 2001:db8::/64, and one address like 192.0.2.7"
	switch {
	case err != nil || p.Addr().Is4In6():
	case p != p.Masked():
		advice = fmt.Sprintf("write %s for the subnet, or %s for the one address", p.Masked(), p.Addr())
	default:
		return p, nil
	}
	return netip.Prefix{}, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("subnet %q: invalid", text), Advice: advice}
}

func offeringNode(s *meta.State, node string) (placement.NodeID, error) {
	srv := s.NodeByName(node)
	switch {
	case srv == nil:
		return 0, notFound("node", node, "petal node list")
	case srv.Kind != meta.Data:
		return 0, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("node %q: a witness offers no targets", node), Advice: "leave it out"}
	}
	return srv.ID, nil
}

func checkPortalGroup(group uint16) (uint16, error) {
	if group < 1 || group > config.MaxPortalGroup {
		return 0, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("portal group %d: invalid", group), Advice: fmt.Sprintf("it is the group of a [[portal]] in petal.toml, 1 to %d", config.MaxPortalGroup)}
	}
	return group, nil
}

// checkOffered refuses nodes and portal groups that leave a target without a portal.
func checkOffered(s *meta.State, t meta.Target, l cluster.TargetLimits) error {
	if l.Nodes != nil {
		t.Nodes = *l.Nodes
	}
	if l.PortalGroups != nil {
		t.PortalGroups = *l.PortalGroups
	}
	if l.Nodes == nil && l.PortalGroups == nil || len(portalsOf(s, &t)) > 0 {
		return nil
	}
	return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("target %q: no portal would offer it", t.Name),
		Advice: "choose nodes and portal groups that go together; a portal gets its group in the petal.toml of its node"}
}

func (a *appliance) RenameTarget(ctx context.Context, name string, r api.Rename) (api.Target, error) {
	name, to := targetName(name), targetName(r.Name)
	if err := meta.CheckISCSIName(to); err != nil {
		return api.Target{}, refusal(err)
	}
	_, inUse, err := a.checkTargetUnused(ctx, name, r.Force)
	if err != nil {
		return api.Target{}, err
	}
	t, err := targetIn(a.node.State(), name)
	if err != nil {
		return api.Target{}, err
	}
	now, err := a.afterChange(ctx, to, "renamed from "+name, a.node.RenameTarget(ctx, t, to, inUse, r.Force))
	state := a.node.State()
	for _, l := range t.LUNs {
		if err == nil && state.Mistaken(l.Disk, meta.Export{Target: to, LUN: l.Number}) {
			api.Warn(ctx, fmt.Sprintf("LUN %d of %s was taken away from another disk while hosts may have used it: log such hosts out", l.Number, to))
		}
	}
	return now, err
}
