package health

import (
	"cmp"
	"fmt"
	"slices"

	"petal/appliance/api"
	"petal/cluster/phrase"
	"petal/placement"
)

// finding is a condition of a placement, and applies to every disk that uses the placement. If buckets is not
// 0, the finding concerns that many buckets of each disk. Its message is then only the end of a sentence, and
// assessment.health adds a beginning such as `25% of disk "data"`.
type finding struct {
	api.Condition
	buckets int
	links   placement.Positions // the links that hold those buckets; set only by addPart
}

// interrupts reports whether hosts cannot use the part of the disk that the finding concerns.
func (f finding) interrupts() bool {
	return Code(f.Code) == diskUnavailable || Code(f.Code) == diskPartLost
}

type findings []finding

// add adds a condition, or merges it into an equal one. The result is valid until the next call.
func (all *findings) add(c api.Condition, buckets int) *finding {
	i := slices.IndexFunc(*all, func(f finding) bool { return f.Code == c.Code && f.Subject == c.Subject && f.Message == c.Message })
	if i < 0 {
		*all = append(*all, finding{Condition: c, buckets: buckets})
		return &(*all)[len(*all)-1]
	}
	f := &(*all)[i]
	f.buckets, f.Fixes = f.buckets+buckets, union(f.Fixes, c.Fixes)
	return f
}

// addPart adds a condition that applies to the part of a disk that is stored in link l.
func (all *findings) addPart(code Code, l *linkView, message string, fixes ...api.Fix) {
	fixes = slices.DeleteFunc(slices.Clone(fixes), func(f api.Fix) bool { return f == api.Fix{} }) // l.giveUp may be zero

	// Nodes in maintenance are expected back. If they are not, the end of their maintenance brings up the last resorts.
	// A drive that is only full returns too.
	if l.onlyInMaintenance() || slices.ContainsFunc(l.members, func(m memberView) bool { return m.noSpace && m.inSync }) {
		fixes = slices.DeleteFunc(fixes, func(f api.Fix) bool { return f.LosesData || f.Needs == api.NeedsMachine })
	}
	f := all.add(code.of(api.Subject{}, message, fixes...), l.buckets)
	f.links.Add(l.id.Position)
	for _, id := range l.similar {
		f.links.Add(id.Position)
	}
}

// union returns the elements of a, followed by those of b that a lacks. It does not modify a.
func union[T comparable](a, b []T) []T {
	for _, f := range b {
		if !slices.Contains(a, f) {
			a = append(slices.Clip(a), f)
		}
	}
	return a
}

// explain returns what is wrong with the links of a placement.
func explain(links []linkView) (all findings) {
	for _, l := range merged(links) {
		if !l.lacksCopies() {
			continue
		}
		for _, m := range l.members {
			all.explainMember(&l, m)
		}
		var fixes []api.Fix
		missing := len(l.names(func(m memberView) bool { return !m.coming })) < l.copies || slices.ContainsFunc(l.members, memberView.gone)
		switch coming := l.names(func(m memberView) bool { return m.coming }); {
		case l.waits() && l.isServed(""):
			fixes = append(fixes, l.giveUp)
		case l.waits():
		case slices.ContainsFunc(l.members, func(m memberView) bool { return m.coming && m.up() }):
			for _, m := range l.members {
				if m.coming && m.up() {
					fixes = union(fixes, []api.Fix{cmp.Or(m.freeSpace, fix("wait: the missing copies are being made", ""))})
				}
			}
		case len(coming) == 0 && missing && !l.spare && l.hasSource():
			fixes = append(fixes, l.makeRoom)
		}
		if l.isServed("") || fixes != nil {
			all.addPart(diskLacksCopies, &l, "has fewer current copies than it should", fixes...)
		}
		if !l.isServed("") && !all.explainLost(&l) {
			all.explainUnavailable(&l)
		}
	}
	for i := range links {
		all.explainShards(&links[i])
	}
	return all
}

// explainMember adds the reason why a member does not serve its copy.
func (all *findings) explainMember(l *linkView, m memberView) {
	progress := look("wait; you can watch the progress on "+m.name, "petal status")
	switch {
	case m.coming:
	case m.lost:
		c := nodeLost.of(m.node, m.name+" is permanently lost and is no longer a member of the cluster")
		if l.spare && l.hasSource() && !l.waits() {
			c.Fixes = append(c.Fixes, fix("wait until other nodes have rebuilt the copies of "+m.name, ""))
		}
		all.add(c, 0)
	case !m.up():
		all.add(m.outage(l.hasSource() && l.shards.isServed(""), l.spare && !l.waits()), 0)
	case !m.inSync && !l.hasSource():
		all.add(nodeCatchingUp.of(m.node, m.name+" is up but has missed writes, and all nodes that have those writes are down"), 0)
	case m.freeSpace != api.Fix{} && l.isServed("") && !l.waits():
		all.add(nodeCatchingUp.of(m.node, m.name+" is up but has missed writes, and its brick may be too full to copy them", m.freeSpace), 0)
	case !m.inSync:
		all.add(nodeCatchingUp.of(m.node, m.name+" is up but has missed writes, and is about to copy them", progress), 0)
	case m.filling && l.isServed("") && !l.waits():
		all.add(nodeCatchingUp.of(m.node, m.name+" is copying the blocks that it has missed", progress), 0)
	}
}

