package access

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/appliance/export"
	"petal/appliance/internal/lists"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/metapb"
)

// targets manages targets: their LUNs, and which initiators may use them.
type targets struct{ *core }

func (a targets) Targets(context.Context) ([]api.Target, error) {
	state, sessions := a.node.State(), a.exports.SessionCounts()
	out := []api.Target{}
	for _, t := range state.Targets() {
		out = append(out, describeTarget(state, t, sessions))
	}
	return out, nil
}

// Name returns the stored form of a target's name. Names are case-insensitive (RFC 3722).
func Name(name string) string { return strings.ToLower(strings.TrimSpace(name)) }

func (a targets) Target(_ context.Context, name string) (api.Target, error) {
	state := a.node.State()
	t, err := findTarget(state, name)
	if err != nil {
		return api.Target{}, err
	}
	return describeTarget(state, t, a.exports.SessionCounts()), nil
}

func describeTarget(state *meta.State, t *exports.Target, sessions map[string]int) api.Target {
	out := api.Target{Name: t.Name, LUNs: []api.LUN{}, Initiators: append([]string{}, t.ACL...), Sessions: sessions[t.Name], CHAP: describeCHAP(t.CHAP),
		PortalGroups: t.PortalGroups, Version: t.Version()}
	if len(t.PortalGroups) > 0 {
		out.Portals = export.PortalsOf(state, t)
	}
	for _, u := range t.Users {
		out.Users = append(out.Users, api.CHAPUser{For: u.Who, CHAP: describeCHAP(u.CHAP)})
	}
	out.Subnets = subnetTexts(t.Subnets)
	for _, id := range t.Nodes {
		out.Nodes = append(out.Nodes, state.NameOf(id))
	}
	for _, l := range t.LUNs {
		name := meta.UUID(l.Disk)
		if d := state.DiskByID(l.Disk); d != nil {
			name = d.Name
		}
		out.LUNs = append(out.LUNs, api.LUN{Number: l.Number, Disk: name, Initiators: l.Mask})
	}
	return out
}

func describeCHAP(c exports.CHAP) api.CHAP { return api.CHAP{User: c.User, MutualUser: c.MutualUser} }

// afterChange publishes and logs a change of a target, and returns the target.
func (a targets) afterChange(ctx context.Context, name, what string, err error) (api.Target, error) {
	if err := a.Commit(ctx, err, "target changed", "target", name, "what", what); err != nil {
		return api.Target{}, err
	}
	return a.Target(ctx, name)
}

// afterAccessChange is like afterChange, but also warns if the change has opened disks to every initiator.
func (a targets) afterAccessChange(ctx context.Context, name, what string, err error) (api.Target, error) {
	if err == nil {
		warnOpen(ctx, a.node.State(), name)
	}
	return a.afterChange(ctx, name, what, err)
}

func (a targets) CreateTarget(ctx context.Context, name string) (api.Target, error) {
	name = Name(name)
	return a.afterChange(ctx, name, "created", a.node.Submit(ctx, &metapb.CreateTarget{Name: name}))
}

func (a targets) DeleteTarget(ctx context.Context, name string, force bool) error {
	name = Name(name)
	t, inUse, err := a.checkTargetUnused(ctx, name, force)
	if err == nil && server.IfVersion(ctx) != "" {
		_, err = a.currentTarget(ctx, name)
	}
	if err != nil {
		return err
	}
	for _, l := range t.LUNs {
		if err := a.node.Targets.UnmapLUN(ctx, name, l, inUse); err != nil {
			return a.Publish(ctx, err)
		}
	}
	return a.Commit(ctx, a.node.Targets.DeleteTarget(ctx, name), "target deleted", "target", name, "force", force)
}

