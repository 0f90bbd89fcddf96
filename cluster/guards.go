package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/metapb"
)

// storedOwner takes the place of the target name when the secrets of a disk without a target are encrypted.
const storedOwner = "guard"

// GuardOf returns the access rules of a disk, or nil if it has none. If a disk without rules is a replica, or is still
// being received from a stream, the result is a Closed guard instead of nil. A disk from a stream gets the rules of its
// source only after it has been received completely.
//
// If the disk is in several targets, those without rules are ignored. GuardOf starts with the rules of the
// first target, and adds the initiators of each target that has the same accounts, subnets and portals. It
// lists the remaining targets in skipped. The result therefore never admits more initiators than the disk's
// own targets do.
func (x *Targets) GuardOf(s *meta.State, d *disks.Disk) (g *grant.Rules, skipped []string, err error) {
	for _, stored := range s.Guards(d.ID) {
		next, err := x.Inheritable(stored)
		switch {
		case err != nil:
			return nil, nil, err
		case g == nil || g.Closed:
			g = next
		case next.Closed:
		case !g.SameLogin(next) || len(g.Initiators)+len(next.Initiators) > exports.MaxACL:
			skipped = append(skipped, stored.Name)
		case len(g.Initiators) == 0 || len(next.Initiators) == 0:
			g.Initiators = nil
		default:
			g.Initiators = slices.Compact(slices.Sorted(slices.Values(slices.Concat(g.Initiators, next.Initiators))))
		}
	}
	if g != nil && len(s.Exports(d.ID)) == 0 {
		x.renewStale(s, g)
	}
	if g == nil && (d.Replica || disks.IsPart(d.Name)) {
		g = &grant.Rules{Closed: true}
	}
	return g, skipped, nil
}

// Portable returns the rules in a form that means the same in another cluster: groups are replaced by
// their members, and nodes and portal groups are left out. It returns nil if no rule is left, or if g is
// nil. The result is Closed if the groups are empty, or have more members than a target can list.
func Portable(s *meta.State, g *grant.Rules) *grant.Rules {
	if g == nil || !g.Closed && len(g.Initiators)+len(g.Accounts)+len(g.Subnets) == 0 {
		return nil
	}
	out := &grant.Rules{Initiators: s.Initiators(g.Initiators...), Accounts: map[string]grant.Account{}, Subnets: g.Subnets}
	for _, who := range slices.Sorted(maps.Keys(g.Accounts)) {
		if !exports.IsGroupName(who) {
			out.Accounts[who] = g.Accounts[who] // an initiator's own account takes precedence
			continue
		}
		for _, member := range s.Initiators(who) {
			if _, has := out.Accounts[member]; !has {
				out.Accounts[member] = g.Accounts[who]
			}
		}
	}
	emptied := len(g.Initiators) > 0 && len(out.Initiators) == 0 || len(g.Accounts) > 0 && len(out.Accounts) == 0
	if g.Closed || emptied || len(out.Initiators) > exports.MaxACL || len(out.Accounts) > exports.MaxUsers {
		return &grant.Rules{Closed: true}
	}
	return out
}

// Inheritable returns stored rules for another target or cluster. It drops an initiator's own account if a host has replaced its secret.
// The present secret must not take its place, because whoever controls the disk could have planted that account. Unless the rules
// also have the account of that host, they are then Closed.
func (x *Targets) Inheritable(g *exports.Guard) (*grant.Rules, error) {
	out, err := x.decryptGuard(g)
	if err != nil {
		return nil, err
	}
	for _, u := range g.Users {
		if stored, _ := x.decryptAccount(g.Name, u); stored != out.Accounts[u.Who] && !exports.IsGroupName(u.Who) {
			delete(out.Accounts, u.Who)
			out.Closed = out.Closed || !g.Account(stored.User).Enabled() || g.CHAP.Enabled()
		}
	}
	return out, nil
}

func (x *Targets) decryptGuard(g *exports.Guard) (*grant.Rules, error) {
	out := &grant.Rules{Initiators: g.ACL, Accounts: map[string]grant.Account{}, Subnets: g.Subnets,
		Nodes: g.Nodes, PortalGroups: g.PortalGroups, Closed: g.Closed}
	for _, u := range append([]exports.CHAPUser{{CHAP: g.CHAP}}, g.Users...) {
		account, err := x.DecryptCHAPUser(g.Name, u)
		if err != nil {
			return nil, fmt.Errorf("cannot read the CHAP secrets of target %s: %w", g.Name, err)
		}
		if u.Enabled() {
			out.Accounts[u.Who] = account
		}
	}
	return out, nil
}

