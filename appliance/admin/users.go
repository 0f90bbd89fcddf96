package admin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"petal/appliance/access"
	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/appliance/internal/lists"
	"petal/appliance/people"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
)

// users manages the people who log in to the dashboard.
type users struct{ *core }

const adviceDashboard = "set `listen` under [admin] in petal.toml, and run `systemctl reload petal`"

func (a users) settings() cluster.Settings { return cluster.Settings{Trust: a.node.Trust} }

func describeUser(u logins.User) api.User {
	return api.User{Name: u.Name, Role: api.Role(u.Role), Created: u.Created, Changed: u.Changed}
}

func describeUsers(s *meta.State) []api.User {
	out := []api.User{}
	for _, u := range s.People().Users() {
		out = append(out, describeUser(u))
	}
	return out
}

func (a users) ListUsers(context.Context) ([]api.User, error) {
	return describeUsers(a.node.State()), nil
}

// prepare precedes a command that admits somebody. It returns the current state, at a time at which the caller was
// still admitted. It also makes sure that a standalone node has a certificate for its dashboard.
func (a users) prepare(ctx context.Context) (*logins.People, error) {
	if err := a.node.Sync(ctx); err != nil {
		return nil, apierr.From(err)
	}
	s := a.node.State()
	if err := cmp.Or(server.CheckCaller(ctx), s.CheckRelease(meta.Command(&metapb.AddUser{}))); err != nil {
		return nil, apierr.From(err)
	}
	return s.People(), apierr.From(a.settings().EnsureAuthority(ctx))
}

func (a users) encryptedPassword(ctx context.Context, name, password string) ([]byte, error) {
	hash, err := people.HashPassword(ctx, name, password)
	if err != nil {
		return nil, err
	}
	return a.settings().Encrypt(logins.PasswordOwner(name), hash), nil
}

// AddUser adds a user. On return, all nodes accept the password.
func (a users) AddUser(ctx context.Context, u api.NewUser) (api.User, error) {
	if err := a.checkLasting(ctx, "add a user, because the user"); err != nil {
		return api.User{}, err
	}
	before, err := a.prepare(ctx)
	if err != nil {
		return api.User{}, err
	}
	cmd := &metapb.AddUser{Name: people.UserName(u.Name), Role: string(u.Role), Revocations: before.Revocations}
	if cmd.EncryptedPassword, err = a.encryptedPassword(ctx, cmd.Name, u.Password); err != nil {
		return api.User{}, err
	}
	out, err := a.changedUser(ctx, cmd.Name, a.node.Submit(ctx, cmd))
	if err == nil && a.process.Config().Admin.Listen == "" {
		api.Warn(ctx, "this node has no dashboard to log in to: "+adviceDashboard)
	}
	return out, err
}

func (a users) ChangeUser(ctx context.Context, name string, c api.UserChange) (_ api.User, err error) {
	cmd := &metapb.ChangeUser{Name: people.UserName(name), Role: string(c.Role)}
	if c == (api.UserChange{}) {
		return api.User{}, &api.Error{Kind: api.Invalid, Message: "the request changes nothing", Advice: "give a role or a password"}
	}
	if old, found := a.node.State().People().User(cmd.Name); c.Password != "" || !found || !api.Role(old.Role).May(c.Role) {
		if err := a.checkLasting(ctx, "give a user a password or a higher role, because that"); err != nil {
			return api.User{}, err
		}
	}
	if c.Password != "" {
		if cmd.EncryptedPassword, err = a.encryptedPassword(ctx, cmd.Name, c.Password); err != nil {
			return api.User{}, err
		}
	}
	out, err := a.changedUser(ctx, cmd.Name, a.node.Submit(ctx, cmd))
	if err == nil && c.Role != "" && c.Role != api.Admin {
		a.warnOfNoAdmin(ctx)
	}
	return out, err
}

// changedUser completes a request that has tried to add or change a user; err is the result of that attempt.
func (a users) changedUser(ctx context.Context, name string, err error) (api.User, error) {
	if err := a.publish(ctx, err); err != nil {
		return api.User{}, err
	}
	u, found := a.node.State().People().User(name)
	if !found { // removed concurrently
		return api.User{}, apierr.NotFound("user", name, "petal auth user list")
	}
	return describeUser(u), nil
}

