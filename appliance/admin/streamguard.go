package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/stream"
	"petal/cluster"
	"petal/cluster/meta"
)

// guardIn returns the access rules for the disk that a stream makes, or nil if there are none. If the
// stream is from a snapshot of this cluster, those of its disk apply, including the CHAP accounts.
func guardIn(node *cluster.Node, h stream.Header) (*cluster.Guard, error) {
	x, s := h.Access, node.State()
	if d := s.Disk(h.Disk); d != nil {
		if snap := s.Snapshot(d.ID, h.Snapshot); snap != nil && meta.UUID(snap.AsDisk().ID) == h.ID && !d.Replica {
			if g, _, err := node.GuardOf(s, d); g != nil && err == nil {
				return g, nil
			}
		}
	}
	if x == nil {
		return nil, nil
	}
	g := &cluster.Guard{Initiators: x.Initiators, Subnets: x.Subnets, Accounts: map[string]cluster.Account{}, Closed: x.Closed}
	for who, account := range x.Accounts {
		g.Accounts[who] = cluster.Account(account)
	}
	if !validAccess(x) {
		return nil, &api.Error{Kind: api.Invalid, Message: "the stream has invalid access rules", Advice: "make it again with `petal snapshot send`"}
	}
	return g, nil
}

// validAccess applies the checks of the commands that would set the same rules for a target.
func validAccess(x *stream.Access) bool {
	if len(x.Initiators) > meta.MaxACL || len(x.Accounts) > meta.MaxUsers+1 || len(x.Subnets) > meta.MaxSubnets {
		return false
	}
	for _, names := range [][]string{x.Initiators, slices.DeleteFunc(slices.Collect(maps.Keys(x.Accounts)), func(who string) bool { return who == "" })} {
		if normal, err := accessList(names); err != nil || !slices.Equal(normal, names) || slices.ContainsFunc(names, meta.IsGroupName) {
			return false
		}
	}
	for _, account := range x.Accounts {
		if account.User == "" || checkAccount(api.CHAPAccount(account)) != nil {
			return false
		}
	}
	for _, p := range x.Subnets {
		if _, err := parseSubnet(p.String()); err != nil {
			return false
		}
	}
	return true
}

// storeGuard updates the access rules of a disk that has received a stream and is in no target. A stream
// without rules leaves the old ones, so a disk never becomes less restricted than its source once was.
func storeGuard(ctx context.Context, node *cluster.Node, disk string, g *cluster.Guard) error {
	s := node.State()
	d := s.Disk(disk)
	if g == nil || d == nil || len(s.Exports(d.ID)) > 0 {
		return nil
	}
	// Rules that mean the same stay: those of a disk that has yielded still name its groups and portals.
	if old, _, err := node.GuardOf(s, d); err == nil && len(s.Guards(d.ID)) > 0 && (old.Equal(g) || old.Portable(s).Equal(g)) {
		return nil
	}
	if err := node.StoreGuard(ctx, d.ID, g); err != nil {
		return apierr.From(fmt.Errorf("cannot store the access rules of disk %q: %w", disk, err))
	}
	return nil
}
