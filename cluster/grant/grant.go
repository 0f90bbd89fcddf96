// Package grant describes who may use a disk, with the secrets in plain text. Targets, stored disks and streams all have
// such rules. The cluster state keeps them encrypted, as exports.Guard.
package grant

import (
	"maps"
	"net/netip"
	"slices"

	"petal/placement"
)

// Rules say which initiators may log in, how, and where. An empty list restricts nothing. Streams contain their JSON form,
// which omits what has no meaning in another cluster.
type Rules struct {
	Initiators []string           `json:"initiators,omitempty"` // initiators and groups
	Subnets    []netip.Prefix     `json:"subnets,omitempty"`
	Accounts   map[string]Account `json:"accounts,omitempty"` // by initiator or group; the key "" holds the account for all others

	Nodes        []placement.NodeID `json:"-"` // that offer the disk
	PortalGroups []uint16           `json:"-"` // that offer the disk

	// Closed means that no initiator has access, or that the rules are unknown.
	Closed bool `json:"closed,omitempty"`
}

// Account is a CHAP account.
type Account struct {
	User         string `json:"user"`
	Secret       string `json:"secret"`
	MutualUser   string `json:"mutual_user,omitempty"`
	MutualSecret string `json:"mutual_secret,omitempty"`
}

// Equal reports whether two sets of rules are the same. Either may be nil.
func (g *Rules) Equal(o *Rules) bool {
	if g == nil || o == nil {
		return g == o
	}
	return g.Closed == o.Closed && SameSet(g.Initiators, o.Initiators) && g.SameLogin(o)
}

// SameLogin reports whether two sets of rules differ at most in their initiators.
func (g *Rules) SameLogin(o *Rules) bool {
	return maps.Equal(g.Accounts, o.Accounts) && SameSet(g.Subnets, o.Subnets) && SameSet(g.Nodes, o.Nodes) && SameSet(g.PortalGroups, o.PortalGroups)
}

// Within reports whether the rules g admit no login that the rules o refuse. Neither may be Closed.
func (g *Rules) Within(o *Rules) bool {
	return Within(g.Initiators, o.Initiators) && Within(g.Subnets, o.Subnets) && Within(g.Nodes, o.Nodes) &&
		Within(g.PortalGroups, o.PortalGroups) && (len(o.Accounts) == 0 || maps.Equal(g.Accounts, o.Accounts))
}

// Within reports whether a list admits nothing that another one refuses. An empty list admits everything.
func Within[T comparable](a, of []T) bool { return len(of) == 0 || len(a) > 0 && subset(a, of) }

// SameSet reports whether two lists have the same elements, in any order.
func SameSet[T comparable](a, b []T) bool { return subset(a, b) && subset(b, a) }

func subset[T comparable](a, of []T) bool {
	return !slices.ContainsFunc(a, func(x T) bool { return !slices.Contains(of, x) })
}
