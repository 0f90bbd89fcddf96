// Package grant describes who may use a disk, with the secrets in plain text. Targets, stored disks and streams all have
// such rules. The cluster state keeps them encrypted, as exports.Guard.
package grant

import (
	"cmp"
	"crypto/sha256"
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

// Digest identifies a secret.
type Digest [16]byte

// DigestOf returns the digest of a secret.
func DigestOf(secret string) Digest {
	sum := sha256.Sum256([]byte(secret))
	return Digest(sum[:len(Digest{})])
}

// Renewed returns the rules g without the replaced secrets, or nil if it has none of them. Such an account gets its new secret from
// the newer rules, or is dropped if they lack it. Nobody gains access by that, so the newer rules need not be trusted: only
// the cluster that knew a secret can state its digest. Both sets of rules may be nil.
func (g *Rules) Renewed(replaced []Digest, newer *Rules) *Rules {
	if g == nil {
		return nil
	}
	newer = cmp.Or(newer, &Rules{})
	out := *g
	out.Accounts = maps.Clone(g.Accounts)
	for who, account := range g.Accounts {
		if !slices.Contains(replaced, DigestOf(account.Secret)) {
			continue
		}
		if present, has := newer.Accounts[who]; has {
			out.Accounts[who] = present
		} else {
			delete(out.Accounts, who)
		}
	}
	if maps.Equal(out.Accounts, g.Accounts) {
		return nil
	}
	// An initiator without its own account would get the one for all others.
	_, hasDefault := out.Accounts[""]
	out.Closed = g.Closed || len(out.Accounts) == 0 || hasDefault && len(out.Accounts) < len(g.Accounts)
	return &out
}

// Account is a CHAP account.
type Account struct {
	User         string `json:"user"`
	Secret       string `json:"secret"`
	MutualUser   string `json:"mutual_user,omitempty"`
	MutualSecret string `json:"mutual_secret,omitempty"`
}

// Restricts reports whether the rules, which may be nil, admit somebody and not everybody.
func (g *Rules) Restricts() bool {
	return g != nil && !g.Closed && len(g.Initiators)+len(g.Accounts)+len(g.Subnets) > 0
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