// checkTargetUnused returns the named target. Unless force is true, it fails if a host may be using the target.
// The result inUse reports that hosts may still try to, because force has skipped the check or because a node is down.
func (a targets) checkTargetUnused(ctx context.Context, name string, force bool) (t *exports.Target, inUse bool, err error) {
	t, err = findTarget(a.node.State(), name)
	if err != nil || force {
		return t, force, err
	}
	inUse, err = a.checkTargetReleased(ctx, name)
	return t, inUse, err
}

func (a targets) MapDisk(ctx context.Context, name string, m api.Mapping) (api.Target, error) {
	mask, err := a.hostList(ctx, m.Initiators)
	if err != nil {
		return api.Target{}, err
	}
	t, err := a.currentTarget(ctx, name)
	if err != nil {
		return api.Target{}, err
	}
	before := a.node.State()
	ctx = meta.BindNames(ctx, before.Disk(m.Disk))
	if d := before.Disk(m.Disk); d != nil && !d.Replica && !usesLUN(t, d, m.LUN) { // otherwise nothing is going to be mapped
		if err := checkLUNUnclaimed(before, d.ID, t.Name, m.LUN); err != nil && !m.Force {
			return api.Target{}, err
		}
		if mask = a.admit.asHosts(ctx, before, mask); !m.Open {
			mask, err = a.admit.applyStoredRules(ctx, t, d, mask)
		}
		if err == nil && !m.Open && len(mask) == 0 && !a.admit.admitsNoMore(t, d) {
			err = checkRestricted(cmp.Or(a.node.State().Target(t.Name), t), d.Name)
		}
		if err == nil {
			err = a.admit.admitHostsToLUN(ctx, cmp.Or(a.node.State().Target(t.Name), t), exports.LUN{Disk: d.ID, Mask: mask})
		}
	} else if d != nil && slices.ContainsFunc(t.LUNs, func(l exports.LUN) bool { return l.Disk == d.ID && !slices.Equal(l.Mask, mask) }) {
		mask = a.admit.asHosts(ctx, before, mask) // a repeated request finds the mask that the first one has set
	}
	if err == nil {
		_, err = a.node.Targets.MapLUN(ctx, t.Name, m.Disk, m.LUN, mask...)
	}
	if err == nil {
		warnNotApplied(ctx, before, a.node.State(), t.Name, m.Disk)
		a.warnMistaken(ctx, t.Name, m.Disk)
		a.admit.warnWithoutCHAP(ctx, t.Name, m.Disk)
	}
	return a.afterChange(ctx, t.Name, "mapped "+m.Disk, err)
}

// usesLUN reports whether a target has the given LUN or, if lun is nil, any LUN for the disk.
func usesLUN(t *exports.Target, d *disks.Disk, lun *uint16) bool {
	return slices.ContainsFunc(t.LUNs, func(l exports.LUN) bool { return lun == nil && l.Disk == d.ID || lun != nil && l.Number == *lun })
}

func (a targets) UnmapLUN(ctx context.Context, name string, lun uint16, force bool) error {
	name = Name(name)
	t, inUse, err := a.checkTargetUnused(ctx, name, force)
	if err != nil {
		return err
	}
	meant := exports.LUN{Number: lun}
	if at := slices.IndexFunc(t.LUNs, func(l exports.LUN) bool { return l.Number == lun }); at >= 0 {
		meant = t.LUNs[at]
	}
	_, err = a.afterChange(ctx, name, fmt.Sprintf("unmapped %d", lun), a.node.Targets.UnmapLUN(ctx, name, meant, inUse))
	return err
}

func (a targets) SetACL(ctx context.Context, name string, initiators []string) (api.Target, error) {
	list, err := a.hostList(ctx, initiators)
	if err != nil {
		return api.Target{}, err
	}
	t, err := a.currentTarget(ctx, name)
	if err != nil {
		return api.Target{}, err
	}
	if err := a.checkNoneResumes(ctx, list, []string{t.Name}); err != nil {
		return api.Target{}, err
	}
	if err = a.setACL(ctx, t, list, server.IfVersion(ctx)); err == nil {
		a.admit.warnWithoutCHAP(ctx, t.Name, "")
	}
	return a.afterAccessChange(ctx, t.Name, "access list", err)
}

