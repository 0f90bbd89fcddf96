package cluster

import (
	"maps"
	"net/netip"
	"slices"

	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/exports"
)

// Narrowed returns rules that admit only the hosts which both g and the earlier rules admit, or nil if it finds none.
// The CHAP secrets of g replace the earlier ones.
func Narrowed(s *meta.State, g, earlier *grant.Rules) *grant.Rules {
	out := &grant.Rules{Initiators: g.Initiators, Accounts: maps.Clone(g.Accounts)}
	if len(earlier.Initiators) > 0 {
		out.Initiators = s.Admitted(&exports.Target{ACL: g.Initiators}, earlier.Initiators)
	}
	switch _, hadDefault := earlier.Accounts[""]; {
	case len(g.Accounts) == 0:
		out.Accounts = earlier.Accounts
	case len(earlier.Accounts) == 0, hadDefault && len(earlier.Initiators) > 0: // the accounts did not select the hosts
	default:
		maps.DeleteFunc(out.Accounts, func(who string, account grant.Account) bool {
			old, had := earlier.Accounts[who]
			return !had || who == "" && account != old // other hosts may know the new secret
		})
	}
	out.Subnets = commonLimits(g.Subnets, earlier.Subnets, func(list []netip.Prefix, p netip.Prefix) bool {
		return slices.ContainsFunc(list, func(q netip.Prefix) bool { return q.Bits() <= p.Bits() && q.Overlaps(p) })
	})
	out.Nodes = commonLimits(g.Nodes, earlier.Nodes, slices.Contains)
	out.PortalGroups = commonLimits(g.PortalGroups, earlier.PortalGroups, slices.Contains)

	before := countRules(earlier)
	for i, size := range countRules(out) {
		if size == 0 && before[i] > 0 { // an empty list would admit everybody
			return nil
		}
	}
	if g.Closed || earlier.Closed || len(out.Initiators) > exports.MaxACL || len(out.Subnets) > exports.MaxSubnets {
		return nil
	}
	return out
}

// countRules returns the number of rules of each kind.
func countRules(g *grant.Rules) []int {
	return []int{len(g.Initiators), len(g.Accounts), len(g.Subnets), len(g.Nodes), len(g.PortalGroups)}
}

// commonLimits returns the elements of either list that the other one covers. An empty list covers everything.
func commonLimits[T comparable](a, b []T, covers func([]T, T) bool) (out []T) {
	for _, x := range slices.Concat(a, b) {
		if (len(a) == 0 || covers(a, x)) && (len(b) == 0 || covers(b, x)) && !slices.Contains(out, x) {
			out = append(out, x)
		}
	}
	return out
}
