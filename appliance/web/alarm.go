package web

import (
	"fmt"
	"slices"
	"strings"

	"petal/appliance/api"
)

// tone says how much something needs a person. It is a class of the style sheet.
type tone string

const (
	good    tone = "good"
	neutral tone = "neutral"
	warning tone = "warning"
	bad     tone = "bad"
)

// toneOf returns the tone of the state of a disk, a link or a brick.
func toneOf(state string) tone {
	switch state {
	case "healthy", "ok":
		return good
	case "unavailable", "failed":
		return bad
	}
	return warning
}

// nodeState is the one word that says most about a node.
type nodeState struct {
	Word string
	Tone tone
	Away bool // it serves nothing
}

func stateOf(n api.Node) nodeState {
	switch {
	case n.State == "new" || n.State == "leaving":
		return nodeState{n.State, neutral, true}
	case n.State == "down" && n.Maintenance:
		return nodeState{"off", warning, true}
	case n.State == "down":
		return nodeState{"down", bad, true}
	case n.State == "unheard" || n.Silent:
		return nodeState{"silent", bad, true}
	case slices.ContainsFunc(n.Bricks, func(b api.NodeBrick) bool { return b.State == "failed" }):
		return nodeState{"brick failed", warning, false}
	case slices.ContainsFunc(n.Bricks, func(b api.NodeBrick) bool { return b.State == "missing" }):
		return nodeState{"brick missing", warning, false}
	case n.Draining:
		return nodeState{"draining", neutral, false}
	case n.Maintenance:
		return nodeState{"maintenance", neutral, false}
	}
	return nodeState{"up", good, false}
}

// alarm is what every page says first: what is wrong, and what to do.
type alarm struct {
	Tone     tone
	Headline string
	Why, Fix []string
}

// alarmOf gathers what `petal status` says, and the nodes that are missed before the cluster has
// agreed on that.
func alarmOf(st api.Status, nodes []api.Node) alarm {
	a := alarm{Tone: good}
	a.addNodes(nodes, st)
	a.addDisks(st.Unhealthy)
	a.Why = appendNew(a.Why, st.Problems...)
	if len(st.Problems) > 0 && a.Headline == "" {
		a.say(warning, "Something needs a look.")
	}
	if !st.Cluster.Quorum {
		a.Tone, a.Headline = bad, fmt.Sprintf("%s hears from no majority of the nodes. It serves no disks, and what it shows may be old.", st.Node)
		a.Fix = slices.Insert(a.Fix, 0, fmt.Sprintf("ask another node first: if the others run, it is %s that is cut off, and they go on without it", st.Node))
	}
	return a
}

// say adds a sentence to the headline.
func (a *alarm) say(t tone, format string, args ...any) {
	if a.Headline != "" {
		a.Headline += " "
	}
	a.Headline += fmt.Sprintf(format, args...)
	if a.Tone != bad {
		a.Tone = t
	}
}

func (a *alarm) addNodes(nodes []api.Node, st api.Status) {
	away := map[string][]string{}
	for _, n := range nodes {
		away[stateOf(n).Word] = append(away[stateOf(n).Word], n.Name)
	}
	for _, kind := range []struct {
		word, one, many string
		tone            tone
	}{
		{"down", "is down", "are down", bad}, {"silent", "does not answer", "do not answer", bad}, {"off", "is off for maintenance", "are off for maintenance", warning},
		{"brick failed", "has a brick that has failed", "have bricks that have failed", warning}, {"brick missing", "has a brick that is not open", "have bricks that are not open", warning},
	} {
		names, verb := away[kind.word], kind.many
		if len(names) == 1 {
			verb = kind.one
		}
		if len(names) > 0 {
			a.say(kind.tone, "%s %s.", some(names), verb)
		}
	}
	if silent := away["silent"]; len(silent) > 0 && st.Cluster.Quorum {
		a.Why = append(a.Why, fmt.Sprintf("%s hears nothing from %s; if the other nodes do not either, the cluster goes on without it in a few seconds", st.Node, some(silent)))
	}
	if lacking := append(away["brick failed"], away["brick missing"]...); len(lacking) > 0 {
		a.Fix = append(a.Fix, fmt.Sprintf("`petal status` on %s says which brick, and why", some(lacking)))
	}
	if gone := append(away["down"], away["silent"]...); len(gone) > 0 {
		a.Fix = append(a.Fix, fmt.Sprintf("look at %s: is the machine on, and its network up? There `systemctl status petal` says why petal has ended, and `systemctl start petal` starts it", some(gone)))
	}
}

func (a *alarm) addDisks(unwell []api.Unwell) {
	var why, fix reasons
	in := map[string][]string{}
	for _, u := range unwell {
		state := u.Health.State
		if u.Health.LostLinks > 0 {
			in["lost"] = append(in["lost"], u.Disk)
			if state == "degraded" && len(u.Health.Why) == 1 {
				continue // its own page says how much; st.Problems has the advice
			}
		}
		in[state] = append(in[state], u.Disk)
		if state != "unknown" {
			why.add(u.Disk, u.Health.Why)
			fix.add(u.Disk, u.Health.Fix)
		}
	}
	a.Why, a.Fix = append(a.Why, why.sentences()...), append(a.Fix, fix.sentences()...)
	if names := in["lost"]; len(names) > 0 {
		a.say(bad, "Data is lost for good: %s.", some(names))
	}
	if names := in["unavailable"]; len(names) > 0 {
		a.say(bad, "Not served, or only in part: %s.", some(names))
	}
	if names := in["degraded"]; len(names) > 0 {
		a.say(warning, "Served, but with too few copies: %s.", some(names))
	}
}

// reasons gathers the sentences of disks, most of which say the same.
type reasons struct {
	all   int  // disks
	more  bool // some are left out
	order []string
	disks map[string][]string // that say each
}

func (r *reasons) add(disk string, sentences []string) {
	if r.all++; r.disks == nil {
		r.disks = map[string][]string{}
	}
	for _, s := range sentences {
		if strings.Contains(s, "--accept-loss") { // what loses data is to be read on the disk's page, with all that belongs to it
			r.more = true
			continue
		}
		if r.disks[s] == nil {
			r.order = append(r.order, s)
		}
		r.disks[s] = append(r.disks[s], disk)
	}
}

// sentences returns the first few, and leaves the rest to the disks' pages. Those that do not hold
// for all disks say for which they do.
func (r *reasons) sentences() (out []string) {
	const most = 10
	for _, s := range first(r.order, most) {
		if len(r.disks[s]) < r.all {
			s = some(r.disks[s]) + ": " + s
		}
		out = append(out, s)
	}
	if r.more || len(r.order) > most {
		out = append(out, "the pages of the disks say more")
	}
	return out
}

func appendNew(list []string, more ...string) []string {
	for _, s := range more {
		if !slices.Contains(list, s) {
			list = append(list, s)
		}
	}
	return list
}