// encryptGuard encodes a guard for a command, with its secrets encrypted for a target.
func (x *Targets) encryptGuard(g *grant.Rules, target string) *metapb.Guard {
	rules := exports.Target{Name: target, ACL: g.Initiators, Subnets: g.Subnets, Nodes: g.Nodes, PortalGroups: g.PortalGroups}
	p := (&exports.Guard{Target: rules, Closed: g.Closed}).Encode(nil)
	for _, who := range slices.Sorted(maps.Keys(g.Accounts)) {
		if account := x.ring.encryptCHAP(target, who, g.Accounts[who]); who == "" {
			p.Target.Chap = account
		} else {
			p.Target.Users = append(p.Target.Users, &metapb.ChapUser{Who: who, Chap: account})
		}
	}
	return p
}

// StoreGuard sets the access rules of a disk that is in no target. It does nothing until all nodes support
// change.Guards.
func (x *Targets) StoreGuard(ctx context.Context, disk meta.ID, g *grant.Rules) error {
	if !x.State().Supports(change.Guards) {
		return nil
	}
	p := x.encryptGuard(g, storedOwner)
	p.Disk = disk[:]
	return x.Submit(ctx, p)
}

// ExportGuarded is like ExportDisk, for a disk that inherits access rules. See DiskSpec.Guard.
func (x *Targets) ExportGuarded(ctx context.Context, target, disk string, lun *uint16, g *grant.Rules) (uint16, error) {
	cmd, err := x.guardedExport(target, g)
	if err != nil {
		return 0, err
	}
	cmd.Disk = disk
	return x.mapLUN(ctx, cmd, lun)
}

// CheckGuarded returns the reason why ExportGuarded would refuse a target for these rules, or nil.
func (x *Targets) CheckGuarded(target string, g *grant.Rules) error {
	_, err := x.guardedExport(target, g)
	return err
}

// inherit adds access rules to the command that creates a disk.
func (x *Targets) inherit(cmd *metapb.CreateDisk, g *grant.Rules) error {
	known := x.State().Supports(change.Guards)
	if cmd.Target == "" {
		if known {
			cmd.Guard = x.encryptGuard(g, storedOwner)
		}
		return nil
	}
	export, err := x.guardedExport(cmd.Target, g)
	if err == nil {
		cmd.Guard, cmd.Acl, cmd.Mask, cmd.TargetExists = export.Guard, export.Acl, export.Mask, !export.Make && known
	}
	return err
}

// guardedExport returns the command that maps a disk to a target under the rules of a guard. The caller must
// add the disk's name. A new target receives the rules. An existing target must already have the guard's
// accounts and subnets, and the guard's initiators become the mask of the LUN.
func (x *Targets) guardedExport(target string, g *grant.Rules) (*metapb.MapLun, error) {
	s, cmd := x.State(), &metapb.MapLun{Target: target}
	conflict := func(why string) error {
		return &change.Error{Kind: change.ErrInvalid, Thing: fmt.Sprintf("target %q", target), Why: why,
			Advice: "choose a new target, or add --open to let every initiator that may log in to this target use the disk"}
	}
	t := s.Target(target)
	switch {
	case g.Closed:
		return nil, conflict("the new disk cannot inherit the access rules of its source disk, because those rules are unknown or admit no initiator")
	case !s.Supports(change.Guards) && t == nil && !g.SameLogin(&grant.Rules{}):
		return nil, &change.Error{Kind: change.ErrInvalid, Why: "a disk can inherit CHAP accounts, subnets and portals only when all nodes are upgraded",
			Advice: "finish the upgrade (`petal status --cluster` shows how far it is), or give --allow or --no-export"}
	case !s.Supports(change.Guards) && t == nil: // older nodes support no guards, but an access list is enough here
		cmd.Make, cmd.Acl = true, g.Initiators
		return cmd, nil
	case t == nil:
		cmd.Make, cmd.Guard = true, x.encryptGuard(g, target)
		return cmd, nil
	}
	has, err := x.decryptGuard(&exports.Guard{Target: *t})
	admitted := s.Admitted(t, g.Initiators)
	switch {
	case err != nil:
		return nil, err
	case len(g.Accounts) > 0 && (len(has.Accounts) == 0 || !maps.Equal(accountsOf(s, g, admitted), accountsOf(s, has, admitted))):
		return nil, conflict("it does not have the CHAP accounts that protect the source disk")
	case !grant.Within(has.Subnets, g.Subnets):
		return nil, conflict("it admits hosts from subnets that have no access to the source disk")
	case len(s.Initiators(g.Initiators...)) > 0 && len(admitted) == 0:
		return nil, conflict("it admits none of the initiators that may use the source disk")
	}
	if !grant.SameSet(g.Initiators, t.ACL) {
		cmd.Mask = g.Initiators
	}
	return cmd, nil
}

// accountsOf returns those accounts of g with which the given initiators and groups could log in. An empty list stands for all initiators.
func accountsOf(s *meta.State, g *grant.Rules, names []string) map[string]grant.Account {
	out, members := maps.Clone(g.Accounts), s.Initiators(names...)
	maps.DeleteFunc(out, func(who string, _ grant.Account) bool {
		return who != "" && len(names) > 0 && !slices.ContainsFunc(s.Initiators(who), func(name string) bool { return slices.Contains(members, name) })
	})
	return out
}
