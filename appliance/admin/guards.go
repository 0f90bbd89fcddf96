package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/cluster"
	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/phrase"
)

// exportRequest specifies how to export a new disk. If the field initiators is empty and the field open is
// false, the disk inherits the access rules of its source.
type exportRequest struct {
	target     string  // empty for the disk's default target
	lun        *uint16 // nil for the lowest free LUN
	initiators []string
	open       bool
}

func checkOpen(open, noExport bool, initiators []string) error {
	if open && (noExport || len(initiators) > 0) {
		return &api.Error{Kind: api.Invalid, Message: "a disk that is open to every initiator must be exported and cannot be restricted",
			Advice: "omit the field `open`, or omit the fields `initiators` and `no_export`"}
	}
	return nil
}

// inherits returns the access rules that the new disk gets from its source. Normally the result is g, which
// holds the rules of the source. If the request lists initiators or opens the disk to all, the result is nil.
func (w exportRequest) inherits(g *grant.Rules) *grant.Rules {
	if w.open || len(w.initiators) > 0 {
		return nil
	}
	return g
}

// warnNotInherited names the protection that a new disk lacks because the initiators in its request have replaced the
// rules of its source. Either set of rules may be nil.
func warnNotInherited(ctx context.Context, disk string, initiators []string, source, rules *grant.Rules) {
	if source == nil || len(initiators) == 0 {
		return
	}
	var lacks, commands []string
	if len(source.Accounts) > 0 && (rules == nil || len(rules.Accounts) == 0) {
		lacks, commands = append(lacks, "CHAP accounts"), append(commands, "`petal target chap`")
	}
	if len(source.Subnets) > 0 {
		lacks, commands = append(lacks, "subnets"), append(commands, "`petal target acl`")
	}
	if len(lacks) > 0 {
		api.Warn(ctx, fmt.Sprintf("disk %s is restricted to the initiators that you gave, and does not inherit the %s of its source; set them with %s",
			disk, phrase.And(lacks), phrase.And(commands)))
	}
}

// inheritGuard gives a clone or a copy the access rules of its source. If the rules admit nobody
// (Guard.Closed), it removes the default target from spec, so that the disk is not exported.
// It returns the rules of the source if the disk is to be exported.
func inheritGuard(ctx context.Context, node *cluster.Node, spec *cluster.DiskSpec, d api.NewDisk) (*grant.Rules, error) {
	if err := checkOpen(d.Open, d.NoExport, d.Initiators); err != nil || spec.FromDisk == "" {
		return nil, err
	}
	if err := node.Sync(ctx); err != nil { // the source may have just been restricted through another node
		return nil, apierr.From(err)
	}
	s := node.State()
	source := s.Disk(spec.FromDisk)
	if source == nil {
		return nil, apierr.From(disks.NoDisk(spec.FromDisk))
	}
	g, skipped, err := node.Targets.GuardOf(s, source)
	if spec.Guard = g; err != nil || spec.Target == "" {
		return nil, apierr.From(err)
	}
	spec.Guard = exportRequest{initiators: spec.ACL, open: d.Open}.inherits(g)
	if spec.Guard != nil && len(skipped) > 0 {
		api.Warn(ctx, fmt.Sprintf("disk %s is exported by several targets with different access rules; disk %s does not inherit the rules of %s",
			source.Name, d.Name, phrase.Some(skipped)))
	}
	if spec.Guard != nil && g.Closed && d.Target == "" {
		spec.Target = ""
	}
	return g, nil
}

// exportDisk maps a disk that was received or taken over to a target, unless it is in a target already. g
// holds the access rules of the disk's source, and may be nil. If the disk inherits rules that admit nobody,
// exportDisk skips the mapping, unless w names a target.
func (a *core) exportDisk(ctx context.Context, name string, w exportRequest, g *grant.Rules) error {
	state := a.node.State()
	d := state.Disk(name)
	if d == nil || len(state.Exports(d.ID)) > 0 {
		return nil
	}
	target := cmp.Or(targetName(w.target), a.defaultTarget(name))
	source := g
	g = w.inherits(source)
	rules, err := a.admit.protectHosts(ctx, target, w.initiators, g)
	switch {
	case err != nil:
	case rules == nil:
		_, err = a.node.Targets.ExportDisk(ctx, target, name, w.lun, w.initiators)
	case !rules.Closed || w.target != "":
		_, err = a.node.Targets.ExportGuarded(ctx, target, name, w.lun, rules)
	}
	if err == nil {
		warnInherited(ctx, name, g)
		warnNotInherited(ctx, name, w.initiators, source, rules)
		a.warnAboutExport(ctx, target, name)
		a.admit.warnWithoutCHAP(ctx, target, name)
	}
	err = a.publish(ctx, err)
	if e, ok := errors.AsType[*api.Error](err); ok {
		return &api.Error{Kind: e.Kind, Code: e.Code, Message: fmt.Sprintf("disk %q is complete, but not exported: %s", name, e.Message),
			Advice: e.Advice + "; " + adviceGive(name)}
	}
	return err
}

