package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/placement"
)

// linkView holds what a disk's health needs to know about one of its links.
type linkView struct {
	id       placement.LinkID
	alike    []placement.LinkID // other links of the disk with the same members: see merged
	buckets  int                // how many of the placement.Buckets belong to it
	copies   int                // how many its scheme requires
	degraded time.Time
	spare    bool // a node is up that could take over a lost copy
	members  []memberView
	shards   shardsView
}

type memberView struct {
	name     string
	down     time.Time // since when it is down; zero if it is up
	replaced time.Time // when its copy will be made anew elsewhere if it stays down; zero if it won't be
	inSync   bool
	filling  bool      // in sync, but blocks are missing
	coming   bool      // it was added, and has never had all data
	blank    bool      // it has no usable data
	failed   time.Time // when its brick failed; zero if it has not
	brick    string    // the path of that brick, if the node has several
	lost     bool      // lost for good, because it is no member any more
}

// up reports whether the member can serve its copy.
func (m memberView) up() bool { return m.down.IsZero() && m.failed.IsZero() && !m.lost }

// gone reports whether the member is down or lost.
func (m memberView) gone() bool { return !m.down.IsZero() || m.lost }

// isComplete reports whether the member's own copy has every acknowledged write.
func (m memberView) isComplete() bool { return m.inSync && !m.filling }

// serves reports whether the member has everything and is up.
func (m memberView) serves() bool { return m.isComplete() && m.up() }

// holders returns the link's members and shard places.
func (l *linkView) holders() []memberView {
	all := slices.Clip(l.members)
	for _, p := range l.shards.places {
		all = append(all, p.memberView)
	}
	return all
}

func (l *linkView) has(name string) bool {
	return slices.ContainsFunc(l.members, func(m memberView) bool { return m.name == name })
}

// lacksCopies reports whether the link has fewer copies than it should. While data moves, the
// link has an extra member, which does not count as missing.
func (l *linkView) lacksCopies() bool {
	return l.countNodes(memberView.serves) < l.copies
}

// countNodes counts the nodes with such members. A node may have the link on two bricks while it
// moves between them; that counts as one copy.
func (l *linkView) countNodes(such func(memberView) bool) int {
	names := map[string]bool{}
	for _, m := range l.members {
		if such(m) {
			names[m.name] = true
		}
	}
	return len(names)
}

// names returns the links in the form that `petal link force` accepts.
func (l *linkView) names() string {
	text := l.id.String()
	for _, id := range l.alike {
		text += " " + id.String()
	}
	return text
}

// String names the link, or the links, for use in a sentence.
func (l *linkView) String() string { return someLinks(strings.Fields(l.names())) }

// someLinks names links for use in a sentence. If there are more than two, it names two of them.
func someLinks(names []string) string {
	switch n := len(names); n {
	case 1:
		return "link " + names[0]
	case 2:
		return fmt.Sprintf("links %s and %s", names[0], names[1])
	default:
		return fmt.Sprintf("links %s, %s and %d more", names[0], names[1], n-2)
	}
}

// merged combines links with the same members, because the same sentences apply to them. A disk
// may have hundreds of links, but few different kinds.
func merged(links []linkView) (out []linkView) {
	same := func(a, b []memberView) bool {
		return len(a) == len(b) && !slices.ContainsFunc(a, func(m memberView) bool { return !slices.Contains(b, m) })
	}
	for _, l := range links {
		i := slices.IndexFunc(out, func(o linkView) bool { return o.copies == l.copies && o.spare == l.spare && same(o.members, l.members) })
		if i < 0 {
			out = append(out, l)
			continue
		}
		o := &out[i]
		o.alike, o.buckets, o.degraded = append(o.alike, l.id), o.buckets+l.buckets, Earlier(o.degraded, l.degraded)
	}
	return out
}

// isServed reports whether the whole link is served if the node called without fails. If without
// is empty, no node fails.
func (l *linkView) isServed(without string) bool {
	if slices.ContainsFunc(l.members, func(m memberView) bool { return m.up() && m.name != without && m.isComplete() }) {
		return true
	}
	if _, gone := l.onlyPartial(); without != "" || len(gone) > 0 {
		return false
	}
	// A member that lacks blocks gets them from another member, unless no member has them any more.
	return slices.ContainsFunc(l.members, func(m memberView) bool { return m.up() && m.inSync && !m.coming })
}