// explainUnavailable adds the condition of a link that is not served. The condition names the nodes that hold
// the link's data.
func (all *findings) explainUnavailable(l *linkView) {
	if partial, rest := l.onlyPartial(); partial != "" {
		others := phrase.Or(rest)
		if l.hasSource() {
			all.addPart(diskUnavailable, l, fmt.Sprintf("is partly unavailable: the blocks that %s has not copied yet are only on %s", partial, others),
				fix("bring "+phrase.Or(l.outages(rest...))+" back into service", ""), l.giveUp,
				l.keepPartial("if "+phrase.And(rest)+" will never return, ", partial))
		} else {
			all.addPart(diskUnavailable, l,
				fmt.Sprintf("is unavailable: only %s has the latest writes, and the blocks that it had not copied yet are on %s", partial, others),
				fix(fmt.Sprintf("bring both %s and %s back into service", l.outages(partial)[0], phrase.Or(l.outages(rest...))), ""),
				l.giveUp, l.keepOlder("if "+partial+" will never return, ", rest[0]))
		}
		return
	}
	current := l.names(func(m memberView) bool { return !m.coming && m.inSync })
	older := l.names(func(m memberView) bool { return !m.coming && !m.inSync && !m.blank })
	state := "down"
	if slices.ContainsFunc(l.members, func(m memberView) bool { return m.inSync && m.down.IsZero() }) {
		state = "out of service"
	}
	n, who := len(current), phrase.And(current)
	fixes := []api.Fix{fix("bring "+phrase.Or(l.outages(current...))+" back into service", ""), l.giveUp}
	if len(older) > 0 && state == "down" { // petal refuses to force a link while the node with its current copy is up
		fixes = append(fixes, l.keepOlder("if "+who+" will never return, ", older[0]))
	}
	all.addPart(diskUnavailable, l, fmt.Sprintf("is unavailable: its only current %s on %s, which %s %s",
		phrase.Pick(n, "copy is", "copies are"), who, phrase.Pick(n, "is", "are"), state), fixes...)
}

// explainLost adds the condition of a link whose complete copies are all permanently lost, and returns true.
// For any other link it adds nothing and returns false.
func (all *findings) explainLost(l *linkView) bool {
	var had, older []string
	partial := ""
	for _, m := range l.members {
		switch {
		case m.lost && (m.inSync || !m.blank):
			had = append(had, m.name)
		case m.isComplete():
			return false
		case m.inSync:
			partial = m.name
		case !m.blank && !m.lost:
			older = append(older, m.name)
		}
	}
	switch who := phrase.And(had); {
	case len(had) == 0 || partial != "" && len(older) > 0:
		return false
	case partial != "":
		all.addPart(diskPartLost, l, fmt.Sprintf("is partly lost: the blocks that %s had not copied yet were only on %s", partial, who),
			l.giveUp, l.keepPartial("", partial))
	case len(older) > 0:
		all.addPart(diskPartLost, l, "has lost its latest writes, which were only on "+who, l.giveUp, l.keepOlder("", older[0]))
	default:
		all.addPart(diskPartLost, l, "is lost: it was only on "+who, l.giveUp)
	}
	return true
}

// keepOlder returns the fix that serves a copy that has missed writes. The parameter when is a prefix for the
// fix's description.
func (l *linkView) keepOlder(when, node string) api.Fix {
	return lossyFix(fmt.Sprintf("%suse the older copy on %s; this loses the writes since %s, and any blocks that it had not copied by then",
		when, node, localTime(l.degraded)), l.forceCommand(node))
}

// keepPartial returns the fix that serves a copy that lacks blocks. The parameter when is a prefix for the fix's
// description.
func (l *linkView) keepPartial(when, node string) api.Fix {
	return lossyFix(fmt.Sprintf("%sgive up the blocks that %s has not copied", when, node), l.forceCommand(node))
}

func (l *linkView) forceCommand(node string) string {
	command := "petal cluster link force " + l.id.String()
	for _, id := range l.similar {
		command += " " + id.String()
	}
	return command + " --copy-on " + node + " --accept-loss"
}

// explainShards adds what is wrong with the shard places of a link.
func (all *findings) explainShards(l *linkView) {
	v := &l.shards
	if !v.lacks() {
		return
	}
	var fixes []api.Fix
	rebuild := fix("wait: the missing shards are being rebuilt", "")
	if !v.survives("") {
		rebuild = fix("petal rebuilds only the data that has enough shards, and lists the rest in `petal status`; "+
			"when this condition has ended, restore the listed ranges from a backup", "")
	}
	for _, p := range v.places {
		switch {
		case p.serves():
			continue
		case p.up():
			all.add(nodeCatchingUp.of(p.node, p.name+" lacks some of its shards"), 0)
		case !p.lost:
			all.add(p.outage(v.isServed(""), v.spare && !l.waits()), 0)
		}
		if l.waits() {
			fixes = []api.Fix{l.giveUp}
		} else if p.up() || p.to != "" {
			fixes = union(fixes, []api.Fix{cmp.Or(p.freeSpace, rebuild)})
		} else if p.gone() && !v.spare {
			fixes = union(fixes, []api.Fix{v.makeRoom})
		}
	}
	switch {
	case v.isServed(""):
		all.addPart(diskLacksShards, l, "lacks shards: reads are slower because they must reconstruct the data, and new data stays mirrored", fixes...)
	case v.survives(""):
		all.addPart(diskUnavailable, l, "is partly unavailable: too few shards of its erasure-coded data are on nodes that are up",
			fix("bring back the nodes and bricks that are out of service", ""), l.giveUp)
	default:
		all.addPart(diskPartLost, l, "has too few shards left, so some or all of that part may be lost: "+
			"hosts get an I/O error when they read data that cannot be rebuilt", fixes...)
	}
}