// setACL replaces the access list of t. Unless version is empty, the target must still have that version.
func (a *core) setACL(ctx context.Context, t *exports.Target, list []string, version string) error {
	next := *t
	next.ACL = list
	if err := a.admit.admitHosts(ctx, t, &next, nil); err != nil {
		return err
	}
	err := a.node.Targets.SetACL(ctx, t.Name, list, version)
	if err == nil {
		a.reportDroppedNames(ctx, t.Name, "the access list", t.ACL, list)
	}
	return err
}

func findTarget(s *meta.State, name string) (*exports.Target, error) {
	if t := s.Target(Name(name)); t != nil {
		return t, nil
	}
	return nil, apierr.NotFound("target", name, "petal target list")
}

func (a targets) RenameTarget(ctx context.Context, name string, r api.Rename) (api.Target, error) {
	name, to := Name(name), Name(r.Name)
	if err := exports.CheckISCSIName(to); err != nil {
		return api.Target{}, apierr.From(err)
	}
	_, inUse, err := a.checkTargetUnused(ctx, name, r.Force)
	if err != nil {
		return api.Target{}, err
	}
	t, err := findTarget(a.node.State(), name)
	if err != nil {
		return api.Target{}, err
	}
	now, err := a.afterChange(ctx, to, "renamed from "+name, a.node.Targets.RenameTarget(ctx, t, to, inUse, r.Force))
	state := a.node.State()
	for _, l := range t.LUNs {
		if err == nil && state.Mistaken(l.Disk, exports.Export{Target: to, LUN: l.Number}) {
			api.Warn(ctx, fmt.Sprintf("LUN %d of %s belonged to another disk that hosts may still be using: log such hosts out", l.Number, to))
		}
	}
	return now, err
}

// currentTarget catches up with the cluster state, and returns a target. It fails if the request expects another version.
func (a *core) currentTarget(ctx context.Context, name string) (*exports.Target, error) {
	if err := a.node.Sync(ctx); err != nil {
		return nil, apierr.From(err)
	}
	t, err := findTarget(a.node.State(), name)
	if err != nil {
		return nil, err
	}
	return t, apierr.From(t.CheckVersion(server.IfVersion(ctx)))
}

// reportDroppedNames reports the names that a new access list or mask omits. A conditional request is not reported,
// because its sender has seen the old list. Neither is an empty list, which admits everybody.
func (a *core) reportDroppedNames(ctx context.Context, target, list string, old, now []string) {
	if gone := lists.Without(old, now); len(gone) > 0 && len(now) > 0 && server.IfVersion(ctx) == "" {
		a.ReportDropped(ctx, "target.rules-dropped", change.AboutName("target", target), list+" of "+target, "no longer has "+SomeNames(gone))
	}
}

// TargetsOf lists the targets that export a disk. Each occurs once.
func TargetsOf(state *meta.State, id meta.ID) []string {
	var out []string
	for _, x := range state.Exports(id) {
		out = append(out, x.Target)
	}
	return slices.Compact(out)
}

// DefaultTarget returns the name of the target that exports a disk if none is specified.
func (a Admission) DefaultTarget(disk string) string {
	return a.IQNBase() + ":" + disk
}

// DropDefaultTarget removes the target that was created for a disk, unless it has LUNs or access rules.
func (a Admission) DropDefaultTarget(ctx context.Context, disk string) error {
	t := a.node.State().Target(a.DefaultTarget(disk))
	if t == nil || len(t.LUNs) > 0 || len(t.ACL) > 0 || t.CHAP.Enabled() || t.Limited() {
		return nil
	}
	return a.Publish(ctx, a.node.Targets.DeleteTarget(ctx, t.Name))
}