// onlyPartial returns the only member in sync, if blocks are missing there, and the members out
// of sync that may have these blocks. Until one of them is back, the blocks can't be served.
func (l *linkView) onlyPartial() (who string, gone []string) {
	for _, m := range l.members {
		switch {
		case m.inSync && m.filling && who == "":
			who = m.name
		case m.inSync:
			return "", nil
		case !m.blank:
			gone = append(gone, m.name)
		}
	}
	if who == "" || len(gone) == 0 {
		return "", nil
	}
	return who, gone
}

// hasSource reports whether a member is up from which others can copy what they missed.
func (l *linkView) hasSource() bool {
	return slices.ContainsFunc(l.members, func(m memberView) bool { return m.inSync && m.up() && !m.coming })
}

// viewLinks returns the links that hold a disk.
func viewLinks(s *meta.State, gmap uint32) []linkView {
	g := s.GMap(gmap)
	if g == nil {
		return nil
	}
	homes := slices.DeleteFunc(s.DataNodes(), func(v *meta.Node) bool { return v.Draining || !v.Down.IsZero() || v.Fullest() > 80 })
	views := make([]linkView, g.NumLinks)
	for b := range g.Table {
		views[g.Table[b]].buckets++
	}
	for p := range views {
		v := &views[p]
		v.id = placement.LinkID{GMap: g.ID, Position: uint32(p)}
		l := s.LinkInfo(v.id)
		v.degraded, v.copies, v.shards = l.Degraded, g.Copies, viewShards(s, v.id, homes)
		for m, id := range l.Members() {
			view := viewBrick(s, placement.Brick{Server: id, Number: l.Bricks[m]})
			view.inSync, view.filling, view.blank, view.coming = l.InSync.Has(m), l.Filling.Has(m), l.Blank.Has(m), l.Coming.Has(m)
			v.members = append(v.members, view)
		}
		v.spare = slices.ContainsFunc(homes, func(h *meta.Node) bool { return !slices.Contains(l.Nodes, h.ID) })
	}
	return slices.DeleteFunc(views, func(v linkView) bool { return v.buckets == 0 })
}

// viewBrick returns what a member's view says about its brick and its node.
func viewBrick(s *meta.State, b placement.Brick) memberView {
	srv := s.Node(b.Server)
	if srv == nil {
		return memberView{name: s.NameOf(b.Server), lost: true}
	}
	view := memberView{name: s.NameOf(b.Server), down: srv.Down, failed: srv.Brick(b.Number).Failed}
	if !srv.Down.IsZero() && !srv.Maintenance {
		view.replaced = replaced(s, srv)
	}
	if len(srv.Further) > 0 && !view.failed.IsZero() {
		view.brick = srv.Brick(b.Number).Path
	}
	return view
}

// healthOf derives a disk's health from its links.
func healthOf(links []linkView) api.Health {
	h := api.Health{State: "healthy", Served: 100}
	lost := 0
	for i := range links {
		l := &links[i]
		if !l.lacksCopies() && !l.shards.lacks() {
			continue
		}
		h.State = worse(h.State, "degraded")
		since := l.degraded
		for _, m := range l.holders() {
			since = Earlier(Earlier(since, m.down), m.failed)
		}
		if !l.isServed("") || !l.shards.isServed("") {
			h.State = worse(h.State, "unavailable")
			lost += l.buckets
		}
		if !since.IsZero() && (h.Since == nil || since.Before(*h.Since)) {
			h.Since = &since
		}
	}
	h.Served = 100 - Percent(lost)
	h.Why, h.Fix = reasons(links)
	h.Risks = risks(links)
	return h
}

// knownHealth limits a disk's health to what a node can know. Without a majority, the node's
// state may be old.
func knownHealth(h api.Health, quorum bool) api.Health {
	if quorum {
		return h
	}
	why := "this node hears from no majority of the voters, so the disk's present state is unknown; the last known state is " + h.State
	return api.Health{State: "unknown", Served: h.Served, Since: h.Since, Why: append([]string{why}, h.Why...), Fix: []string{"ask another node; `petal status` says what this one lacks"}}
}

func worse(a, b string) string {
	if a == "unavailable" {
		return a
	}
	return b
}

// Earlier returns the earlier of two times, ignoring a zero time.
func Earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// Percent returns the share of so many buckets, in percent. It is at least 1 if there are any.
func Percent(buckets int) int {
	if buckets == 0 {
		return 0
	}
	return max(1, (buckets*100+placement.Buckets/2)/placement.Buckets)
}

