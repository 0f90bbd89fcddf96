package access

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/appliance/export"
	"petal/cluster"
	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/phrase"
)

// shares lets several hosts use one disk.
type shares struct{ *core }

// ShareDisk exports a disk to exactly the given hosts. An interrupted call can be repeated. None of its steps
// exposes the disk to other hosts.
func (a shares) ShareDisk(ctx context.Context, name string, initiators []string) (api.Share, error) {
	hosts, err := a.hostList(ctx, initiators)
	if err != nil {
		return api.Share{}, err
	}
	// Catch up with the cluster state first. Otherwise this node could miss an export that was just made
	// through another node, and would leave that export unrestricted.
	if err := a.node.Sync(ctx); err != nil {
		return api.Share{}, apierr.From(err)
	}
	state := a.node.State()
	d := state.Disk(name)
	if d == nil {
		return api.Share{}, apierr.NoDisk(name)
	}
	ctx = meta.BindNames(ctx, d)
	at := a.admit.ownTarget(state, name, d)
	if exports := state.Exports(d.ID); len(exports) > 0 {
		at = exports[0].Target
	}
	if err := checkShare(state, d, state.Target(at), hosts); err != nil {
		return api.Share{}, err
	}
	if err := checkShareVersion(state, d, server.IfVersion(ctx)); err != nil {
		return api.Share{}, err
	}
	if mayBeMounted(state, d) {
		if err := a.checkNoneResumes(ctx, hosts, []string{at}); err != nil {
			return api.Share{}, err
		}
	}
	if d.WriteBack {
		_, err = a.node.UpdateDisk(ctx, name, cluster.DiskChange{WriteBack: new(false)})
	}
	if err == nil {
		err = a.exportOnlyTo(ctx, state, d, at, hosts)
	}
	if err := a.Commit(ctx, err, "disk shared", "disk", name, "target", at); err != nil {
		return api.Share{}, err
	}
	if len(state.Exports(d.ID)) == 0 {
		warnNotApplied(ctx, state, a.node.State(), at, name)
		a.warnMistaken(ctx, at, name)
	}
	a.admit.warnWithoutCHAP(ctx, at, name)
	return a.describeShare(ctx, name, hosts)
}

// checkShareVersion fails if a request expects another version of the disk's target, or expects that it has none.
func checkShareVersion(s *meta.State, d *disks.Disk, version string) error {
	exports := s.Exports(d.ID)
	switch {
	case version == "", version == api.NotExported && len(exports) == 0:
		return nil
	case version != api.NotExported && len(exports) > 0:
		return apierr.From(s.Target(exports[0].Target).CheckVersion(version))
	}
	return &api.Error{Kind: api.Unavailable, Message: fmt.Sprintf("disk %q: another request has just mapped or unmapped it", d.Name), Advice: "try again"}
}

func hasOtherDisks(t *exports.Target, d *disks.Disk) bool {
	return slices.ContainsFunc(t.LUNs, func(l exports.LUN) bool { return l.Disk != d.ID })
}

// checkShare refuses a share that would remove LUNs or change which hosts see other disks. t is nil if the
// target does not exist yet.
func checkShare(s *meta.State, d *disks.Disk, t *exports.Target, hosts []string) error {
	thing := fmt.Sprintf("disk %q: ", d.Name)
	switch exports := s.Exports(d.ID); {
	case len(hosts) == 0:
		return &api.Error{Kind: api.Invalid, Message: thing + "no hosts were named to share it with", Advice: "name initiators or groups"}
	case d.Replica:
		return apierr.From(disks.RefuseReplica(d))
	case len(exports) > 1:
		return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("%sit is exported as %d LUNs, but a shared disk must have only one", thing, len(exports)),
			Advice: "remove all but one with `petal target unmap`; `petal disk show` lists them"}
	case t == nil || len(t.ACL) == 0 || !hasOtherDisks(t, d):
		return nil
	}
	admitted := s.Initiators(t.ACL...)
	if out := slices.DeleteFunc(s.Initiators(hosts...), func(name string) bool { return slices.Contains(admitted, name) }); len(out) > 0 {
		return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("%sits target %s has other disks, and does not let %s log in", thing, t.Name, phrase.And(out)),
			Advice: "move the disk to a separate target, or admit these hosts with `petal target acl`; they then also see the target's other LUNs, " +
				"unless those LUNs are masked"}
	}
	return nil
}

