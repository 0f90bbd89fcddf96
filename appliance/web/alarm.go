package web

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/cluster/phrase"
)

// tone is how urgently something needs attention. Its value is a CSS class.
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
	case api.DiskHealthy, "ok", "listening":
		return good
	case api.DiskUnavailable, api.SnapshotLost, health.WordDataLost, health.WordLastWrites, api.SeverityCritical, "failed", "failing":
		return bad
	case "running", "waiting", api.SeverityInfo:
		return neutral
	}
	return warning
}

// nodeState summarizes a node in a word or two.
type nodeState struct {
	Word string
	Tone tone
	Away bool // the node serves no disks
}

func stateOf(n api.Node) nodeState {
	switch {
	case n.State == api.NodeNew || n.State == api.NodeLeaving:
		return nodeState{n.State, neutral, true}
	case n.SetAside:
		return nodeState{"set aside", bad, true}
	case n.State == api.NodeDown && n.Maintenance:
		return nodeState{"off", warning, true}
	case n.State == api.NodeDown:
		return nodeState{"down", bad, true}
	case n.State == api.NodeUnheard || n.Silent:
		return nodeState{"silent", bad, true}
	case slices.ContainsFunc(n.Bricks, func(b api.NodeBrick) bool { return b.State == "failed" }):
		return nodeState{"drive failed", warning, false}
	case slices.ContainsFunc(n.Bricks, func(b api.NodeBrick) bool { return b.State == "missing" }):
		return nodeState{"drive missing", warning, false}
	case n.Draining:
		return nodeState{"draining", neutral, false}
	case n.Maintenance:
		return nodeState{"maintenance", neutral, false}
	}
	return nodeState{"up", good, false}
}

// alarm is the banner at the top of every page: what is wrong, and what to do.
type alarm struct {
	Tone     tone
	Headline string
	Why      []string
	Fix      []api.Fix
}

// maxAlarmLines limits the number of conditions, and of fixes, in an alarm.
const maxAlarmLines = 12

// nodeHeadline is a condition of nodes or bricks that appears in the headline, with the singular and plural phrases
// that follow the node names.
type nodeHeadline struct {
	code      health.Code
	one, many string
	tone      tone
}

var nodeHeadlines = []nodeHeadline{
	{health.NodeDown, "is down", "are down", bad},
	{health.NodeSetAside, "is set aside", "are set aside", bad},
	{health.NodeUnreliable, "is unreliable", "are unreliable", warning},
	{health.NodeSilent, "does not answer", "do not answer", bad},
	{health.NodeInMaintenance, "is in maintenance", "are in maintenance", warning},
	{health.BrickFailed, "has a drive that has failed", "have drives that have failed", warning},
	{health.BrickLocked, "has a drive that is not unlocked", "have drives that are not unlocked", warning},
	{health.BrickMissing, "has a drive that is not open", "have drives that are not open", warning},
}

// alarmOf derives the alarm from the conditions of a status.
func alarmOf(st api.Status) alarm {
	a := alarm{Tone: good}
	a.addNodes(st.Conditions)
	a.addDisks(st.Unhealthy)
	a.addAdvice(st)
	a.addWorst(st.Conditions)
	if !st.Cluster.Quorum {
		a.Tone, a.Headline = bad, st.Node+" cannot reach a majority of the nodes. It serves no disks, and what it shows may be out of date."
		a.Fix = slices.Insert(a.Fix, 0,
			api.Fix{Description: "ask another node first: if the others are running, only " + st.Node + " is cut off, and they continue without it"})
	}
	return a
}

func (a *alarm) say(t tone, sentence string) {
	a.Headline = strings.TrimSpace(a.Headline + " " + sentence)
	if a.Tone != bad {
		a.Tone = t
	}
}