// reasons says what is wrong with the links, and how to repair it.
func reasons(links []linkView) (why, fix []string) {
	say := func(list *[]string, format string, args ...any) {
		if s := fmt.Sprintf(format, args...); !slices.Contains(*list, s) {
			*list = append(*list, s)
		}
	}
	homeless, bare, coming := false, 0, []string{}
	for _, kind := range merged(links) {
		l := &kind
		if !l.lacksCopies() {
			continue
		}
		present := l.countNodes(func(m memberView) bool { return !m.coming })
		for _, m := range l.members {
			switch {
			case m.coming:
				if m.up() && !slices.Contains(coming, m.name) {
					coming = append(coming, m.name)
				}
			case m.lost:
				say(&why, "%s is lost for good: it is no member of the cluster any more", m.name)
				if l.spare && l.hasSource() {
					say(&fix, "wait until other nodes have taken over the copies of %s", m.name)
				}
			case !m.up():
				m.explainAway(say, &why, &fix, l.hasSource(), l.spare)
			case !m.inSync && !l.hasSource():
				say(&why, "%s is up but has missed writes of %v, and no node that has them is up", m.name, l)
			case !m.inSync:
				say(&why, "%s is up but has missed writes", m.name)
				say(&fix, "wait: %s is about to catch up; if it does not, `petal status` on %s says why, or its log says that its disk is too slow", m.name, m.name)
			case m.filling && l.isServed(""):
				say(&why, "%s is copying the blocks that it has missed", m.name)
				say(&fix, "wait: `petal status` on %s shows how far it is", m.name)
			}
		}
		if present < l.copies {
			bare += l.buckets
		}
		homeless = homeless || !l.spare && l.hasSource() && !slices.ContainsFunc(l.members, func(m memberView) bool { return m.coming }) && (present < l.copies || slices.ContainsFunc(l.members, memberView.gone))
		if !l.isServed("") && !l.explainLost(say, &why, &fix) {
			l.explainUnserved(say, &why, &fix)
		}
	}
	if bare > 0 {
		say(&why, "%d %% of the disk lacks a copy", Percent(bare))
	}
	if len(coming) > 0 {
		say(&fix, "wait: copies are on their way to %s", listed(coming))
	}
	if homeless {
		say(&fix, "let another node join (`petal cluster token`): no present node can take the missing copies")
	}
	explainShards(links, say, &why, &fix)
	return why, fix
}

// explainAway says that a node is down or its brick has failed, and how to repair that. source says
// that others have its data, and spare that another node could take it.
func (m memberView) explainAway(say func(*[]string, string, ...any), why, fix *[]string, source, spare bool) {
	switch {
	case !m.down.IsZero():
		say(why, "%s is down, or cut off from the others (since %s)", m.name, m.down.Local().Format(time.DateTime))
		say(fix, "start %s again, or mend the network to it; it then copies the writes that it has missed by itself", m.name)
		switch {
		case !source:
		case m.replaced.IsZero():
			say(fix, "while %s is in maintenance, no other node gets its copies; if it does not come back, run `petal node maintenance %s off`", m.name, m.name)
		case spare:
			say(fix, "if %s does not come back, other nodes get its copies from %s on", m.name, m.replaced.Local().Format(time.DateTime))
		}
	case !m.failed.IsZero():
		which, flag := "the brick", "--accept-loss"
		if m.brick != "" {
			which, flag = "brick "+m.brick, "--accept-loss-of "+m.brick
		}
		say(why, "%s of %s has failed (at %s): %s is up, but does not serve the data of that brick", which, m.name, m.failed.Local().Format(time.DateTime), m.name)
		say(fix, "run `petal status` on %s: if the physical disk works again, restart %s; if the disk is lost, mount an empty one in its place and start %s with `petal serve %s`", m.name, m.name, m.name, flag)
	}
}

