package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
)

// Every request that makes or restores a disk says in the same way who gets it, and nobody else does. It calls admission.check before
// it changes anything, and admission.give when the disk is complete. Each export is one command of the cluster state, which maps the
// disk together with its rules. An interruption therefore leaves a disk that nobody can use, and never an open one.

// exportRequest says who gets a disk. If it names nobody, the disk inherits the rules of its source, or is not exported if there are none.
type exportRequest struct {
	host       string // excludes all other fields
	initiators []string
	open       bool
	noExport   bool

	target string  // empty for a target of the disk's own
	lun    *uint16 // nil for the lowest free LUN
}

// check validates a request for the given disks, which need not exist yet, and normalizes its names.
func (a admission) check(ctx context.Context, w *exportRequest, all ...*disks.Disk) (err error) {
	switch {
	case w.host != "" && (len(w.initiators) > 0 || w.open || w.noExport || w.target != "" || w.lun != nil):
		return &api.Error{Kind: api.Invalid, Message: "a disk for a host gets its own target, with the access rules of that host",
			Advice: "omit the field `host`, or omit the fields `initiators`, `open`, `no_export`, `target`, `lun` and `replica`"}
	case w.open && (w.noExport || len(w.initiators) > 0):
		return &api.Error{Kind: api.Invalid, Message: "a disk that is open to every initiator must be exported and cannot be restricted",
			Advice: "omit the field `open`, or omit the fields `initiators` and `no_export`"}
	}
	if err := a.checkHost(ctx, w.host); err != nil {
		return err
	}
	if w.target != "" { // its rules may have just been changed through another node
		if err := a.node.Sync(ctx); err != nil {
			return apierr.From(err)
		}
	}
	w.host, w.target = targetName(w.host), targetName(w.target)
	if w.initiators, err = a.hostList(ctx, w.initiators); err != nil {
		return err
	}
	s := a.node.State()
	for _, d := range all {
		if err := checkUsableBy(s, append([]string{w.host}, a.asHosts(ctx, s, w.initiators)...), d); err != nil {
			return err
		}
	}
	return nil
}

// checkHost returns an error unless the name is empty, or that of a host which can get a new disk.
func (a admission) checkHost(ctx context.Context, host string) error {
	if host == "" {
		return nil
	}
	if err := a.node.Sync(ctx); err != nil { // the host may have just been added through another node
		return apierr.From(err)
	}
	s := a.node.State()
	if err := s.CheckSupported(change.RequiredCHAP); err != nil {
		return &api.Error{Kind: api.Invalid, Message: "a disk cannot be made for a host in one step: " + err.Error(),
			Advice: "until then, name no host and do not export the disk; " + adviceGive("DISK")}
	}
	_, err := findHost(s, host)
	return err
}

// inherits returns the rules that a disk gets from its source, which has the rules g. That is nil if the request names others.
func (w exportRequest) inherits(g *grant.Rules) *grant.Rules {
	if w.open || len(w.initiators) > 0 {
		return nil
	}
	return g
}

// names reports whether a request, or the rules of the disk's source, say who gets the disk.
func (w exportRequest) names(source *grant.Rules) bool {
	return w.open || len(w.initiators) > 0 || source.Restricts()
}

// place returns the target through which a request exports a disk. It returns "" if the request names a host, or if the disk stays
// unexported. d is nil for a disk that does not exist yet, and source may be nil.
func (a admission) place(w exportRequest, name string, d *disks.Disk, source *grant.Rules) (string, error) {
	s, named := a.node.State(), w.names(source)
	if w.host != "" || w.target == "" && (w.noExport || !named && w.lun == nil) {
		return "", nil
	}
	target := cmp.Or(w.target, a.ownTarget(s, name, d))
	if !named && (source == nil || !source.Closed) { // the cluster refuses rules that are Closed
		if err := checkRestricted(cmp.Or(s.Target(target), &exports.Target{Name: target}), name); err != nil {
			return "", err
		}
	}
	return target, checkLUNUnclaimed(s, cmp.Or(d, &disks.Disk{}).ID, target, w.lun)
}