func (a *alarm) addNodes(conditions []api.Condition) {
	for _, h := range nodeHeadlines {
		var names []string
		for _, c := range conditions {
			if name := cmp.Or(c.Subject.Node, c.Subject.Name); c.Code == string(h.code) && !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
		if len(names) > 0 {
			a.say(h.tone, phrase.Some(names)+" "+phrase.Pick(len(names), h.one, h.many)+".")
		}
	}
}

// severities lists the severities, the worst first.
var severities = []string{api.SeverityCritical, api.SeverityWarning, api.SeverityInfo}

func worstFirst(a, b api.Condition) int {
	return slices.Index(severities, a.Severity) - slices.Index(severities, b.Severity)
}

// addWorst names the worst condition, unless the headline already names something that is as urgent.
func (a *alarm) addWorst(conditions []api.Condition) {
	if len(conditions) == 0 {
		return
	}
	worst := slices.MinFunc(conditions, worstFirst)
	critical := worst.Severity == api.SeverityCritical
	isNamed := slices.ContainsFunc(nodeHeadlines, func(h nodeHeadline) bool { return string(h.code) == worst.Code })
	if a.Headline != "" && (isNamed || !critical || a.Tone == bad) {
		return
	}
	more := textIf(a.Headline == "" && len(conditions) > 1, " (and "+phrase.Count(len(conditions)-1, "more problem")+")")
	if critical {
		a.say(bad, "Critical: "+firstClause(worst.Message)+more+".")
	} else {
		a.say(warning, pick(worst.Severity == api.SeverityInfo, "Note: ", "Warning: ")+firstClause(worst.Message)+more+".")
	}
}

// clause matches a message up to the first colon or semicolon that follows at least three words.
var clause = regexp.MustCompile(`^((?:\S+ ){2}.*?)[:;] `)

// firstClause returns the part of a condition's message that names the problem, without its cause and its effects.
func firstClause(message string) string {
	if m := clause.FindStringSubmatch(message); m != nil {
		message = m[1]
	}
	return api.Excerpt(message, 240)
}

func (a *alarm) addDisks(unwell []api.Unwell) {
	var lost, doubtful []string
	inState := map[string][]string{}
	for _, u := range unwell {
		switch health.LossWord(u.Health) {
		case health.WordLastWrites:
			doubtful = append(doubtful, u.Disk)
		case health.WordDataLost:
			lost = append(lost, u.Disk)
		}
		other := func(c api.Condition) bool { return !health.Code(c.Code).IsLoss() }
		if u.Health.State == api.DiskUnavailable || slices.ContainsFunc(u.Health.Conditions, other) {
			inState[u.Health.State] = append(inState[u.Health.State], u.Disk)
		}
	}
	if len(lost) > 0 {
		a.say(bad, "Data is permanently lost: "+phrase.Some(lost)+".")
	}
	if len(doubtful) > 0 {
		a.say(bad, "The last writes before the loss of a journal or of most nodes may be missing: "+phrase.Some(doubtful)+".")
	}
	if names := inState[api.DiskUnavailable]; len(names) > 0 {
		a.say(bad, "Partly or completely unavailable: "+phrase.Some(names)+".")
	}
	if names := inState[api.DiskDegraded]; len(names) > 0 {
		a.say(warning, "Served, but with too few copies: "+phrase.Some(names)+".")
	}
}

// addAdvice lists the first conditions and their fixes. It omits fixes that can lose data, because an administrator
// should see such a fix only together with the full state of the affected disk.
func (a *alarm) addAdvice(st api.Status) {
	groups := health.Summary(st)
	omitted := len(groups) > maxAlarmLines
	for _, g := range first(groups, maxAlarmLines) {
		a.Why = append(a.Why, health.Tagged(g.Code, g.Text(len(st.Unhealthy))))
		for _, f := range g.Fixes {
			switch {
			case slices.Contains(a.Fix, f):
			case f.LosesData || len(a.Fix) == maxAlarmLines:
				omitted = true
			default:
				a.Fix = append(a.Fix, f)
			}
		}
	}
	if omitted {
		a.Fix = append(a.Fix, api.Fix{Description: "for details, open a disk's page or run `petal status --cluster`"})
	}
}
