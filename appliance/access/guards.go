package access

import (
	"context"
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

// sourceRules returns the access rules of the disk that a new one is cloned or copied from, or nil. source may be empty.
func sourceRules(ctx context.Context, node *cluster.Node, source string) (g *grant.Rules, skipped []string, _ error) {
	if source == "" {
		return nil, nil, nil
	}
	if err := node.Sync(ctx); err != nil { // the source may have just been restricted through another node
		return nil, nil, apierr.From(err)
	}
	s := node.State()
	d := s.Disk(source)
	if d == nil {
		return nil, nil, apierr.From(disks.NoDisk(source))
	}
	g, skipped, err := node.Targets.GuardOf(s, d)
	return g, skipped, apierr.From(err)
}

// warnInherited reports the access rules that a new disk has inherited.
func warnInherited(ctx context.Context, disk string, g *grant.Rules) {
	switch {
	case g.Closed:
		api.Warn(ctx, fmt.Sprintf("disk %s is not exported, because it could not inherit access rules from its source; %s", disk, AdviceGive(disk)))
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

// StoredRules describes the access rules of a disk that is in no target. It is empty if there are none.
func StoredRules(node *cluster.Node, s *meta.State, d *disks.Disk) string {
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

// warnOpen reports the disks of a target that are open to every initiator, after a change of its rules.
func warnOpen(ctx context.Context, s *meta.State, target string) {
	t := s.Target(target)
	if t == nil {
		return
	}
	var open []string
	for _, l := range t.LUNs {
		if name := s.DiskByID(l.Disk).Name; t.OpenToAll(l) && !slices.Contains(open, name) {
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

// Audience returns the values of the fields Hosts, Open and CHAP of api.Disk.
func Audience(s *meta.State, d *disks.Disk) (names []string, open, chap bool) {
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
