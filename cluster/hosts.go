package cluster

import (
	"context"

	"petal/cluster/grant"
	"petal/cluster/meta/metapb"
)

// ChangeHost submits a command that adds, changes or deletes a host. It completes each entry of cmd.Give with the
// account, encrypted for the entry's target. The caller must check the length of the secret.
func (x *Targets) ChangeHost(ctx context.Context, cmd *metapb.ChangeHost, a grant.Account) error {
	for _, g := range cmd.Give {
		g.Chap, g.LunRule = x.ring.encryptCHAP(g.Target, cmd.Name, a), x.lunRule(ctx, g.Target)
	}
	return x.Submit(ctx, cmd)
}
