package admin

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"petal/appliance/access"
	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/cluster/meta/change"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
)

// tokens manages access tokens and join tokens.
type tokens struct{ *core }

// maxAccessLife limits the lifetime of a token, so that its expiry time cannot overflow.
const maxAccessLife = 100 * 365 * 24 * time.Hour

// defaultKeepFor gives an administrator a week to notice that a sender has replaced a replica's snapshots.
const defaultKeepFor = 7 * 24 * time.Hour

func (a tokens) AccessTokens(ctx context.Context) ([]api.Access, error) {
	out := []api.Access{}
	for _, t := range a.node.State().Access() {
		out = append(out, a.describeAccess(ctx, t))
	}
	return out, nil
}

func (a tokens) describeAccess(ctx context.Context, t logins.Access) api.Access {
	out := api.Access{Name: t.Name, Role: api.Role(t.Role), Created: t.Created, State: "good",
		Maker:        server.CallerFor(server.CallerOf(ctx).Role, string(t.Maker)),
		AccessLimits: api.AccessLimits{Host: t.Host, Prefix: t.Prefix, Quota: t.Quota, KeepFor: uint64(t.KeepFor / time.Second), FollowRules: t.FollowRules}}
	if t.Prefix != "" || t.Role == logins.ReplicaRole {
		out.Used = a.node.State().QuotaUsed(t)
	}
	if !t.Expires.IsZero() {
		out.Expires = &t.Expires
	}
	switch {
	case t.Expired(time.Now()):
		out.State = "expired"
	case t.Authority != a.node.Trust.Authority():
		out.State = "outdated"
	}
	return out
}

// CreateAccess creates an access token. On return, all nodes accept it.
func (a tokens) CreateAccess(ctx context.Context, n api.NewAccess) (api.Access, error) {
	if n.Seconds < 0 || n.Seconds > int64(maxAccessLife/time.Second) {
		return api.Access{}, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("an access token cannot be valid for %d seconds", n.Seconds),
			Advice: "omit the lifetime to create a token that is valid until it is removed"}
	}
	token := logins.Access{Name: n.Name, Role: string(n.Role), Host: access.Name(n.Host), Prefix: n.Prefix, Quota: n.Quota, FollowRules: n.FollowRules,
		KeepFor: time.Duration(min(n.KeepFor, uint64(maxAccessLife/time.Second))) * time.Second}
	if n.Role == api.Replica {
		token.KeepFor = cmp.Or(token.KeepFor, defaultKeepFor)
	}
	if n.Host != "" && token.Host == "" { // white space must not create a wide token
		return api.Access{}, apierr.NotFound("host", n.Host, "petal host list")
	}
	if n.Seconds != 0 {
		token.Expires = a.node.Now().Add(time.Duration(n.Seconds) * time.Second)
	}
	if err := a.checkNotOutlived(ctx, token); err != nil {
		return api.Access{}, err
	}
	if a.node.State().Supports(change.TokenMakers) {
		token.Maker = logins.MakerOf(server.CallerOf(ctx).Name)
	}
	secret, authority, err := a.node.Trust.CreateAccess(ctx, token)
	if err := a.publish(ctx, err); err != nil {
		return api.Access{}, err
	}
	if a.process.Config().Admin.Listen == "" {
		api.Warn(ctx, "this node cannot be administered over the network: set `listen` under [admin] in petal.toml, and run `systemctl reload petal`")
	}
	out, err := a.changedAccess(ctx, n.Name)
	if err == nil {
		out.Token = api.AccessToken{Authority: authority, Secret: secret}.String()
	}
	return out, err
}

// ChangeAccess changes the limits of a token.
func (a tokens) ChangeAccess(ctx context.Context, name string, c api.AccessChange) (api.Access, error) {
	old, _ := a.node.State().AccessNamed(name)
	err := a.node.Submit(ctx, &metapb.ChangeAccess{Name: name, Quota: c.Quota, KeepForS: c.KeepFor, FollowRules: c.FollowRules})
	if err := a.publish(ctx, err); err != nil {
		return api.Access{}, err
	}
	if now, found := a.node.State().AccessNamed(name); found && now.KeepFor < old.KeepFor { // this deletes nothing, so it need not wait
		a.reportDropped(context.WithoutCancel(ctx), plans.ProtectionReduced, change.AboutName("token", name), "the snapshots that token "+name,
			fmt.Sprintf("releases from now on stay for %s instead of %s; released ones keep their dates",
				phrase.Duration(now.KeepFor), phrase.Duration(old.KeepFor)))
	}
	return a.changedAccess(ctx, name)
}

