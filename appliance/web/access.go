package web

import (
	"fmt"
	"slices"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// directory maps the name of each group to its initiators. It is nil if the groups could not be read.
type directory map[string][]string

func directoryOf(v *view) directory {
	groups, err := v.d.lists.groups.get(v.r.Context())
	if v.note(err); err != nil {
		return nil
	}
	d := directory{}
	for _, g := range groups {
		d[g.Name] = g.Initiators
	}
	return d
}

// initiators replaces the groups in a list by their members.
func (d directory) initiators(names []string) (out []string) {
	for _, name := range names {
		members, isGroup := d[name]
		if !isGroup {
			members = []string{name}
		}
		out = append(out, members...)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// audience describes the hosts that can use a target or one of its LUNs.
type audience struct {
	unknown    bool     // the rules may name groups, and those could not be read
	restricted bool     // only the initiators below can
	initiators []string // sorted
	chap       bool
	subnets    []string
}

// audienceOf returns the hosts that can log in to a target and that pass a LUN's mask, which may be empty. A host must
// satisfy all rules. The accounts are a rule too: without a default account, only the hosts that have one can log in.
func (d directory) audienceOf(t api.Target, mask []string) audience {
	a := audience{chap: t.CHAP.User != "" || len(t.Users) > 0, subnets: t.Subnets}
	var accounts []string
	if t.CHAP.User == "" {
		for _, u := range t.Users {
			accounts = append(accounts, u.For)
		}
	}
	for _, rule := range [][]string{t.Initiators, mask, accounts} {
		if len(rule) == 0 {
			continue
		}
		admitted := d.initiators(rule)
		if a.restricted {
			admitted = where(admitted, func(name string) bool { _, ok := slices.BinarySearch(a.initiators, name); return ok })
		}
		a.restricted, a.initiators, a.unknown = true, admitted, d == nil
	}
	return a
}

func (a audience) String() string {
	who := "Every host"
	switch {
	case a.unknown:
		return "Not known"
	case a.restricted && len(a.initiators) == 0:
		return "No host: none passes the access list, the mask and the CHAP accounts together"
	case a.restricted:
		who = "Only " + phrase.Some(a.initiators)
	}
	return listed(who, textIf(len(a.subnets) > 0, "from "+phrase.Or(phrase.First(namesInCell, a.subnets))), pick(a.chap, "with CHAP", "without CHAP"))
}

// pieces displays the audience, with a mark if nothing protects the disk.
func (a audience) pieces() []piece {
	return []piece{pieceIf(!a.restricted && !a.chap && len(a.subnets) == 0, badge(warning, "open")), {Text: a.String()}}
}

// portalsOf describes where hosts can log in to a target. The API does not tell the groups of other nodes' portals, so
// a selection of portal groups is described without addresses.
func portalsOf(t api.Target, nodes []api.Node) string {
	var names, addresses []string
	for _, n := range nodes {
		if len(n.Portals) > 0 && n.Kind != "witness" && (len(t.Nodes) == 0 || slices.Contains(t.Nodes, n.Name)) {
			names, addresses = append(names, n.Name), append(addresses, n.Portals...)
		}
	}
	switch {
	case len(names) == 0:
		return "none"
	case len(t.PortalGroups) == 0:
		return listed(addresses...)
	}
	var groups []string
	for _, g := range t.PortalGroups {
		groups = append(groups, fmt.Sprint(g))
	}
	return "those in " + phrase.Named("portal group", groups) + " of " + phrase.And(names)
}