func (a users) RemoveUser(ctx context.Context, name string, r api.Removal) error {
	err := a.publish(ctx, a.node.Submit(ctx, &metapb.RemoveUser{Name: people.UserName(name), MadeTokens: a.madeTokens(r)}))
	if err == nil {
		a.warnOfNoAdmin(ctx)
	}
	return err
}

func (a users) warnOfNoAdmin(ctx context.Context) {
	p := a.node.State().People()
	if !slices.ContainsFunc(p.Users(), func(u logins.User) bool { return api.Role(u.Role) == api.Admin }) &&
		(p.OpenID == nil || len(p.OpenID.AdminGroups) == 0) {
		api.Warn(ctx, "no user has the role admin; `petal auth user link` on a node prints a link that logs in as one")
	}
}

func (a users) CreateLoginLink(ctx context.Context) (api.LoginLink, error) {
	address := a.monitor.Dashboard()
	if address == "" {
		return api.LoginLink{}, &api.Error{Kind: api.Invalid, Message: "this node has no dashboard", Advice: adviceDashboard}
	}
	if _, err := a.prepare(ctx); err != nil {
		return api.LoginLink{}, err
	}
	url, hash := people.NewLink(address)
	if err := a.publish(ctx, a.node.Submit(ctx, &metapb.CreateLoginLink{Hash: hash})); err != nil {
		return api.LoginLink{}, err
	}
	link, _ := a.node.State().People().Link(hash)
	return api.LoginLink{URL: url, Expires: link.Created.Add(logins.LoginLinkLife)}, nil
}

func (a users) OIDCProvider(ctx context.Context) (api.OIDCProvider, error) {
	out := api.OIDCProvider{}
	if x := a.node.State().People().OpenID; x != nil {
		out = api.OIDCProvider{Issuer: x.Issuer, ClientID: x.ClientID, Confidential: len(x.Secret) > 0, OwnCA: len(x.CA) > 0, Scopes: x.Scopes,
			GroupsClaim: x.GroupsClaim, AdminGroups: x.AdminGroups, OperatorGroups: x.OperatorGroups, CreatorGroups: x.CreatorGroups,
			ViewerGroups: x.ViewerGroups}
	}
	out.RedirectURLs = []string{}
	activity, err := a.monitor.Activity(ctx)
	for _, n := range activity.Nodes {
		if n.Listen != "" {
			out.RedirectURLs = append(out.RedirectURLs, people.RedirectURL(n.Listen))
		}
	}
	return out, err
}

// SetOIDCProvider changes the provider's settings. It contacts the provider only if its address or its CA changes, so
// that the roles of groups can be changed while the provider is down.
func (a users) SetOIDCProvider(ctx context.Context, c api.OIDCChange) (api.OIDCProvider, error) {
	if err := a.checkLasting(ctx, "set the OpenID provider, because its logins"); err != nil {
		return api.OIDCProvider{}, err
	}
	before, err := a.prepare(ctx)
	if err != nil {
		return api.OIDCProvider{}, err
	}
	old := *cmp.Or(before.OpenID, &logins.OpenID{})
	x, err := people.ChangedProvider(old, c, func(secret []byte) []byte { return a.settings().Encrypt(logins.OpenIDOwner, secret) })
	if err == nil && (x.Issuer != old.Issuer || !bytes.Equal(x.CA, old.CA)) {
		err = people.CheckProvider(ctx, &x)
		if e, ok := errors.AsType[*api.Error](err); ok {
			err = &api.Error{Kind: api.Invalid, Message: e.Message, Advice: strings.TrimSpace("nothing was changed; " + e.Advice)}
		}
	}
	if err == nil {
		err = a.publish(ctx, a.node.Submit(ctx, &metapb.SetOpenID{Provider: x.Encode(), Revocations: before.Revocations}))
	}
	if err != nil {
		return api.OIDCProvider{}, err
	}
	if dropped := lists.Without(old.Groups(), x.Groups()); len(dropped) > 0 {
		api.Warn(ctx, "these groups no longer have a role: "+access.SomeNames(dropped))
	}
	return a.OIDCProvider(ctx)
}

func (a users) RemoveOIDCProvider(ctx context.Context, r api.Removal) error {
	err := a.publish(ctx, a.node.Submit(ctx, &metapb.SetOpenID{MadeTokens: a.madeTokens(r)}))
	if err == nil {
		a.warnOfNoAdmin(ctx)
	}
	return err
}