// warnInherited reports the access rules that a new disk has inherited. g may be nil.
func warnInherited(ctx context.Context, disk string, g *grant.Rules) {
	switch {
	case g == nil:
	case g.Closed:
		api.Warn(ctx, fmt.Sprintf("disk %s is not exported, because it could not inherit access rules from its source; %s", disk, adviceGive(disk)))
	default:
		api.Warn(ctx, fmt.Sprintf("disk %s has the access rules of its source: %s", disk, describeGuard(g)))
	}
}

// describeGuard describes access rules without their secrets.
func describeGuard(g *grant.Rules) string {
	if g.Closed {
		return "no initiator"
	}
	words := []string{"any initiator"}
	if len(g.Initiators) > 0 {
		words[0] = "only " + phrase.And(phrase.First(3, g.Initiators))
	}
	if len(g.Accounts) > 0 {
		words = append(words, "with CHAP")
	}
	if len(g.Subnets) > 0 {
		words = append(words, "from "+phrase.Count(len(g.Subnets), "subnet"))
	}
	if len(g.Nodes)+len(g.PortalGroups) > 0 {
		words = append(words, "only at some portals")
	}
	return strings.Join(words, ", ")
}

// storedRules describes the access rules of a disk that is in no target. It is empty if there are none.
func storedRules(node *cluster.Node, s *meta.State, d *disks.Disk) string {
	if len(s.Exports(d.ID)) > 0 {
		return ""
	}
	g, _, err := node.Targets.GuardOf(s, d)
	switch {
	case err != nil:
		return err.Error()
	case g == nil:
		return ""
	}
	return describeGuard(g)
}

// warnNotApplied warns if mapping a disk to a target has dropped some of the disk's stored access rules. That
// is the case if the rules had a list of initiators, CHAP accounts or subnets, and the target has no
// restriction of that kind.
func warnNotApplied(ctx context.Context, before, after *meta.State, target, disk string) {
	d, t := before.Disk(disk), after.Target(target)
	if d == nil || t == nil || len(before.Exports(d.ID)) > 0 {
		return
	}
	masked := slices.ContainsFunc(t.LUNs, func(l exports.LUN) bool { return l.Disk == d.ID && len(l.Mask) > 0 })
	var lacks []string
	for _, g := range before.Guards(d.ID) {
		if (g.Closed || len(g.ACL) > 0) && len(t.ACL) == 0 && !masked {
			lacks = append(lacks, "no list of initiators")
		}
		if len(g.Secrets()) > 0 && len(t.Secrets()) == 0 {
			lacks = append(lacks, "no CHAP accounts")
		}
		if len(g.Subnets) > 0 && len(t.Subnets) == 0 {
			lacks = append(lacks, "no subnets")
		}
	}
	if len(lacks) > 0 {
		api.Warn(ctx, fmt.Sprintf("the stored access rules of disk %s are not applied: target %s has %s; "+
			"set them with `petal target acl` and `petal target chap`", disk, target, phrase.And(lacks)))
	}
}

// warnOpen warns about those disks in a target that are open to every initiator. If the argument disk is not
// empty, warnOpen checks only that disk.
func warnOpen(ctx context.Context, s *meta.State, target, disk string) {
	t := s.Target(target)
	if t == nil {
		return
	}
	var open []string
	for _, l := range t.LUNs {
		if name := s.DiskByID(l.Disk).Name; t.OpenToAll(l) && (disk == "" || name == disk) && !slices.Contains(open, name) {
			open = append(open, name)
		}
	}
	if len(open) > 0 {
		api.Warn(ctx, fmt.Sprintf("%s open to every initiator: `petal host set HOST --add-disk %s` restricts access to a host, with CHAP; "+
			"`petal host add` adds the host", phrase.Named("disk", open)+" "+phrase.Pick(len(open), "is", "are"), strings.Join(open, ",")))
	}
}

// maxAudience limits api.Disk.Hosts, so that a list of thousands of disks stays small.
const maxAudience = 64

// describeAudience returns the values of the fields Hosts, Open and CHAP of api.Disk.
func describeAudience(s *meta.State, d *disks.Disk) (names []string, open, chap bool) {
	chap, unnamed := len(s.Exports(d.ID)) > 0, false
	for _, x := range s.Exports(d.ID) {
		t := s.Target(x.Target)
		l := t.LUNs[slices.IndexFunc(t.LUNs, func(l exports.LUN) bool { return l.Number == x.LUN })]
		users, anyone := t.UsersOf(l, &exports.InitiatorGroup{})
		if len(l.Mask) > 0 {
			users = s.Admitted(t, users)
		}
		names, unnamed = append(names, users...), unnamed || anyone
		open, chap = open || t.OpenToAll(l), chap && t.NeedsCHAP()
	}
	if unnamed { // the names do not restrict the disk
		return nil, open, chap
	}
	slices.Sort(names)
	names = slices.Compact(names)
	return slices.Clone(names[:min(len(names), maxAudience)]), open, chap
}
