package meta

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Trouble is a lasting failure. One node detects it and records it in the state, so that every node reports it. An
// event with the code KIND.began is logged when the trouble begins, and an event with the code KIND.ended when it
// ends.
type Trouble struct {
	Kind    string       // the name of a job or the code of a condition
	Subject string       // distinguishes troubles of one kind; must not change when something is renamed
	About   change.About // optional; the default is the type "job" with Subject as its ID
	Text    string       // describes the failure
	Advice  string       // what to do; may be empty
	Since   time.Time
}

const (
	ScheduleTrouble = "schedule" // the subject is State.ScheduleSubject
	ClockTrouble    = "clock"    // the subject is the number of a node

	// Package grey records at most one of these for a node. Their subject is State.ProcessSubject.
	UnreliableTrouble = "node-unreliable"
	SetAsideTrouble   = "node-set-aside" // the node gets no lease
)

// Limits of troubles. The runner of jobs and the recorder of conditions also limit each kind.
const (
	maxTroubles       = 4096
	maxTroubleSubject = 256 // fits the name of a target
)

func troubleKey(kind, subject string) string { return kind + " " + subject }

// Trouble returns the trouble of that kind and subject, or nil.
func (s *State) Trouble(kind, subject string) *Trouble {
	return s.troubles.Get(troubleKey(kind, subject))
}

// ProcessSubject returns the subject of a trouble that ends with the current process of a node.
func (s *State) ProcessSubject(id placement.NodeID) string {
	var incarnation uint64
	if node := s.Node(id); node != nil {
		incarnation = node.Incarnation
	}
	return fmt.Sprintf("%d/%d", uint32(id), incarnation)
}

// Unreliability returns the SetAsideTrouble or the UnreliableTrouble of a node, or nil.
func (s *State) Unreliability(id placement.NodeID) *Trouble {
	if s.troubles.Len() == 0 {
		return nil
	}
	subject := s.ProcessSubject(id)
	return cmp.Or(s.Trouble(SetAsideTrouble, subject), s.Trouble(UnreliableTrouble, subject))
}

// Unreliable reports whether a node has a grey failure, whether or not it is set aside.
func (s *State) Unreliable(id placement.NodeID) bool { return s.Unreliability(id) != nil }

// flaps is change.Change.Flaps.
func (s *State) flaps(id placement.NodeID) bool { return s.Unreliable(id) && !s.SetAside(id) }

// SetAside reports whether a node is set aside. Such a node keeps its lease for a few seconds, and is then down.
func (s *State) SetAside(id placement.NodeID) bool {
	t := s.Unreliability(id)
	return t != nil && t.Kind == SetAsideTrouble
}

// AllTroubles returns all troubles, ordered by kind and subject.
func (s *State) AllTroubles() []*Trouble { return s.troubles.Values() }

// Troubles returns the troubles of one kind, ordered by subject.
func (s *State) Troubles(kind string) []*Trouble {
	return slices.DeleteFunc(s.AllTroubles(), func(x *Trouble) bool { return x.Kind != kind })
}

// RecordTrouble returns the command that begins a trouble or updates its text. It returns nil if the state already
// has that text, or if some node is too old for the command.
func (s *State) RecordTrouble(t Trouble) *metapb.Command {
	old := s.Trouble(t.Kind, t.Subject)
	t.Text, t.Advice = change.Truncate(t.Text), change.Truncate(t.Advice)
	if !s.Supports(change.Troubles) || old != nil && old.Text == t.Text && old.Advice == t.Advice {
		return nil
	}
	return Command(t.encode())
}

// EndTrouble returns the command that ends a trouble with an event of that text. It returns nil if
// there is no such trouble.
func (s *State) EndTrouble(kind, subject, text string) *metapb.Command {
	if s.Trouble(kind, subject) == nil {
		return nil
	}
	return Command(&metapb.Trouble{Kind: kind, Subject: subject, Text: change.Truncate(text), Over: true})
}

// setTrouble is idempotent: only the first report and the first end of a trouble cause events.
func (n edit) setTrouble(c *metapb.Trouble) error {
	key := troubleKey(c.Kind, c.Subject)
	old, x := n.troubles.Get(key), troubleOf(c, n.UnixMs)
	switch {
	case c.Kind == "" || len(c.Kind) > change.MaxEventKind || len(c.Subject) > maxTroubleSubject || c.Text == "":
		return change.Refuse(change.ErrInvalid, "report of a failure", "its kind, subject or text is missing or too long", "")
	case c.Over && old == nil:
	case c.Over:
		n.troubles.Remove(key)
		n.Log(change.EventCode(c.Kind+".ended"), old.About, "%s", x.Text)
		if v := n.Node(old.About.Node); c.Kind == UnreliableTrouble && v != nil && !v.Down.IsZero() && !n.LoggedDown(v.ID) { // its last outage was omitted
			n.Log(change.NodeDown, change.AboutNode(v.ID), "node %s does not answer", n.NameOf(v.ID))
		}
	case old != nil:
		x.Since = old.Since
		n.troubles.Set(key, x)
	case n.troubles.Len() >= maxTroubles:
		return change.Refuse(change.ErrInUse, "reports of failures", fmt.Sprintf("the limit of %d is reached", maxTroubles), "")
	default:
		n.troubles.Set(key, x)
		n.Log(change.EventCode(c.Kind+".began"), x.About, "%s", strings.TrimSuffix(x.Text+"; "+x.Advice, "; "))
	}
	return nil
}

func (t *Trouble) encode() *metapb.Trouble {
	return &metapb.Trouble{Kind: t.Kind, Subject: t.Subject, Node: uint32(t.About.Node), About: t.About.Encode(),
		Text: t.Text, Advice: t.Advice, SinceMs: conv.Millis(t.Since)}
}

func troubleOf(p *metapb.Trouble, sinceMs int64) *Trouble {
	t := &Trouble{Kind: p.Kind, Subject: p.Subject, About: change.DecodeAbout(p.Node, p.About),
		Text: change.Truncate(p.Text), Advice: change.Truncate(p.Advice), Since: conv.Time(sinceMs)}
	if t.About == (change.About{}) {
		t.About = change.AboutName("job", t.Subject)
	}
	return t
}
