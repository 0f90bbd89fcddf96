package cluster

import (
	"context"
	"fmt"

	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/metapb"
)

// SetCHAP sets the account of a target, or of discovery if target is empty. The zero Account removes it.
// Secrets are stored encrypted. The caller must check their lengths.
func (x *Targets) SetCHAP(ctx context.Context, target string, a grant.Account) error {
	return x.Submit(ctx, &metapb.SetChap{Target: target, Chap: x.ring.encryptCHAP(target, "", a)})
}

// SetCHAPUser is like SetCHAP, but sets the account of one initiator or group. It refuses to remove the last
// account of a target.
func (x *Targets) SetCHAPUser(ctx context.Context, target, who string, a grant.Account) error {
	return x.Submit(ctx, &metapb.SetChapUser{Target: target, User: &metapb.ChapUser{Who: who, Chap: x.ring.encryptCHAP(target, who, a)}})
}

func (k *keyring) encryptCHAP(target, who string, a grant.Account) *metapb.Chap {
	if a == (grant.Account{}) {
		return nil
	}
	c := &metapb.Chap{User: a.User, EncryptedSecret: k.encrypt(chapOwner(target, who, false), []byte(a.Secret))}
	if a.MutualUser != "" {
		c.MutualUser, c.EncryptedMutualSecret = a.MutualUser, k.encrypt(chapOwner(target, who, true), []byte(a.MutualSecret))
	}
	return c
}

// DecryptCHAP returns the account of a target, or of discovery if target is empty.
func (x *Targets) DecryptCHAP(target string, c exports.CHAP) (grant.Account, error) {
	return x.DecryptCHAPUser(target, exports.CHAPUser{CHAP: c})
}

// DecryptCHAPUser returns the account of one initiator or group. In place of a secret that a host has replaced, it returns the present one.
func (x *Targets) DecryptCHAPUser(target string, u exports.CHAPUser) (grant.Account, error) {
	a, err := x.decryptAccount(target, u)
	if err != nil {
		return a, err
	}
	return x.renewed(x.State(), u.Who, a)
}

func (x *Targets) decryptAccount(target string, u exports.CHAPUser) (grant.Account, error) {
	if !u.Enabled() {
		return grant.Account{}, nil
	}
	secret, err := x.ring.decrypt(chapOwner(target, u.Who, false), u.Secret)
	var mutual []byte
	if err == nil && u.MutualUser != "" {
		mutual, err = x.ring.decrypt(chapOwner(target, u.Who, true), u.MutualSecret)
	}
	if err != nil {
		return grant.Account{}, fmt.Errorf("%w; put %s back, or set the secret of CHAP user %q again with `petal target chap`", err, keyFile, u.User)
	}
	return grant.Account{User: u.User, Secret: string(secret), MutualUser: u.MutualUser, MutualSecret: string(mutual)}, nil
}

// chapOwner returns the owner name with which a CHAP secret is encrypted (see meta.Cipher). A space separates the
// target from the initiator or group. This is unambiguous, because target names contain no spaces.
func chapOwner(target, who string, mutual bool) string {
	if who != "" {
		target += " " + who
	}
	if mutual {
		return "chap/out/" + target
	}
	return "chap/in/" + target
}

// reencrypt decrypts a secret of a target, and encrypts it again with the current key. The second argument is
// the target's name from then on, which differs from the first if the target is being renamed.
func (k *keyring) reencrypt(target, to string, x exports.Secret) (*metapb.Reencrypted, error) {
	secret, err := k.decrypt(chapOwner(target, x.Who, x.Mutual), x.Encrypted)
	if err != nil {
		return nil, err
	}
	return &metapb.Reencrypted{Was: x.Encrypted, Now: k.encrypt(chapOwner(to, x.Who, x.Mutual), secret)}, nil
}

// withDiscovery returns all targets, and a target without a name that holds the account of discovery.
func withDiscovery(s *meta.State) []*exports.Target {
	return append(s.Targets(), &exports.Target{CHAP: s.Discovery()})
}
