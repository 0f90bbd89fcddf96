package admin

import (
	"context"
	"fmt"

	"petal/appliance/api"
	"petal/cluster"
	"petal/cluster/meta/metapb"
)

// The limits of a CHAP secret: at least 96 bits (RFC 7143 section 12.1.4), and no more than every
// initiator can store.
const (
	minSecret = 12
	maxSecret = 255
)

func (a targets) SetCHAP(ctx context.Context, name string, account api.CHAPAccount) (api.Target, error) {
	name = targetName(name)
	if err := checkAccount(account); err != nil {
		return api.Target{}, err
	}
	if _, err := a.Target(ctx, name); err != nil {
		return api.Target{}, err
	}
	t, err := a.afterAccessChange(ctx, name, "chap", a.node.SetCHAP(ctx, name, cluster.Account(account)))
	warnOnlyUsers(ctx, t)
	return t, err
}

func (a targets) DiscoveryCHAP(context.Context) (api.CHAP, error) {
	return describeCHAP(a.node.State().Discovery()), nil
}

func (a targets) SetDiscoveryCHAP(ctx context.Context, account api.CHAPAccount) error {
	if err := checkAccount(account); err != nil {
		return err
	}
	if err := a.changed(ctx, a.node.SetCHAP(ctx, "", cluster.Account(account))); err != nil {
		return err
	}
	a.log.Info("discovery chap changed")
	return nil
}

// checkAccount makes the checks that the cluster can't make, because it sees only sealed secrets.
func checkAccount(c api.CHAPAccount) error {
	invalid := func(advice, format string, args ...any) error {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf(format, args...), Advice: advice}
	}
	if c.User == "" {
		if c != (api.CHAPAccount{}) {
			return invalid("give the initiator's user and secret too", "CHAP account without a user")
		}
		return nil
	}
	for _, s := range []struct{ user, secret string }{{c.User, c.Secret}, {c.MutualUser, c.MutualSecret}} {
		if n := len(s.secret); s.user != "" && (n < minSecret || n > maxSecret) {
			return invalid("some initiators take only 12 to 16 bytes: 16 random letters and digits suit all", "CHAP secret of user %q: %d bytes; it must have %d to %d", s.user, n, minSecret, maxSecret)
		}
	}
	if c.MutualUser == "" && c.MutualSecret != "" {
		return invalid("give the target's user too", "mutual CHAP secret without a user")
	}
	if c.MutualUser != "" && c.MutualSecret == c.Secret {
		return invalid("with equal secrets each side could answer with what it was asked (RFC 7143 section 12.1.4)", "CHAP secrets of both directions are the same")
	}
	return nil
}

func (a targets) SetCHAPUser(ctx context.Context, name, who string, account api.CHAPAccount) (api.Target, error) {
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

func (a targets) ClearCHAP(ctx context.Context, name string) (api.Target, error) {
	name = targetName(name)
	return a.afterAccessChange(ctx, name, "chap", a.node.Submit(ctx, &metapb.SetChapUser{Target: name, Clear: true}))
}