// exportOnlyTo restricts a disk to hosts. It uses the access list if the target has no other disk, and a mask
// otherwise. The disk's stored accounts and subnets apply again if they were meant for these hosts.
func (a shares) exportOnlyTo(ctx context.Context, s *meta.State, d *disks.Disk, name string, hosts []string) error {
	stored, _ := a.admit.rulesToApply(s, d) // warnNotApplied reports the rules that cannot be applied
	if !meantFor(s, stored, hosts) {
		stored = nil
	}
	t := s.Target(name)
	if t == nil {
		return a.exportInNewTarget(ctx, s, d, name, hosts, stored)
	}
	if stored != nil && len(t.LUNs) == 0 {
		if err := a.admit.applyLoginRules(ctx, t, d, stored); err != nil {
			return err
		}
	}
	mask, version := hosts, ""
	if server.IfVersion(ctx) != "" {
		version = t.Version()
	}
	if !hasOtherDisks(t, d) {
		if err := a.setACL(ctx, t, hosts, version); err != nil {
			return err
		}
		t, mask, version = cmp.Or(a.node.State().Target(name), t), nil, ""
	}
	at := slices.IndexFunc(t.LUNs, func(l exports.LUN) bool { return l.Disk == d.ID })
	switch {
	case at >= 0 && slices.Equal(t.LUNs[at].Mask, mask):
		return nil
	case at >= 0:
		return a.setMask(ctx, t, t.LUNs[at], mask, version)
	}
	err := a.admit.admitHostsToLUN(ctx, t, exports.LUN{Disk: d.ID, Mask: mask})
	if err == nil {
		_, err = a.node.Targets.MapLUN(ctx, name, d.Name, nil, mask...)
	}
	return err
}

// exportInNewTarget creates a target for a disk and the given hosts. stored may be nil.
func (a shares) exportInNewTarget(ctx context.Context, s *meta.State, d *disks.Disk, name string, hosts []string, stored *grant.Rules) (err error) {
	if stored != nil {
		stored = &grant.Rules{Initiators: hosts, Accounts: stored.Accounts, Subnets: stored.Subnets}
	}
	// Programs find their own entry in the list by its initiator name, so such names are not replaced by those of hosts.
	if slices.Equal(a.admit.asHosts(ctx, s, hosts), hosts) {
		stored, err = a.admit.protectHosts(ctx, name, hosts, stored)
	}
	switch {
	case err != nil:
	case stored != nil:
		_, err = a.node.Targets.ExportGuarded(ctx, name, d.Name, nil, stored)
	default:
		_, err = a.node.Targets.ExportDisk(ctx, name, d.Name, nil, hosts)
	}
	return err
}

func (a shares) describeShare(ctx context.Context, name string, hosts []string) (api.Share, error) {
	d, err := a.DiskNamed(ctx, name)
	if err != nil {
		return api.Share{}, err
	}
	if len(d.Exports) == 0 {
		return api.Share{}, &api.Error{Kind: api.Unavailable, Message: fmt.Sprintf("disk %q: another request has just unmapped it", name), Advice: "try again"}
	}
	state := a.node.State()
	t, err := findTarget(state, d.Exports[0].Target)
	if err != nil {
		return api.Share{}, err
	}
	if d.ReadOnly {
		api.Warn(ctx, fmt.Sprintf("disk %s is read-only: `petal disk set %s --read-only no` allows writes", name, name))
	}
	return api.Share{Disk: name, WWID: d.WWID, Export: d.Exports[0], Portals: export.PortalsOf(state, t), Initiators: hosts, CHAP: len(t.Secrets()) > 0}, nil
}