// changedAccess describes a token that was just created or changed, and warns if its quota is exceeded.
func (a tokens) changedAccess(ctx context.Context, name string) (api.Access, error) {
	t, found := a.node.State().AccessNamed(name)
	if !found { // removed concurrently
		return api.Access{}, apierr.NotFound("access token", name, "petal auth token list")
	}
	out := a.describeAccess(ctx, t)
	if out.Quota != 0 && out.Used > out.Quota {
		api.Warn(ctx, fmt.Sprintf("the disks of token %s already have a total size of %s, which is more than its quota; "+
			"they keep working, but none can be added or enlarged", name, phrase.Size(out.Used)))
	}
	return out, nil
}

// ownAccess describes the token of the caller. It returns nil if the caller has no token.
func (a tokens) ownAccess(ctx context.Context) *api.Access {
	if t, found := a.node.State().AccessNamed(server.CallerOf(ctx).Access); found {
		return new(a.describeAccess(ctx, t))
	}
	return nil
}

// RemoveAccessWith removes an access token. On return, all nodes that have a quorum refuse the token, and within
// a second they end any transfers that use it. A node without a quorum cannot learn of the removal, but it
// refuses all tokens after a time limit.
func (a tokens) RemoveAccessWith(ctx context.Context, name string, r api.Removal) error {
	return a.publish(ctx, a.node.Submit(ctx, &metapb.RemoveAccess{Name: name, MadeTokens: a.madeTokens(r)}))
}

const (
	defaultTokenLife = time.Hour
	maxTokenLife     = 30 * 24 * time.Hour
	maxTokenUses     = 1000
)

func (a tokens) CreateToken(ctx context.Context, t api.NewToken) (api.Token, error) {
	life, uses := cmp.Or(time.Duration(t.Seconds)*time.Second, defaultTokenLife), cmp.Or(t.Uses, 1)
	if t.Seconds < 0 || t.Seconds > int64(maxTokenLife/time.Second) || uses < 1 || uses > maxTokenUses {
		return api.Token{}, &api.Error{Kind: api.Invalid,
			Message: fmt.Sprintf("the lifetime (%v) or the number of uses (%d) of the join token is out of range", life, uses),
			Advice:  fmt.Sprintf("the limits are %v and %d uses", maxTokenLife, maxTokenUses)}
	}
	if a.conf.Cluster.Listen == "" {
		return api.Token{}, &api.Error{Kind: api.Invalid, Message: "other nodes cannot join, because this node has no address at which they could reach it",
			Advice: "set cluster.listen in petal.toml, run `petal cluster init`, and restart the node"}
	}
	if err := cmp.Or(checkMayAddNode(ctx, a.node.State()), a.checkLasting(ctx, "create a join token, because the new node")); err != nil {
		return api.Token{}, err
	}
	token, expires, err := a.node.Trust.CreateToken(ctx, life, uses)
	if err != nil {
		return api.Token{}, apierr.From(err)
	}
	a.log.Info("join token created", "expires", expires, "uses", uses)
	return api.Token{Token: token, Expires: expires, Uses: uses}, nil
}

// audit records the caller and the outcome of each request.
type audit struct{ *core }

// Attribute returns a context that names the sender of a request. The events that the request causes show
// that name.
func (a audit) Attribute(ctx context.Context, who string, from netip.Addr) context.Context {
	if from.IsValid() {
		return change.WithCaller(ctx, who+" from "+from.String())
	}
	return change.WithCaller(ctx, who+" on "+a.conf.Node.Name)
}

// Audited writes a line of the audit log. docs/api.md describes the format.
func (a audit) Audited(c server.Change) {
	message, outcome := "asked for a change", "done"
	if c.Read {
		message = "asked to read"
	}
	switch {
	case c.Err != nil:
		outcome = c.Err.Error()
	case c.Started:
		outcome = "started"
	}
	attrs := []any{"who", c.Who, "what", c.What, slog.Any("request", slog.GroupValue(c.Request...)), "outcome", outcome, "from", c.From}
	if c.Via != "" {
		attrs = append(attrs, "via", c.Via)
	}
	if c.Bytes > 0 {
		attrs = append(attrs, "bytes", c.Bytes)
	}
	a.auditLog.Info(message, attrs...)
}
