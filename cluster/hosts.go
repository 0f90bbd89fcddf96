package cluster

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"

	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/metapb"
)

// HostSecretLength is the length of a host's secret, and the longest that Windows accepts.
const HostSecretLength = 16

// ChangeHost submits a command that adds, changes or deletes a host. It completes the command with the host's secret, or with a new
// one if the host has none or cmd.NewSecret is set.
func (x *Targets) ChangeHost(ctx context.Context, cmd *metapb.ChangeHost) error {
	s := x.State()
	account := newHostAccount(cmd.Name)
	if !cmd.NewSecret && (len(cmd.Give) > 0 || !ownsSecret(s, cmd.Name)) {
		var err error
		if account, err = x.presentAccount(s, cmd.Name); err != nil {
			return err
		}
	}
	if s.Supports(change.OwnedDisks) && (cmd.NewSecret || !ownsSecret(s, cmd.Name)) {
		digests := append(x.replacedSecrets(s, cmd), grant.DigestOf(account.Secret))
		cmd.Secret = exports.EncodeHostSecret(x.ring.encryptCHAP(exports.HostHolder(cmd.Name), "", account).EncryptedSecret, digests)
	}
	for _, g := range cmd.Give {
		g.Chap, g.LunRule = x.ring.encryptCHAP(g.Target, cmd.Name, account), x.lunRule(ctx, g.Target)
	}
	return x.Submit(ctx, cmd)
}

// HostAccount returns the account with which a host logs in to a target that it gets. If the host does not own a secret yet,
// HostAccount first records one, provided that all nodes support change.OwnedDisks.
func (x *Targets) HostAccount(ctx context.Context, host string) (grant.Account, error) {
	if s := x.State(); s.Supports(change.OwnedDisks) && !ownsSecret(s, host) {
		if err := x.ChangeHost(ctx, &metapb.ChangeHost{Name: host}); err != nil {
			return grant.Account{}, err
		}
	}
	return x.presentAccount(x.State(), host)
}

func ownsSecret(s *meta.State, host string) bool {
	return s.HostNamed(host) != nil && len(s.HostNamed(host).Secret.Encrypted) > 0
}

// presentAccount returns the account of a host. For a host that does not own a secret, that is an account at one of its targets, or a new one.
func (x *Targets) presentAccount(s *meta.State, host string) (grant.Account, error) {
	if !ownsSecret(s, host) {
		return append(x.accountsInUse(s, host), newHostAccount(host))[0], nil
	}
	secret, err := x.ring.decrypt(chapOwner(exports.HostHolder(host), "", false), s.HostNamed(host).Secret.Encrypted)
	if err != nil {
		return grant.Account{}, fmt.Errorf("%w; put %s back, or run `petal host set %s --renew-chap`", err, keyFile, host)
	}
	return grant.Account{User: host, Secret: string(secret)}, nil
}

// accountsInUse returns the accounts that petal has created for a host, at the targets where the host has disks.
func (x *Targets) accountsInUse(s *meta.State, host string) (out []grant.Account) {
	for _, l := range s.LUNsOfHost(host) {
		if a, err := x.decryptAccount(l.Target.Name, l.Target.Account(host)); err == nil && isMadeFor(host, a) {
			out = append(out, grant.Account{User: a.User, Secret: a.Secret})
		}
	}
	return out
}

// isMadeFor reports whether an account looks like those that petal creates for a host.
func isMadeFor(host string, a grant.Account) bool {
	return a.User == host && len(a.Secret) <= HostSecretLength
}

// isStale reports whether an account in stored rules has a secret that petal 0.4 has replaced, and so has not recorded.
func isStale(host string, a grant.Account, inUse []grant.Account) bool {
	return isMadeFor(host, a) && len(inUse) > 0 && !slices.Contains(inUse, grant.Account{User: host, Secret: a.Secret})
}

// replacedSecrets returns the secrets that a command's secret replaces. For a new secret, these are all that the host has anywhere.
// Those that the host owns come last, because any token can set an account that has the host only as its user.
func (x *Targets) replacedSecrets(s *meta.State, cmd *metapb.ChangeHost) []grant.Digest {
	ofOwner := map[bool]map[grant.Digest]bool{false: {}, true: {}}
	inUse := x.accountsInUse(s, cmd.Name)
	s.CHAPHolders(func(t *exports.Target, guardOf []byte) {
		for _, u := range t.Users {
			if u.Who != cmd.Name && u.User != cmd.Name {
				continue
			}
			a, err := x.decryptAccount(t.Name, u)
			replaced := cmd.NewSecret || guardOf != nil && u.Who == cmd.Name && isStale(cmd.Name, a, inUse)
			if err == nil && replaced {
				ofOwner[u.Who == cmd.Name][grant.DigestOf(a.Secret)] = true
			}
		}
	})
	others := slices.Collect(maps.Keys(ofOwner[false]))
	return slices.AppendSeq(others[:min(len(others), exports.MaxDigests)], maps.Keys(ofOwner[true]))
}

// ReplacerOf returns the host that has replaced the secret in the account of an initiator or a group, or "". The rules from a stream
// name the initiators, and have their host only as the user.
func ReplacerOf(s *meta.State, who string, a grant.Account) string {
	if host := s.HostNamed(who); host != nil && host.Secret.Replaces(a.Secret) {
		return who
	}
	if host := s.HostNamed(a.User); host != nil && who != "" && !exports.IsGroupName(who) && host.Secret.Replaces(a.Secret) {
		return a.User
	}
	return ""
}

// ReplacedBy is ReplacerOf for a stored account.
func (x *Targets) ReplacedBy(s *meta.State, target string, u exports.CHAPUser) string {
	a, _ := x.decryptAccount(target, u) // an unreadable account admits nobody
	return ReplacerOf(s, u.Who, a)
}

// renewed returns an account with the present secret of its host, if that has replaced the account's.
func (x *Targets) renewed(s *meta.State, who string, a grant.Account) (grant.Account, error) {
	host := ReplacerOf(s, who, a)
	if host == "" {
		return a, nil
	}
	present, err := x.presentAccount(s, host)
	a.User, a.Secret = present.User, present.Secret
	return a, err
}

// renewStale replaces the secrets in stored rules that isStale reports, for the hosts that do not own a secret yet.
func (x *Targets) renewStale(s *meta.State, g *grant.Rules) {
	for who, a := range g.Accounts {
		if s.HostNamed(who) == nil || ownsSecret(s, who) {
			continue
		}
		if inUse := x.accountsInUse(s, who); isStale(who, a, inUse) {
			a.Secret = inUse[0].Secret
			g.Accounts[who] = a
		}
	}
}

// newHostAccount returns an account whose secret has random letters and digits, which is all that ESXi documents. The first is a letter,
// because Windows takes a secret that begins with 0x for a hexadecimal number.
func newHostAccount(host string) grant.Account {
	const letters, digits = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz", "0123456789"
	var secret []byte
	for alphabet := letters; len(secret) < HostSecretLength; {
		var b [1]byte
		rand.Read(b[:])
		if i := int(b[0] % 64); i < len(alphabet) {
			secret, alphabet = append(secret, alphabet[i]), letters+digits
		}
	}
	return grant.Account{User: host, Secret: string(secret)}
}
