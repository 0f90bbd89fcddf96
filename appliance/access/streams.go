package access

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/stream"
	"petal/cluster"
	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
)

// RequestOfReceive returns the export that a request to receive a disk asks for.
func RequestOfReceive(ask api.Receive) (Request, error) {
	w := Request{Host: ask.Host, Target: ask.Target, Initiators: ask.Initiators, Open: ask.Open, NoExport: ask.Replica && ask.Host != ""}
	if ask.LUN != "" {
		n, err := strconv.ParseUint(ask.LUN, 10, 8)
		if err != nil {
			return w, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("LUN %q: invalid", ask.LUN), Advice: "use 0 to 255"}
		}
		w.LUN = new(uint16(n))
	}
	return w, nil
}

// StoredGuard returns the stored access rules of a disk, or nil if it has none.
func (a Admission) StoredGuard(disk string) *grant.Rules {
	s := a.node.State()
	d := s.Disk(disk)
	if d == nil || len(s.Guards(d.ID)) == 0 {
		return nil
	}
	g, _, err := a.node.Targets.GuardOf(s, d)
	// The secrets in the rules are unreadable. Return rules that admit nobody instead of failing, because a
	// request with --allow or --open does not need the secrets.
	if err != nil {
		return &grant.Rules{Closed: true}
	}
	return g
}

// RulesOfStream returns the access rules for the disk that a stream creates, or nil. If the stream was made
// from a snapshot in this cluster, the result is the rules of that snapshot's disk, including its CHAP
// accounts, provided that mayUseSource is true.
func RulesOfStream(node *cluster.Node, h stream.Header, mayUseSource bool) (*grant.Rules, error) {
	x, s := h.Access, node.State()
	if d := s.Disk(h.Disk); d != nil && mayUseSource {
		if snap := s.Snapshot(d.ID, h.Snapshot); snap != nil && meta.UUID(snap.AsDisk().ID) == h.ID && !d.Replica {
			if g, _, err := node.Targets.GuardOf(s, d); g != nil && err == nil {
				return g, nil
			}
		}
	}
	if x == nil {
		return nil, nil
	}
	if !validAccess(x) {
		return nil, &api.Error{Kind: api.Invalid, Message: "the stream has invalid access rules", Advice: "create the stream again with `petal snapshot send`"}
	}
	return x, nil
}

// validAccess reports whether the access rules in a stream are valid. It makes the same checks as the
// commands that set such rules for a target.
func validAccess(x *grant.Rules) bool {
	if len(x.Initiators) > exports.MaxACL || len(x.Accounts) > exports.MaxUsers+1 || len(x.Subnets) > exports.MaxSubnets {
		return false
	}
	for _, names := range [][]string{x.Initiators, slices.DeleteFunc(slices.Collect(maps.Keys(x.Accounts)), func(who string) bool { return who == "" })} {
		if normal, err := Names(names); err != nil || !slices.Equal(normal, names) || slices.ContainsFunc(names, exports.IsGroupName) {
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

// StoreRules updates the access rules of an unexported disk that has received a stream. If the stream has no
// rules, the disk keeps its old ones, so that it never becomes less restricted than its source once was.
func StoreRules(ctx context.Context, node *cluster.Node, disk string, g *grant.Rules) error {
	d := WithOtherRules(node, disk, g)
	if d == nil {
		return nil
	}
	if err := node.Targets.StoreGuard(ctx, d.ID, g); err != nil {
		return apierr.From(fmt.Errorf("cannot store the access rules of disk %q: %w", disk, err))
	}
	return nil
}

// WithOtherRules returns the named disk if it is unexported and its access rules differ from g. It returns nil
// otherwise, and if g is nil.
func WithOtherRules(node *cluster.Node, disk string, g *grant.Rules) *disks.Disk {
	s := node.State()
	d := s.Disk(disk)
	if g == nil || d == nil || len(s.Exports(d.ID)) > 0 {
		return nil
	}
	// Equivalent rules do not differ. If the disk was once an ordinary disk of this cluster, its old rules may name
	// groups and portals. A stream cannot express those, so storing its rules would lose them.
	if old, _, err := node.Targets.GuardOf(s, d); err == nil && len(s.Guards(d.ID)) > 0 && (old.Equal(g) || cluster.Portable(s, old).Equal(g)) {
		return nil
	}
	return d
}

// GiveTakenOver exports a disk after a takeover. The disk is open to all hosts only if the request asks for that.
func (a Admission) GiveTakenOver(ctx context.Context, d *disks.Disk, w Request) error {
	s := a.node.State()
	g, _, err := a.node.Targets.GuardOf(s, d)
	if err == nil && len(s.Guards(d.ID)) == 0 {
		g = &grant.Rules{Closed: true}
		err = a.node.Targets.StoreGuard(ctx, d.ID, g) // store the rules now, so that clones inherit them even if the disk stays unexported
	}
	if err != nil || w.NoExport {
		return apierr.From(err)
	}
	// The target that hosts expect may exist, left over from a yield or prepared by an administrator. If its rules contradict
	// those of the source, the target's rules apply, unless it is left over, and so may be out of date.
	own := s.Target(Name(a.DefaultTarget(d.Name)))
	if own != nil && w.Host == "" && len(w.Initiators) == 0 && (s.LeftOnlyBy(d.ID, own) || !s.RetiredLUNs(own.Name)) {
		restricted := !own.OpenToAll(exports.LUN{})
		if w.Open || restricted || g.Restricts() {
			w.Target = own.Name
		}
		if !w.Open && restricted && a.node.Targets.CheckGuarded(own.Name, g) != nil {
			if s.RetiredLUNs(own.Name) {
				return notExported(d.Name, &api.Error{Kind: api.Exists, Message: "its former target " + own.Name + " has other access rules than its source",
					Advice: "delete that target with `petal target delete`, and repeat the takeover"})
			}
			w.Open = true
			api.Warn(ctx, fmt.Sprintf("disk %s has the access rules of the existing target %s, not those of its source", d.Name, own.Name))
		}
	}
	return a.Give(ctx, w, d, g)
}
