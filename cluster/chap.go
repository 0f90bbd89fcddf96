package cluster

import (
	"context"
	"fmt"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// Account is a CHAP account in the clear.
type Account struct {
	User, Secret             string
	MutualUser, MutualSecret string
}

// SetCHAP sets the account of a target, or of discovery if target is empty.
// The zero Account removes it. Secrets are stored sealed; their lengths are
// the caller's to check.
func (n *Node) SetCHAP(ctx context.Context, target string, a Account) error {
	return n.Submit(ctx, &metapb.SetChap{Target: target, Chap: n.sealCHAP(target, "", a)})
}

// SetCHAPUser is SetCHAP for the account of an initiator or a group. It refuses to remove the last
// account of a target.
func (n *Node) SetCHAPUser(ctx context.Context, target, who string, a Account) error {
	return n.Submit(ctx, &metapb.SetChapUser{Target: target, User: &metapb.ChapUser{Who: who, Chap: n.sealCHAP(target, who, a)}})
}

func (n *Node) sealCHAP(target, who string, a Account) *metapb.Chap {
	if a == (Account{}) {
		return nil
	}
	c := &metapb.Chap{User: a.User, SealedSecret: n.seal.Seal(owner(target, who, false), []byte(a.Secret))}
	if a.MutualUser != "" {
		c.MutualUser, c.SealedMutualSecret = a.MutualUser, n.seal.Seal(owner(target, who, true), []byte(a.MutualSecret))
	}
	return c
}

// OpenCHAP returns the account of a target (empty: discovery) in the clear.
func (n *Node) OpenCHAP(target string, c meta.CHAP) (Account, error) {
	return n.OpenCHAPUser(target, meta.CHAPUser{CHAP: c})
}

// OpenCHAPUser returns one of the accounts of a target in the clear.
func (n *Node) OpenCHAPUser(target string, u meta.CHAPUser) (Account, error) {
	if !u.Enabled() {
		return Account{}, nil
	}
	secret, err := n.seal.Open(owner(target, u.Who, false), u.Secret)
	var mutual []byte
	if err == nil && u.MutualUser != "" {
		mutual, err = n.seal.Open(owner(target, u.Who, true), u.MutualSecret)
	}
	if err != nil {
		return Account{}, fmt.Errorf("%w; put %s back, or set the secret of CHAP user %q again with `petal target chap`", err, sealName, u.User)
	}
	return Account{u.User, string(secret), u.MutualUser, string(mutual)}, nil
}

// owner returns the name for which a secret is sealed. No target's name has a blank.
func owner(target, who string, mutual bool) string {
	if who != "" {
		target += " " + who
	}
	if mutual {
		return "chap/out/" + target
	}
	return "chap/in/" + target
}

// sealAgain seals a secret of a target with the present key, for the name that the target will have.
func (n *Node) sealAgain(target, to string, x meta.Secret) (*metapb.Resealed, error) {
	secret, err := n.seal.Open(owner(target, x.Who, x.Mutual), x.Sealed)
	if err != nil {
		return nil, err
	}
	return &metapb.Resealed{Was: x.Sealed, Now: n.seal.Seal(owner(to, x.Who, x.Mutual), secret)}, nil
}

// withDiscovery returns the targets, and discovery as one without a name.
func withDiscovery(s *meta.State) []*meta.Target {
	return append(s.Targets(), &meta.Target{CHAP: s.Discovery()})
}

// resealBatch is how many secrets one command replaces.
const resealBatch = 256

// reseal seals with the present key the CHAP secrets and the tokens of replications that a former
// one has sealed, so that a removed server's key opens none in the agreed state. The leader does this.
func (n *Node) reseal() {
	s, keys := n.State(), n.seal.now.Load()
	if len(keys.sealers) == 1 || n.ctx.Err() != nil || n.group.Status().Leader != n.self || !n.resealing.CompareAndSwap(false, true) {
		return
	}
	cmd := &metapb.Reseal{}
	add := func(t *meta.Target, guardOf []byte) {
		for _, x := range t.Secrets() {
			if _, err := keys.sealers[0].Open(owner(t.Name, x.Who, x.Mutual), x.Sealed); err == nil || len(cmd.Secrets) == resealBatch {
				continue
			}
			if r, err := n.sealAgain(t.Name, t.Name, x); err == nil { // one that no key opens is reported where it is needed
				r.Target, r.GuardOf = t.Name, guardOf
				cmd.Secrets = append(cmd.Secrets, r)
			}
		}
	}
	for _, t := range withDiscovery(s) {
		add(t, nil)
	}
	s.StoredGuards(func(disk meta.ID, g *meta.Guard) { add(&g.Target, disk[:]) })
	for _, x := range s.Replications() {
		if _, err := keys.sealers[0].Open(tokenOwner, x.Token); err == nil || len(cmd.Secrets) == resealBatch {
			continue
		}
		if token, err := n.seal.Open(tokenOwner, x.Token); err == nil {
			cmd.Secrets = append(cmd.Secrets, &metapb.Resealed{Token: true, Was: x.Token, Now: n.seal.Seal(tokenOwner, token)})
		}
	}
	if len(cmd.Secrets) == 0 {
		n.resealing.Store(false)
		return
	}
	n.ProposeAsync(meta.Command(cmd), func(_ *meta.State, err error) {
		if n.resealing.Store(false); err == nil { // else again in a minute
			n.env.Clock.AfterFunc(0, n.reseal)
		}
	})
}
