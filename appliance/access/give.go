package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/cluster"
	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/phrase"
)

// Every request that makes or restores a disk says in the same way who gets it, and nobody else does. It calls Admission.Check before
// it changes anything, and Admission.Give when the disk is complete. Each export is one command of the cluster state, which maps the
// disk together with its rules. An interruption therefore leaves a disk that nobody can use, and never an open one.

// Request says who gets a disk. If it names nobody, the disk inherits the rules of its source, or is not exported if there are none.
type Request struct {
	Host       string // excludes all other fields
	Initiators []string
	Open       bool
	NoExport   bool

	Target string  // empty for a target of the disk's own
	LUN    *uint16 // nil for the lowest free LUN
}

// Check validates a request for the given disks, which need not exist yet, and normalizes its names.
func (a Admission) Check(ctx context.Context, w *Request, all ...*disks.Disk) (err error) {
	switch {
	case w.Host != "" && (len(w.Initiators) > 0 || w.Open || w.NoExport || w.Target != "" || w.LUN != nil):
		return &api.Error{Kind: api.Invalid, Message: "a disk for a host gets its own target, with the access rules of that host",
			Advice: "omit the field `host`, or omit the fields `initiators`, `open`, `no_export`, `target`, `lun` and `replica`"}
	case w.Open && (w.NoExport || len(w.Initiators) > 0):
		return &api.Error{Kind: api.Invalid, Message: "a disk that is open to every initiator must be exported and cannot be restricted",
			Advice: "omit the field `open`, or omit the fields `initiators` and `no_export`"}
	}
	if err := a.CheckHost(ctx, w.Host); err != nil {
		return err
	}
	if w.Target != "" { // its rules may have just been changed through another node
		if err := a.node.Sync(ctx); err != nil {
			return apierr.From(err)
		}
	}
	w.Host, w.Target = Name(w.Host), Name(w.Target)
	if w.Initiators, err = a.hostList(ctx, w.Initiators); err != nil {
		return err
	}
	s := a.node.State()
	for _, d := range all {
		if err := checkUsableBy(s, append([]string{w.Host}, a.asHosts(ctx, s, w.Initiators)...), d); err != nil {
			return err
		}
	}
	return nil
}

// CheckHost returns an error unless the name is empty, or that of a host which can get a new disk.
func (a Admission) CheckHost(ctx context.Context, host string) error {
	if host == "" {
		return nil
	}
	if err := a.node.Sync(ctx); err != nil { // the host may have just been added through another node
		return apierr.From(err)
	}
	s := a.node.State()
	if err := s.CheckSupported(change.RequiredCHAP); err != nil {
		return &api.Error{Kind: api.Invalid, Message: "a disk cannot be made for a host in one step: " + err.Error(),
			Advice: "until then, name no host and do not export the disk; " + AdviceGive("DISK")}
	}
	_, err := FindHost(s, host)
	return err
}

// inherits returns the rules that a disk gets from its source, which has the rules g. That is nil if the request names others.
func (w Request) inherits(g *grant.Rules) *grant.Rules {
	if w.Open || len(w.Initiators) > 0 {
		return nil
	}
	return g
}

// names reports whether a request, or the rules of the disk's source, say who gets the disk.
func (w Request) names(source *grant.Rules) bool {
	return w.Open || len(w.Initiators) > 0 || source.Restricts()
}

// place returns the target through which a request exports a disk. It returns "" if the request names a host, or if the disk stays
// unexported. d is nil for a disk that does not exist yet, and source may be nil.
func (a Admission) place(w Request, name string, d *disks.Disk, source *grant.Rules) (string, error) {
	s, named := a.node.State(), w.names(source)
	if w.Host != "" || w.Target == "" && (w.NoExport || !named && w.LUN == nil) {
		return "", nil
	}
	target := cmp.Or(w.Target, a.ownTarget(s, name, d))
	if !named && (source == nil || !source.Closed) { // the cluster refuses rules that are Closed
		if err := checkRestricted(cmp.Or(s.Target(target), &exports.Target{Name: target}), name); err != nil {
			return "", err
		}
	}
	return target, checkLUNUnclaimed(s, cmp.Or(d, &disks.Disk{}).ID, target, w.LUN)
}