// ownTarget returns the name for a disk's own target. That is IQN_BASE:NAME, with a number if such a target exists, because its hosts
// would get the disk. A disk does return to the target that it has left empty. d is nil for a disk that does not exist yet.
func (a admission) ownTarget(s *meta.State, name string, d *disks.Disk) string {
	first := targetName(a.defaultTarget(name))
	for n, target := 2, first; ; n, target = n+1, fmt.Sprintf("%s.%d", first, n) {
		if t := s.Target(target); t == nil || d != nil && s.LeftOnlyBy(d.ID, t) {
			return target
		}
	}
}

// checkRestricted refuses a LUN without a mask if every initiator would see it, or if the target shows its other LUNs only to some hosts.
func checkRestricted(t *exports.Target, disk string) error {
	why := "every initiator could read and write it"
	switch {
	case t.OpenToAll(exports.LUN{}):
	case t.Masked():
		why = "all hosts of that target would see it, although its other LUNs are masked"
	default:
		return nil
	}
	return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("disk %q is not exported through target %s, because %s", disk, t.Name, why),
		Advice: "name its hosts with `petal target map --allow`, or first restrict the target with `petal target acl`; to export it anyway, add --open"}
}

// checkLUNUnclaimed refuses a LUN to which the hosts of another disk may still send writes. lun may be nil.
func checkLUNUnclaimed(s *meta.State, disk meta.ID, target string, lun *uint16) error {
	if lun == nil || !s.Mistaken(disk, exports.Export{Target: target, LUN: *lun}) {
		return nil
	}
	return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("LUN %d of %s belonged to another disk that hosts may still be using", *lun, target),
		Advice: "omit --lun; or log those hosts out, and use `petal target map` with --force"}
}

// rulesFor returns the rules with which a request exports a disk through a target. They are nil if the target's own rules apply, or
// only the request's access list.
func (a admission) rulesFor(ctx context.Context, w exportRequest, target string, source *grant.Rules) (*grant.Rules, error) {
	if w.open && w.target == "" {
		return &grant.Rules{}, nil // so the target is deleted with the disk
	}
	if !w.names(source) && source != nil && !source.Closed { // they only say where the disk is offered, and the target has its own
		return nil, nil
	}
	return a.protectHosts(ctx, target, w.initiators, w.inherits(source))
}

// give exports a disk that was received, restored or taken over, unless it is in a target already. source may be nil.
func (a admission) give(ctx context.Context, w exportRequest, d *disks.Disk, source *grant.Rules) error {
	if w.host != "" {
		return a.giveToHost(ctx, w.host, d)
	}
	if len(a.node.State().Exports(d.ID)) > 0 {
		return nil
	}
	target, err := a.place(w, d.Name, d, source)
	var rules *grant.Rules
	if err == nil && target != "" {
		rules, err = a.rulesFor(ctx, w, target, source)
	}
	switch {
	case err != nil || target == "":
	case rules == nil && !w.names(source): // if the target has gone, a new one would be open
		_, err = a.node.Targets.MapLUN(ctx, target, d.Name, w.lun)
	case rules == nil:
		_, err = a.node.Targets.ExportDisk(ctx, target, d.Name, w.lun, w.initiators)
	default:
		_, err = a.node.Targets.ExportGuarded(ctx, target, d.Name, w.lun, rules)
	}
	if err == nil {
		a.report(ctx, w, d.Name, target, source, rules)
	}
	return notExported(d.Name, a.publish(ctx, err))
}

// report tells the caller what a disk has inherited, and which of its hosts cannot use it safely.
func (a admission) report(ctx context.Context, w exportRequest, disk, target string, source, rules *grant.Rules) {
	if w.host != "" || w.noExport && target == "" {
		return
	}
	if g := w.inherits(source); g != nil && (g.Closed || g.Restricts()) {
		warnInherited(ctx, disk, g)
	}
	warnNotInherited(ctx, disk, w.initiators, source, rules)
	a.warnMistaken(ctx, target, disk)
	a.warnWithoutCHAP(ctx, target, disk)
}

