package appliance

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/web"
	"petal/cluster/meta"
)

// longestAccess limits the lifetime of a token, so that adding it to the present time can't
// overflow.
const longestAccess = 100 * 365 * 24 * time.Hour

// AccessTokens lists the tokens that allow administering the cluster over the network.
func (a *appliance) AccessTokens(context.Context) ([]api.Access, error) {
	out := []api.Access{}
	for _, t := range a.node.State().Access() {
		out = append(out, a.describeAccess(t))
	}
	return out, nil
}

func (a *appliance) describeAccess(t meta.Access) api.Access {
	out := api.Access{Name: t.Name, Role: api.Role(t.Role), Created: t.Created, State: "good"}
	if !t.Expires.IsZero() {
		out.Expires = &t.Expires
	}
	switch {
	case t.Expired(time.Now()):
		out.State = "expired"
	case t.Authority != a.node.Authority():
		out.State = "outdated"
	}
	return out
}

// CreateAccess creates such a token. On return all nodes accept it.
func (a *appliance) CreateAccess(ctx context.Context, n api.NewAccess) (api.Access, error) {
	if n.Seconds < 0 || n.Seconds > int64(longestAccess/time.Second) {
		return api.Access{}, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("an access token can't be valid for %d seconds", n.Seconds), Advice: "leave out the time for a token that is valid until it is removed"}
	}
	secret, authority, err := a.node.CreateAccess(ctx, n.Name, string(n.Role), time.Duration(n.Seconds)*time.Second)
	if err := a.changed(ctx, err); err != nil {
		return api.Access{}, err
	}
	if a.live.Load().Admin.Listen == "" {
		api.Warn(ctx, "this node can't be administered over the network: set `listen` under [admin] in petal.toml, and `systemctl reload petal`")
	}
	for _, t := range a.node.State().Access() {
		if t.Name == n.Name {
			out := a.describeAccess(t)
			out.Token = api.AccessToken{Authority: authority, Secret: secret}.String()
			return out, nil
		}
	}
	return api.Access{}, notFound("access token", n.Name, "petal access list") // it was removed meanwhile
}

// RemoveAccess removes a token. On return no node that has a quorum accepts it any more, and its
// running transfers end within a second. For other nodes, see tokenTrust.
func (a *appliance) RemoveAccess(ctx context.Context, name string) error {
	return a.changed(ctx, a.node.RemoveAccess(ctx, name))
}

// adminHandlers returns the handlers of the admin listeners.
func (a *appliance) adminHandlers() adminHandlers {
	service := auditedService{a, auditLog(a.log)}
	refusals := newRefusalLog(service.audit)
	trust := &tokenTrust{sync: a.node.Sync, quorum: a.Quorum, lease: Times(a.conf.Time).Lease}
	ctx, stop := context.WithCancel(context.Background())
	go trust.run(ctx)
	a.onRelease(func() { stop(); refusals.summarize() })
	gate := &server.Authenticator{
		Known:   func(hash [32]byte) (api.Caller, error) { return a.callerByHash(hash, time.Now()) },
		Current: trust.check,
		Refused: func(from netip.Addr, why string) {
			a.metrics.refused.Inc()
			refusals.add(from, why)
		},
	}
	scrape := a.metrics.handler()
	remote := web.New(web.Config{Source: a, API: server.RemoteHandler(service, Version, scrape, gate), Admit: gate.Admit, Current: gate.Current,
		Log: a.log, Audit: service.audit})
	return adminHandlers{server.Handler(service, Version, scrape), scrape, remote, a.node.AdminTLS()}
}

// callerByHash returns the holder of the secret with this hash.
func (a *appliance) callerByHash(hash [32]byte, now time.Time) (api.Caller, error) {
	t, ok := a.node.State().AccessBy(hash)
	return callerOf(t, ok, a.node.Authority(), now)
}

func callerOf(t meta.Access, known bool, authority [32]byte, now time.Time) (api.Caller, error) {
	why := ""
	switch {
	case !known:
		why = "the cluster does not know this token: it has been removed, or it belongs to another cluster"
	case t.Expired(now):
		why = fmt.Sprintf("token %s has expired at %s", t.Name, t.Expires.Format(time.RFC3339))
	case t.Authority != authority: // a removed node may have learnt the token from its holder, who still trusts that node
		why = fmt.Sprintf("token %s was made before a node was removed", t.Name)
	default:
		return api.Caller{Name: "token " + t.Name, Role: api.Role(t.Role)}, nil
	}
	return api.Caller{}, &api.Error{Kind: api.Unauthorized, Message: why, Advice: "`petal access create` on a node makes another"}
}