// ownTarget returns the name for a disk's own target. That is IQN_BASE:NAME, with a number if such a target exists, because its hosts
// would get the disk. A disk does return to the target that it has left empty. d is nil for a disk that does not exist yet.
func (a Admission) ownTarget(s *meta.State, name string, d *disks.Disk) string {
	first := Name(a.DefaultTarget(name))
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
func (a Admission) rulesFor(ctx context.Context, w Request, target string, source *grant.Rules) (*grant.Rules, error) {
	if w.Open && w.Target == "" {
		return &grant.Rules{}, nil // so the target is deleted with the disk
	}
	if !w.names(source) && source != nil && !source.Closed { // they only say where the disk is offered, and the target has its own
		return nil, nil
	}
	return a.protectHosts(ctx, target, w.Initiators, w.inherits(source))
}

// Prepare adds the export of a request to a disk that is about to be created. The caller must call finish once it has published the disk.
func (a Admission) Prepare(ctx context.Context, w Request, spec *cluster.DiskSpec) (finish func(*disks.Disk) error, _ error) {
	source, skipped, err := sourceRules(ctx, a.node, spec.FromDisk)
	if err != nil {
		return nil, err
	}
	if spec.Target, err = a.place(w, spec.Name, nil, source); err != nil {
		return nil, err
	}
	spec.LUN, spec.ACL, spec.Guard = w.LUN, w.Initiators, source // a disk without a target stores the rules
	if spec.Target != "" {
		if spec.Guard, err = a.rulesFor(ctx, w, spec.Target, source); err != nil {
			return nil, err
		}
		spec.TargetExists = !w.names(source) // a new target would be open
	}
	return func(d *disks.Disk) error {
		if spec.Target != "" && w.inherits(source) != nil && len(skipped) > 0 {
			api.Warn(ctx, fmt.Sprintf("disk %s is exported by several targets with different access rules; disk %s does not inherit the rules of %s",
				spec.FromDisk, d.Name, phrase.Some(skipped)))
		}
		a.report(ctx, w, d.Name, spec.Target, source, spec.Guard)
		return a.GiveToHost(ctx, w.Host, d)
	}, nil
}

// CheckPlace returns the reason why Give would refuse a disk that does not exist yet, or nil. source may be nil.
func (a Admission) CheckPlace(w Request, name string, source *grant.Rules) error {
	_, err := a.place(w, name, nil, source)
	return err
}

// Give exports a disk that was received, restored or taken over, unless it is in a target already. source may be nil.
func (a Admission) Give(ctx context.Context, w Request, d *disks.Disk, source *grant.Rules) error {
	if w.Host != "" {
		return a.GiveToHost(ctx, w.Host, d)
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
		_, err = a.node.Targets.MapLUN(ctx, target, d.Name, w.LUN)
	case rules == nil:
		_, err = a.node.Targets.ExportDisk(ctx, target, d.Name, w.LUN, w.Initiators)
	default:
		_, err = a.node.Targets.ExportGuarded(ctx, target, d.Name, w.LUN, rules)
	}
	if err == nil {
		a.report(ctx, w, d.Name, target, source, rules)
	}
	return notExported(d.Name, a.Publish(ctx, err))
}

// report tells the caller what a disk has inherited, and which of its hosts cannot use it safely.
func (a Admission) report(ctx context.Context, w Request, disk, target string, source, rules *grant.Rules) {
	if w.Host != "" || w.NoExport && target == "" {
		return
	}
	if g := w.inherits(source); g != nil && (g.Closed || g.Restricts()) {
		warnInherited(ctx, disk, g)
	}
	warnNotInherited(ctx, disk, w.Initiators, source, rules)
	a.warnMistaken(ctx, target, disk)
	a.warnWithoutCHAP(ctx, target, disk)
}

// notExported adds to an error that the disk exists. err may be nil.
func notExported(disk string, err error) error {
	if e, ok := errors.AsType[*api.Error](err); ok {
		return &api.Error{Kind: e.Kind, Code: e.Code, Message: fmt.Sprintf("disk %q is complete, but not exported: %s", disk, e.Message),
			Advice: e.Advice + "; " + AdviceGive(disk)}
	}
	return err
}

// GiveToHost gives a disk that a request has just made to a host, with CHAP. It does nothing if the host is empty.
func (a Admission) GiveToHost(ctx context.Context, host string, d *disks.Disk) error {
	if host == "" {
		return nil
	}
	_, err := hosts(a).ChangeHost(meta.BindNames(ctx, d), host, api.HostChange{AddDisks: []string{d.Name}, RequireCHAP: []string{d.Name}})
	if e, ok := errors.AsType[*api.Error](err); ok {
		return &api.Error{Kind: e.Kind, Code: e.Code, Message: fmt.Sprintf("disk %q exists, but host %s did not get it: %s", d.Name, host, e.Message),
			Advice: fmt.Sprintf("%s; then run `petal host set %s --add-disk %s`", cmp.Or(e.Advice, "check `petal status`"), host, d.Name)}
	}
	return err
}

// GiveBack exports a disk that has returned from the trash as it was exported before, so that the saved logins of its hosts work again.
// before is a state in which the disk was in the trash.
func (a Admission) GiveBack(ctx context.Context, before *meta.State, d *disks.Disk) (err error) {
	ctx = meta.BindNames(context.WithoutCancel(ctx), d) // the request could not be repeated
	for _, x := range before.FormerExports(d.ID) {
		err = cmp.Or(err, a.exportAgain(ctx, d, x))
	}
	return notExported(d.Name, a.Publish(ctx, err))
}

// exportAgain restores one export.
func (a Admission) exportAgain(ctx context.Context, d *disks.Disk, x exports.FormerExport) error {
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
	if who := server.CallerOf(ctx); who.Narrow() && !a.Scope(who).Includes(server.Target, target) {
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
func (a Admission) fits(t *exports.Target, lun uint16, rules *grant.Rules) bool {
	has, err := a.node.Targets.RulesOf(t)
	if err != nil || usesLUN(t, nil, &lun) {
		return false
	}
	return has.Equal(rules) || len(rules.Initiators) > 0 && t.NeedsCHAP() == (len(rules.Accounts) > 0) && a.node.Targets.CheckGuarded(t.Name, rules) == nil
}

// AdviceGive returns the command that gives an existing disk to a host.
func AdviceGive(disk string) string {
	return "`petal host set HOST --add-disk " + disk + "` gives it to a host, with CHAP"
}

// warnMistaken warns if hosts may mistake a newly exported disk for an earlier one. That happens only if the target has no other LUN left.
func (a *core) warnMistaken(ctx context.Context, target, disk string) {
	state := a.node.State()
	d := state.Disk(disk)
	if d == nil {
		return
	}
	for _, x := range state.Exports(d.ID) {
		if x.Target == target && state.Mistaken(d.ID, x) {
			api.Warn(ctx, fmt.Sprintf("LUN %d of %s belonged to another disk that hosts may still be using: "+
				"a host that reconnects would write to disk %q as if it were the old disk; log such hosts out first", x.LUN, x.Target, disk))
		}
	}
}