// notExported adds to an error that the disk exists. err may be nil.
func notExported(disk string, err error) error {
	if e, ok := errors.AsType[*api.Error](err); ok {
		return &api.Error{Kind: e.Kind, Code: e.Code, Message: fmt.Sprintf("disk %q is complete, but not exported: %s", disk, e.Message),
			Advice: e.Advice + "; " + adviceGive(disk)}
	}
	return err
}

// giveToHost gives a disk that a request has just made to a host, with CHAP. It does nothing if the host is empty.
func (a admission) giveToHost(ctx context.Context, host string, d *disks.Disk) error {
	if host == "" {
		return nil
	}
	_, err := a.api.ChangeHost(meta.BindNames(ctx, d), host, api.HostChange{AddDisks: []string{d.Name}, RequireCHAP: []string{d.Name}})
	if e, ok := errors.AsType[*api.Error](err); ok {
		return &api.Error{Kind: e.Kind, Code: e.Code, Message: fmt.Sprintf("disk %q exists, but host %s did not get it: %s", d.Name, host, e.Message),
			Advice: fmt.Sprintf("%s; then run `petal host set %s --add-disk %s`", cmp.Or(e.Advice, "check `petal status`"), host, d.Name)}
	}
	return err
}

// giveBack exports a disk that has returned from the trash as it was exported before, so that the saved logins of its hosts work again.
// before is a state in which the disk was in the trash.
func (a admission) giveBack(ctx context.Context, before *meta.State, d *disks.Disk) (err error) {
	ctx = meta.BindNames(context.WithoutCancel(ctx), d) // the request could not be repeated
	for _, x := range before.FormerExports(d.ID) {
		err = cmp.Or(err, a.exportAgain(ctx, d, x))
	}
	return notExported(d.Name, a.publish(ctx, err))
}

// exportAgain restores one export.
func (a admission) exportAgain(ctx context.Context, d *disks.Disk, x exports.FormerExport) error {
	rules, err := a.node.Targets.Inheritable(x.Guard)
	if err != nil || rules.Closed { // its hosts have been removed
		return err
	}
	if server.CallerOf(ctx).Role == api.Creator && !rules.Restricts() { // that role opens no disk
		return nil
	}
	s, target, lun := a.node.State(), x.Target, &x.LUN
	if t := s.Target(target); t != nil && !s.Left(d.ID, x.Export) && !a.fits(t, x.LUN, rules) {
		target, lun = a.ownTarget(s, d.Name, nil), nil
	}
	if checkLUNUnclaimed(s, d.ID, target, lun) != nil {
		lun = nil
	}
	if who := server.CallerOf(ctx); who.Narrow() && !a.api.Scope(who).Includes(server.Target, target) {
		return server.NeedsWideToken("exporting it through its former target", who)
	}
	if _, err := a.node.Targets.ExportGuarded(ctx, target, d.Name, lun, rules); err != nil {
		return err
	}
	if lun == nil {
		api.Warn(ctx, fmt.Sprintf("another disk has taken the place of disk %s, so its hosts must connect to it again, at target %s", d.Name, target))
	}
	return nil
}

// fits reports whether a target that was made while a disk was in the trash has its LUN free, and admits its hosts as before.
func (a admission) fits(t *exports.Target, lun uint16, rules *grant.Rules) bool {
	has, err := a.node.Targets.RulesOf(t)
	if err != nil || usesLUN(t, nil, &lun) {
		return false
	}
	return has.Equal(rules) || len(rules.Initiators) > 0 && t.NeedsCHAP() == (len(rules.Accounts) > 0) && a.node.Targets.CheckGuarded(t.Name, rules) == nil
}

// adviceGive returns the command that gives an existing disk to a host.
func adviceGive(disk string) string {
	return "`petal host set HOST --add-disk " + disk + "` gives it to a host, with CHAP"
}
