package meta

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta/metapb"
)

// Trouble is a lasting failure. One node detects it and records it in the state, so that every node reports it. An
// event with the code KIND.began is logged when the trouble begins, and an event with the code KIND.ended when it
// ends.
type Trouble struct {
	Kind    string // the name of a job or the code of a condition
	Subject string // distinguishes troubles of one kind; must not change when something is renamed
	About   About  // optional; the default is the type "job" with Subject as its ID
	Text    string // describes the failure
	Advice  string // what to do; may be empty
	Since   time.Time
}

const (
	ScheduleTrouble = "schedule" // the subject is State.ScheduleSubject
	ClockTrouble    = "clock"    // the subject is the number of a node
)

// Limits of troubles. The runner of jobs and the recorder of conditions also limit each kind.
const (
	maxTroubles       = 4096
	maxTroubleSubject = 256 // fits the name of a target
)

func troubleKey(kind, subject string) string { return kind + " " + subject }

// Trouble returns the trouble of that kind and subject, or nil.
func (s *State) Trouble(kind, subject string) *Trouble {
	return s.troubles.get(troubleKey(kind, subject))
}

// AllTroubles returns all troubles, ordered by kind and subject.
func (s *State) AllTroubles() []*Trouble { return s.troubles.values() }

// Troubles returns the troubles of one kind, ordered by subject.
func (s *State) Troubles(kind string) []*Trouble {
	return slices.DeleteFunc(s.AllTroubles(), func(x *Trouble) bool { return x.Kind != kind })
}

// RecordTrouble returns the command that begins a trouble or updates its text. It returns nil if the state already
// has that text, or if some node is too old for the command.
func (s *State) RecordTrouble(t Trouble) *metapb.Command {
	old := s.Trouble(t.Kind, t.Subject)
	t.Text, t.Advice = truncate(t.Text), truncate(t.Advice)
	if !s.Supports(Troubles) || old != nil && old.Text == t.Text && old.Advice == t.Advice {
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
	return Command(&metapb.Trouble{Kind: kind, Subject: subject, Text: truncate(text), Over: true})
}

// setTrouble is idempotent: only the first report and the first end of a trouble cause events.
func (n *State) setTrouble(c *metapb.Trouble) error {
	key := troubleKey(c.Kind, c.Subject)
	old, x := n.troubles.get(key), troubleOf(c, n.now)
	switch {
	case c.Kind == "" || len(c.Kind) > maxEventKind || len(c.Subject) > maxTroubleSubject || c.Text == "":
		return refuse(ErrInvalid, "report of a failure", "its kind, subject or text is missing or too long", "")
	case c.Over && old == nil:
	case c.Over:
		n.troubles.remove(key)
		n.event(EventCode(c.Kind+".ended"), old.About, "%s", x.Text)
	case old != nil:
		x.Since = old.Since
		n.troubles.set(key, x)
	case n.troubles.len() >= maxTroubles:
		return refuse(ErrInUse, "reports of failures", fmt.Sprintf("the limit of %d is reached", maxTroubles), "")
	default:
		n.troubles.set(key, x)
		n.event(EventCode(c.Kind+".began"), x.About, "%s", strings.TrimSuffix(x.Text+"; "+x.Advice, "; "))
	}
	return nil
}

func (t *Trouble) encode() *metapb.Trouble {
	return &metapb.Trouble{Kind: t.Kind, Subject: t.Subject, Node: uint32(t.About.Node), About: t.About.encode(),
		Text: t.Text, Advice: t.Advice, SinceMs: toMs(t.Since)}
}

func troubleOf(p *metapb.Trouble, sinceMs int64) *Trouble {
	t := &Trouble{Kind: p.Kind, Subject: p.Subject, About: aboutOf(p.Node, p.About),
		Text: truncate(p.Text), Advice: truncate(p.Advice), Since: unixMs(sinceMs)}
	if t.About == (About{}) {
		t.About = AboutName("job", t.Subject)
	}
	return t
}
