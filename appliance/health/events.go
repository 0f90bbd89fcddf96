package health

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/placement"
)

// maxEventText is the longest text of an event that is shown, in bytes.
const maxEventText = 8 << 10

// effect is what an event means to those who look after a cluster.
type effect int

const (
	needsSomebody effect = iota
	resolves             // it happens only after a trouble, whose event may have left the log
	mayResolve           // it also happens when all is well
)

// eventRule recognizes events by their kind and the beginning of their text.
type eventRule struct {
	kind   string
	text   *regexp.Regexp // its first group, if it has one, says which of several things is meant
	effect effect
	topic  string // empty: no event resolves it
}

func rule(kind, text string, e effect, topic string) eventRule {
	return eventRule{kind, regexp.MustCompile(`(?s)^` + text), e, topic}
}

const topicDown = "down"

var goesDown = rule("member", `node \S+ does not answer`, needsSomebody, topicDown)

// eventRules say which events need somebody. They go by the texts because these are all that the
// agreed state has, also of events that an older release has written. The first rule that fits
// counts. docs/monitoring.md lists them.
var eventRules = []eventRule{
	goesDown,
	rule("member", `node \S+ answers again`, resolves, topicDown),
	rule("member", `node \S+ is no longer a member`, mayResolve, topicDown),
	rule("member", `node \S+ is lost for good`, mayResolve, topicDown),
	rule("member", `the directory of node \S+ was lost or set back`, needsSomebody, ""),
	rule("cut-off", `\S+ does not reach `, needsSomebody, "cut-off"),
	rule("cut-off", `\S+ reaches `, resolves, "cut-off"),
	rule("brick", `(?:the )?brick .*of node \S+ has failed`, needsSomebody, "brick"),
	rule("member", `node \S+ starts`, mayResolve, "brick"),
	rule("brick", `brick .* could not be opened`, needsSomebody, ""),
	rule("space", `(?:the )?brick (.*?) ?of node \S+ is more than `, needsSomebody, "space"),
	rule("space", `(?:the )?brick (.*?) ?of node \S+ has room again`, resolves, "space"),
	rule("space", `brick (.*?) of node \S+ has no room for its copy`, needsSomebody, "state-copy"),
	rule("space", `brick (.*?) of node \S+ has a current copy`, resolves, "state-copy"),
	rule("snapshot", `the replication of disk (\S+) to \S+ has failed`, needsSomebody, "replication"),
	rule("snapshot", `the replication of disk (\S+) to \S+ goes on`, resolves, "replication"),
	rule("snapshot", `disk (\S+) is no longer replicated to `, mayResolve, "replication"),
	rule("replication", `the replication of disk (\S+) to \S+ is late`, needsSomebody, "late-replication"),
	rule("replication", `the replication of disk (\S+) `, resolves, "late-replication"),
	rule("schedule", `schedule (\S+) is failing`, needsSomebody, "schedule"),
	rule("schedule", `schedule (\S+) `, resolves, "schedule"),
	rule("merge", `deleted snapshots of disk (\S+) keep their space`, needsSomebody, "merge"),
	rule("merge", `deleted snapshots of disk (\S+) no longer wait`, resolves, "merge"),
	rule("scrub", `a scrub has `, needsSomebody, ""),
	rule("refused", `node \S+ could not start`, needsSomebody, ""),
	rule("refused", `node \S+ may not start`, needsSomebody, ""),
	rule("clock", `the clock of node (.*?) differs from `, needsSomebody, "clock"),
	rule("clock", `the clock of node (.*?) (?:agrees with|is no longer checked)`, resolves, "clock"),
	rule("clock", ``, needsSomebody, ""),
	rule("loss", ``, needsSomebody, ""),
}

// The ends of the events that begin and end a node's maintenance.
const (
	maintenanceBegins = " is in maintenance: its copies are not made anew elsewhere while it is off"
	maintenanceEnds   = " is not in maintenance any more"
)

