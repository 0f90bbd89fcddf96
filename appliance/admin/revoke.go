package admin

import (
	"context"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/cluster/meta"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/metapb"
)

// Revoke revokes all credentials of the cluster. On return, nodes that have a quorum refuse the old tokens.
func (a tokens) Revoke(ctx context.Context, r api.Revoke) (api.Revocation, error) {
	if err := a.node.Sync(ctx); err != nil {
		return api.Revocation{}, apierr.From(err)
	}
	s := a.node.State()
	if err := s.CheckRelease(meta.Command(&metapb.SetCA{Revoke: true})); err != nil {
		return api.Revocation{}, apierr.From(err)
	}
	out := a.describeRevocation(ctx, s)
	if !r.Confirm {
		return out, nil
	}
	out.Revoked = true
	return out, a.commit(ctx, a.node.Trust.Revoke(ctx), "all tokens and keys revoked")
}

func (a tokens) describeRevocation(ctx context.Context, s *meta.State) api.Revocation {
	out := api.Revocation{AccessTokens: []api.Access{}, CHAPTargets: []string{}, CHAPDisks: []string{}, Replications: []string{}, Absent: []string{},
		Discovery: s.Discovery().Enabled()}
	for _, t := range s.Access() {
		if x := a.describeAccess(ctx, t); x.State == "good" {
			out.AccessTokens = append(out.AccessTokens, x)
		}
	}
	for _, t := range s.Tokens() {
		if t.Usable(time.Now()) {
			out.JoinTokens++
		}
	}
	for _, t := range s.Targets() {
		if len(t.Secrets()) > 0 {
			out.CHAPTargets = append(out.CHAPTargets, t.Name)
		}
	}
	s.StoredGuards(func(id meta.ID, g *exports.Guard) {
		if d := s.DiskByID(id); d != nil && len(g.Secrets()) > 0 {
			out.CHAPDisks = append(out.CHAPDisks, d.Name)
		}
	})
	for _, r := range s.Replications() {
		out.Replications = append(out.Replications, s.DiskByID(r.Disks[0]).Name)
	}
	for _, x := range s.BackupStores() {
		out.BackupStores = append(out.BackupStores, x.Name)
	}
	out.Users = describeUsers(s)
	if x := s.People().OpenID; x != nil {
		out.OIDCIssuer = x.Issuer
	}
	for _, d := range s.NotifyDestinations() {
		if d.Until == 0 {
			out.Notify = append(out.Notify, d.Kind)
		}
	}
	for _, node := range s.Nodes() {
		if node.Incarnation == 0 || node.Awaited() || !node.Down.IsZero() || a.node.Silent(node.ID) {
			out.Absent = append(out.Absent, node.Name)
		}
	}
	return out
}