// explainUnserved says which members hold the data of a link that is not served, and how to
// repair that.
func (l *linkView) explainUnserved(say func(*[]string, string, ...any), why, fix *[]string) {
	since := l.degraded.Local().Format(time.DateTime)
	if who, gone := l.onlyPartial(); who != "" && !l.hasSource() {
		say(why, "no node can serve %v, %d %% of the disk: %s the writes since %s, and the blocks that %s had not copied before are on %s", l, Percent(l.buckets), onlyHave([]string{who}), since, who, strings.Join(gone, " or "))
		say(fix, "start %[2]s and also %[3]s: together they have all of %[1]v", l, who, strings.Join(gone, " or "))
		say(fix, "as the last resort, if %s never comes back: `petal link force %s --node %s --accept-loss` loses the writes since %s, and any blocks that %s had not copied by then", who, l.names(), gone[0], since, gone[0])
		return
	} else if who != "" {
		say(why, "the blocks that %s has not copied yet of %v are not served: %s them", who, l, onlyHave(gone))
		say(fix, "all of %v is served again when %s is up and in sync", l, strings.Join(gone, " or "))
		say(fix, "as the last resort, if %s never comes back: `petal link force %s --node %s --accept-loss` gives up the blocks that %s has not copied", strings.Join(gone, " and "), l.names(), who, who)
		return
	}
	var have, lack []string
	for _, m := range l.members {
		switch {
		case m.coming:
		case m.inSync:
			have = append(have, m.name)
		case !m.blank:
			lack = append(lack, m.name)
		}
	}
	say(why, "no node that is up has all of %v, %d %% of the disk: %s", l, Percent(l.buckets), onlyHave(have))
	say(fix, "all of %v is served again as soon as %s is up", l, strings.Join(have, " or "))
	if len(lack) > 0 {
		say(fix, "as the last resort, if %s never comes back: `petal link force %s --node %s --accept-loss` loses the writes since %s, and any blocks that %s had not copied by then", strings.Join(have, " and "), l.names(), lack[0], since, lack[0])
	} else {
		say(fix, "if %s never comes back, all of %v is lost: no other node has a usable copy", strings.Join(have, " and "), l)
	}
}

// explainLost says what happened to a link that is not served because all complete copies are
// lost for good.
func (l *linkView) explainLost(say func(*[]string, string, ...any), why, fix *[]string) bool {
	var had, older []string
	filling := ""
	for _, m := range l.members {
		switch {
		case m.lost && (m.inSync || !m.blank):
			had = append(had, m.name)
		case m.isComplete():
			return false
		case m.inSync:
			filling = m.name
		case !m.blank && !m.lost:
			older = append(older, m.name)
		}
	}
	since := l.degraded.Local().Format(time.DateTime)
	switch {
	case len(had) == 0 || filling != "" && len(older) > 0:
		return false
	case filling != "":
		say(why, "the blocks that %s had not copied of %v are lost: only %s had them", filling, l, strings.Join(had, " and "))
		say(fix, "`petal link force %s --node %s --accept-loss` gives up the blocks that %s has not copied, so that the rest is served", l.names(), filling, filling)
	case len(older) > 0:
		say(why, "no node has all of %v any more, %d %% of the disk: only %s had", l, Percent(l.buckets), strings.Join(had, " and "))
		say(fix, "`petal link force %s --node %s --accept-loss` serves the copy of %s, without the writes since %s and without any blocks that %s had not copied by then", l.names(), older[0], older[0], since, older[0])
	default:
		say(why, "all of %v, %d %% of the disk, is lost: only %s had it", l, Percent(l.buckets), strings.Join(had, " and "))
		say(fix, "restore the disk from a backup into a new one, and delete this one")
	}
	return true
}

func onlyHave(names []string) string {
	if len(names) == 1 {
		return "only " + names[0] + " has"
	}
	return "only " + strings.Join(names, " and ") + " have"
}

// risks returns the nodes whose failure would interrupt a part that is served at present. A disk
// with one copy always has such nodes.
func risks(links []linkView) (out []api.Risk) {
	names := map[string]bool{}
	for i := range links {
		for _, m := range links[i].holders() {
			names[m.name] = names[m.name] || m.up()
		}
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if !names[name] {
			continue // it has failed already
		}
		gone, lost := 0, false
		for i := range links {
			l := &links[i]
			stops := l.has(name) && !l.isServed(name) || !l.shards.isServed(name)
			if !stops || !l.isServed("") || !l.shards.isServed("") {
				continue
			}
			gone += l.buckets
			lost = lost || !l.shards.survives(name) || !slices.ContainsFunc(l.members, func(m memberView) bool { return m.name != name && m.isComplete() })
		}
		if gone > 0 {
			out = append(out, api.Risk{Node: name, Percent: Percent(gone), Lost: lost})
		}
	}
	return out
}
