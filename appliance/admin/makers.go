package admin

import (
	"context"
	"fmt"
	"time"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/cluster/meta/change"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
)

// A token that expires cannot make a credential that outlives it. The request is refused instead of shortened, because
// a program would otherwise lose its access at a time that nobody has chosen. People are not limited in this way: their
// logins end, but they can log in again.

// expiryOfCaller returns when the caller's access token expires. It is zero if the caller has none, or if that never expires.
func (a *core) expiryOfCaller(ctx context.Context) time.Time {
	name := server.CallerOf(ctx).Access
	t, found := a.node.State().AccessNamed(name)
	if name != "" && !found { // it has just been removed
		return a.node.Now()
	}
	return t.Expires
}

// checkNotOutlived refuses a new token that would outlive the caller's.
func (a *core) checkNotOutlived(ctx context.Context, made logins.Access) error {
	end := a.expiryOfCaller(ctx)
	if end.IsZero() || !made.Expires.IsZero() && !made.Expires.After(end) {
		return nil
	}
	return &api.Error{Kind: api.Forbidden,
		Message: fmt.Sprintf("%s expires in %s, and cannot create a token that outlives it", server.CallerOf(ctx).Name,
			phrase.Duration(max(0, end.Sub(a.node.Now())).Truncate(time.Second))),
		Advice: "give a shorter time with --expires, or " + adviceLasting}
}

// checkLasting refuses a caller whose token expires. The text completes "cannot ... would outlive the token".
func (a *core) checkLasting(ctx context.Context, what string) error {
	if a.expiryOfCaller(ctx).IsZero() {
		return nil
	}
	return &api.Error{Kind: api.Forbidden, Advice: adviceLasting,
		Message: fmt.Sprintf("%s expires, so it cannot %s would outlive the token", server.CallerOf(ctx).Name, what)}
}

const adviceLasting = "run the command as root on a node, log in to the dashboard as an admin, or use a token that never expires"

// madeTokens converts the choice of a request for a command. Before change.TokenMakers no token has a maker, so there is nothing to choose.
func (a *core) madeTokens(r api.Removal) metapb.MadeTokens {
	switch {
	case !a.node.State().Supports(change.TokenMakers):
	case r.MadeTokens == api.RemoveMade:
		return metapb.MadeTokens_MADE_TOKENS_REMOVE
	case r.MadeTokens == api.KeepMade:
		return metapb.MadeTokens_MADE_TOKENS_KEEP
	}
	return metapb.MadeTokens_MADE_TOKENS_REFUSE
}
