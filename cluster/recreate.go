package cluster

import (
	"context"

	"petal/cluster/grant"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/metapb"
)

// RulesOf returns the rules of a target, with their secrets decrypted. The masks of LUNs are not part of them.
func (x *Targets) RulesOf(t *exports.Target) (*grant.Rules, error) {
	return x.decryptGuard(&exports.Guard{Target: *t})
}

// Recreate creates a target without LUNs that has the rules g from its first moment. For withDisk, see exports.Target.
func (x *Targets) Recreate(ctx context.Context, target string, g *grant.Rules, withDisk bool) error {
	return x.Submit(ctx, &metapb.RecreateRules{Target: x.encryptGuard(g, target), WithDisk: withDisk})
}
