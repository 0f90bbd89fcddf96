package admin

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/config"
	"petal/appliance/export"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

func (a targets) MaskLUN(ctx context.Context, name string, lun uint16, initiators []string) (api.Target, error) {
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
	return a.afterAccessChange(ctx, t.Name, fmt.Sprintf("mask of %d", lun), a.node.Submit(ctx, &metapb.MaskLun{Target: t.Name, Number: uint32(l.Number), Disk: l.Disk[:], Mask: l.Mask}))
}

// warnUnmasked warns the administrator if all hosts see a LUN of a target in which others have masks.
func warnUnmasked(ctx context.Context, s *meta.State, x meta.Export) {
	if t := s.Target(x.Target); t.Masked() && slices.ContainsFunc(t.LUNs, func(l meta.LUN) bool { return l.Number == x.LUN && len(l.Mask) == 0 }) {
		api.Warn(ctx, fmt.Sprintf("every initiator that may log in sees LUN %d, unlike others of %s: `petal target mask` changes that", x.LUN, x.Target))
	}
}

func (a targets) LimitTarget(ctx context.Context, name string, l api.TargetLimits) (api.Target, error) {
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
		return 0, apierr.NotFound("node", node, "petal node list")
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
	if l.Nodes == nil && l.PortalGroups == nil || len(export.PortalsOf(s, &t)) > 0 {
		return nil
	}
	return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("target %q: no portal would offer it", t.Name),
		Advice: "choose nodes and portal groups that go together; a portal gets its group in the petal.toml of its node"}
}
