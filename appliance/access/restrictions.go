package access

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/appliance/config"
	"petal/appliance/export"
	"petal/cluster"
	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

func (a targets) MaskLUN(ctx context.Context, name string, lun uint16, initiators []string) (api.Target, error) {
	t, err := a.currentTarget(ctx, name)
	if err != nil {
		return api.Target{}, err
	}
	at := slices.IndexFunc(t.LUNs, func(l exports.LUN) bool { return l.Number == lun })
	if at < 0 {
		return api.Target{}, &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("LUN %d of target %q: not found", lun, t.Name),
			Advice: "see `petal target list`"}
	}
	mask, err := a.hostList(ctx, initiators)
	if err != nil {
		return api.Target{}, err
	}
	if err = a.setMask(ctx, t, t.LUNs[at], mask, server.IfVersion(ctx)); err == nil {
		a.admit.warnWithoutCHAP(ctx, t.Name, "")
	}
	return a.afterAccessChange(ctx, t.Name, fmt.Sprintf("mask of %d", lun), err)
}

// setMask replaces the mask of a LUN of t. Unless version is empty, the target must still have that version.
func (a *core) setMask(ctx context.Context, t *exports.Target, old exports.LUN, mask []string, version string) error {
	l := old
	l.Mask = mask
	if err := a.admit.admitHostsToLUN(ctx, t, l); err != nil {
		return err
	}
	err := a.node.Targets.MaskLUN(ctx, t.Name, l, version)
	if err == nil {
		a.reportDroppedNames(ctx, t.Name, fmt.Sprintf("the mask of LUN %d", l.Number), old.Mask, mask)
	}
	return err
}

func (a targets) LimitTarget(ctx context.Context, name string, l api.TargetLimits) (api.Target, error) {
	state := a.node.State()
	t, err := findTarget(state, name)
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
	err = a.node.Targets.LimitTarget(ctx, t.Name, limits)
	if err == nil && limits.Subnets != nil && len(*limits.Subnets) > 0 {
		a.reportDroppedNames(ctx, t.Name, "the list of subnets", subnetTexts(t.Subnets), subnetTexts(*limits.Subnets))
	}
	return a.afterAccessChange(ctx, t.Name, "subnets or portals", err)
}

func subnetTexts(list []netip.Prefix) (out []string) {
	for _, p := range list {
		out = append(out, p.String())
	}
	return out
}

// parseList parses the elements of an optional list, and removes duplicates.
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

// parseSubnet parses a subnet or a single address.
func parseSubnet(text string) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(text)
	if ip, notOne := netip.ParseAddr(text); notOne == nil && ip.Zone() == "" {
		p, err = ip.Prefix(ip.BitLen())
	}
	advice := "a subnet looks like 192.0.2.0/24 or 2001:db8::/64, and a single address like 192.0.2.7"
	switch {
	case err != nil || p.Addr().Is4In6():
	case p != p.Masked():
		advice = fmt.Sprintf("write %s for the subnet, or %s for the single address", p.Masked(), p.Addr())
	default:
		return p, nil
	}
	return netip.Prefix{}, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("subnet %q: invalid", text), Advice: advice}
}

func offeringNode(s *meta.State, node string) (placement.NodeID, error) {
	member := s.NodeByName(node)
	switch {
	case member == nil:
		return 0, apierr.NotFound("node", node, "petal node list")
	case member.Kind != layout.Data:
		return 0, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("node %q: a witness offers no targets", node), Advice: "remove it from the list"}
	}
	return member.ID, nil
}

func checkPortalGroup(group uint16) (uint16, error) {
	if group < 1 || group > config.MaxPortalGroup {
		return 0, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("portal group %d: invalid", group),
			Advice: fmt.Sprintf("use the group of a [[portal]] in petal.toml, 1 to %d", config.MaxPortalGroup)}
	}
	return group, nil
}

// checkOffered returns an error if the new lists of nodes and portal groups would leave a target without any
// portal.
func checkOffered(s *meta.State, t exports.Target, l cluster.TargetLimits) error {
	if l.Nodes != nil {
		t.Nodes = *l.Nodes
	}
	if l.PortalGroups != nil {
		t.PortalGroups = *l.PortalGroups
	}
	if l.Nodes == nil && l.PortalGroups == nil || len(export.PortalsOf(s, &t)) > 0 {
		return nil
	}
	return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("target %q: no portal would offer it", t.Name),
		Advice: "choose portal groups that exist on the chosen nodes; each node's petal.toml sets the groups of its portals"}
}

// These are the limits for the length of a CHAP secret, in bytes. RFC 7143 section 12.1.4 requires at least
// 96 bits. The maximum is a length that initiators can store.
const (
	minSecret = 12
	maxSecret = 255
)

func (a targets) SetCHAP(ctx context.Context, name string, account api.CHAPAccount) (api.Target, error) {
	name = Name(name)
	old, err := a.currentTarget(ctx, name)
	if err != nil {
		return api.Target{}, err
	}
	if err := a.completeAccount(&account, name, exports.CHAPUser{CHAP: old.CHAP}); err != nil {
		return api.Target{}, err
	}
	t, err := a.afterAccessChange(ctx, name, "chap", a.node.Targets.SetCHAP(ctx, name, grant.Account(account)))
	if warnOnlyUsers(ctx, t); err == nil {
		a.reportDroppedMutual(ctx, change.AboutName("target", name), "the CHAP account of "+name, old.CHAP, account)
		a.admit.warnAboutLogins(ctx, old)
	}
	return t, err
}