// Events returns the events after a number, oldest first.
func Events(s *meta.State, after uint64) []api.Event {
	out, all := []api.Event{}, s.Events()
	if LastEvent(s) <= after {
		return out
	}
	t := troubles{open: map[string]bool{}, maintained: maintainedAtFirst(s), excused: map[placement.NodeID]bool{}}
	for _, srv := range s.Nodes() { // the event that it went down may have left the log
		t.excused[srv.ID] = t.maintained[srv.ID] && !srv.Down.IsZero() && !slices.ContainsFunc(all, func(e *meta.Event) bool {
			return e.Node == srv.ID && goesDown.text.MatchString(e.Text)
		})
	}
	for _, e := range all {
		x := api.Event{Number: e.Number, Time: e.Time, Kind: e.Kind, Text: api.Excerpt(e.Text, maxEventText), By: e.Caller}
		if t.judge(e, &x); e.Number <= after {
			continue
		}
		if e.Node != 0 {
			x.Node = s.NameOf(e.Node)
		}
		out = append(out, x)
	}
	return out
}

// LastEvent returns the number of the latest event, or 0.
func LastEvent(s *meta.State) uint64 {
	if all := s.Events(); len(all) > 0 {
		return all[len(all)-1].Number
	}
	return 0
}

// maintainedAtFirst returns the nodes that were in maintenance before the oldest event.
func maintainedAtFirst(s *meta.State) map[placement.NodeID]bool {
	was := map[placement.NodeID]bool{}
	for _, srv := range s.Nodes() {
		was[srv.ID] = srv.Maintenance
	}
	for _, e := range slices.Backward(s.Events()) {
		if on, ok := maintenanceOf(e); ok {
			was[e.Node] = !on
		}
	}
	return was
}

// maintenanceOf reports whether an event is about maintenance, and whether that begins.
func maintenanceOf(e *meta.Event) (on, ok bool) {
	on = strings.HasSuffix(e.Text, maintenanceBegins)
	return on, e.Kind == "member" && (on || strings.HasSuffix(e.Text, maintenanceEnds))
}

// troubles follows the events in their order. A node that is off during its maintenance needs
// nobody, unless it is still off when that ends.
type troubles struct {
	open       map[string]bool // by subject
	maintained map[placement.NodeID]bool
	excused    map[placement.NodeID]bool // it went down during its maintenance, and is not back
}

// judge sets the fields of x that say whether e needs somebody.
func (t *troubles) judge(e *meta.Event, x *api.Event) {
	if on, ok := maintenanceOf(e); ok {
		if t.maintained[e.Node] = on; !on && t.excused[e.Node] {
			x.Attention, x.Subject, x.Text = true, subject(topicDown, e.Node, ""), e.Text+", and does not answer"
			t.open[x.Subject], t.excused[e.Node] = true, false
		}
		return
	}
	i := slices.IndexFunc(eventRules, func(r eventRule) bool { return r.kind == e.Kind && r.text.MatchString(e.Text) })
	if i < 0 {
		return
	}
	r := eventRules[i]
	about := subject(r.topic, e.Node, strings.Join(r.text.FindStringSubmatch(e.Text)[1:], ""))
	switch {
	case r.topic == topicDown && t.maintained[e.Node] && !t.open[about]:
		t.excused[e.Node] = r.effect == needsSomebody
	case r.effect == needsSomebody:
		x.Attention, x.Subject, t.open[about] = true, about, true
	case r.effect == resolves || t.open[about]:
		x.Resolved, x.Subject, t.open[about] = true, about, false
	}
}

// subject names a trouble: "down 2", "space 3 /srv/disk2", "replication data".
func subject(topic string, node placement.NodeID, thing string) string {
	if topic != "" && node != 0 {
		topic += fmt.Sprintf(" %d", uint32(node))
	}
	if thing != "" {
		topic += " " + thing
	}
	return topic
}