// reportDroppedMutual reports that a one-way account has replaced a mutual one.
func (a *core) reportDroppedMutual(ctx context.Context, about change.About, subject string, old exports.CHAP, now api.CHAPAccount) {
	if old.MutualUser != "" && now.User != "" && now.MutualUser == "" {
		a.ReportDropped(ctx, "target.rules-dropped", about, "mutual authentication is off now:",
			fmt.Sprintf("user %s was removed from %s; to turn it on again, give --mutual-user and --mutual-secret-file", old.MutualUser, subject))
	}
}

func (a targets) DiscoveryCHAP(context.Context) (api.CHAP, error) {
	return describeCHAP(a.node.State().Discovery()), nil
}

func (a targets) SetDiscoveryCHAP(ctx context.Context, account api.CHAPAccount) error {
	if err := a.node.Sync(ctx); err != nil {
		return apierr.From(err)
	}
	old := a.node.State().Discovery()
	if err := a.completeAccount(&account, "", exports.CHAPUser{CHAP: old}); err != nil {
		return err
	}
	err := a.Commit(ctx, a.node.Targets.SetCHAP(ctx, "", grant.Account(account)), "discovery chap changed")
	if err == nil {
		a.reportDroppedMutual(ctx, change.About{}, "the CHAP account of discovery", old, account)
	}
	return err
}

// completeAccount validates an account that replaces old. If it has the same mutual user but no secret for it, it first
// gets the old secret. The target is empty for discovery.
func (a targets) completeAccount(c *api.CHAPAccount, target string, old exports.CHAPUser) error {
	if c.MutualUser != "" && c.MutualUser == old.MutualUser && c.MutualSecret == "" {
		was, err := a.node.Targets.DecryptCHAPUser(target, old)
		if err != nil {
			return &api.Error{Kind: api.Invalid, Message: "the mutual secret cannot be kept, because this node cannot decrypt it",
				Advice: `give --mutual-user and --mutual-secret-file, or remove the mutual user with --mutual-user ""`}
		}
		c.MutualSecret = was.MutualSecret
	}
	return checkAccount(*c)
}

// checkAccount validates a CHAP account. The cluster state cannot make these checks, because it receives the
// secrets only in encrypted form.
func checkAccount(c api.CHAPAccount) error {
	invalid := func(advice, format string, args ...any) error {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf(format, args...), Advice: advice}
	}
	if c.User == "" {
		if c != (api.CHAPAccount{}) {
			return invalid("give the initiator's user and secret too", "the CHAP account has no user name for the initiator")
		}
		return nil
	}
	for _, s := range []struct{ user, secret string }{{c.User, c.Secret}, {c.MutualUser, c.MutualSecret}} {
		if n := len(s.secret); s.user != "" && (n < minSecret || n > maxSecret) {
			return invalid("some initiators accept only 12 to 16 bytes; 16 random letters and digits work with every initiator",
				"the CHAP secret of user %q has %d bytes; it must have %d to %d", s.user, n, minSecret, maxSecret)
		}
	}
	if c.MutualUser == "" && c.MutualSecret != "" {
		return invalid("give the target's user too", "the secret for mutual CHAP has no user name")
	}
	if c.MutualUser != "" && c.MutualSecret == c.Secret {
		return invalid("use two different secrets, because identical secrets allow a reflection attack (RFC 7143 section 12.1.4)",
			"the initiator and the target have the same CHAP secret")
	}
	return nil
}

func (a targets) SetCHAPUser(ctx context.Context, name, who string, account api.CHAPAccount) (api.Target, error) {
	name = Name(name)
	list, err := Names([]string{who})
	if err != nil {
		return api.Target{}, err
	}
	old, err := a.currentTarget(ctx, name)
	if err != nil {
		return api.Target{}, err
	}
	if err := a.completeAccount(&account, name, old.Account(list[0])); err != nil {
		return api.Target{}, err
	}
	if host := cluster.ReplacerOf(a.node.State(), list[0], grant.Account(account)); host != "" {
		return api.Target{}, &api.Error{Kind: api.Invalid, Message: "host " + host + " has replaced this secret", Advice: "choose another secret"}
	}
	t, err := a.afterChange(ctx, name, "chap for "+list[0], a.node.Targets.SetCHAPUser(ctx, name, list[0], grant.Account(account)))
	if len(t.Users) == 1 {
		warnOnlyUsers(ctx, t)
	}
	if err == nil {
		a.reportDroppedMutual(ctx, change.AboutName("target", name), "the CHAP account for "+list[0]+" at "+name, old.Account(list[0]).CHAP, account)
		a.admit.warnAboutLogins(ctx, old)
	}
	return t, err
}

// warnOnlyUsers warns if a target has CHAP accounts for some initiators, but no default account.
func warnOnlyUsers(ctx context.Context, t api.Target) {
	if t.CHAP.User == "" && len(t.Users) > 0 {
		api.Warn(ctx, "an initiator needs its own CHAP account, or that of one of its groups, to log in to "+t.Name)
	}
}

func (a targets) ClearCHAP(ctx context.Context, name string) (api.Target, error) {
	name = Name(name)
	return a.afterAccessChange(ctx, name, "chap", a.node.Submit(ctx, &metapb.SetChapUser{Target: name, Clear: true}))
}
