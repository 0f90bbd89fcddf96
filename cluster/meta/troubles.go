package meta

import (
	"fmt"
	"slices"
	"time"

	"petal/cluster/meta/metapb"
)

// Trouble is a lasting failure of background work. One node detects it and records it in the
// state, so that every node reports it. Its beginning and its end are one event each.
type Trouble struct {
	Kind    string // also the kind of its events
	Subject string // names one of several troubles of that kind
	Text    string // describes the failure and says what to do
	Since   time.Time
}

// The kinds of troubles.
const (
	ScheduleTrouble    = "schedule"    // the subject is Schedule.Subject
	ReplicationTrouble = "replication" // the subject is the name of the first disk
	ClockTrouble       = "clock"       // the subject is the name of a node
)

// Limits of troubles. Every schedule, replication and node can have one at the same time.
const (
	maxTroubles       = MaxSchedules + 2*MaxReplications + maxNodes
	maxTroubleSubject = 128
)

func troubleKey(kind, subject string) string { return kind + " " + subject }

// Trouble returns the trouble of that kind and subject, or nil.
func (s *State) Trouble(kind, subject string) *Trouble {
	return s.troubles.get(troubleKey(kind, subject))
}

// Troubles returns the troubles of one kind, ordered by subject.
func (s *State) Troubles(kind string) []*Trouble {
	return slices.DeleteFunc(s.troubles.values(), func(x *Trouble) bool { return x.Kind != kind })
}

// BeginTrouble returns the command that records a trouble or updates its text. It returns nil if
// the state has that text already, or if some node is too old for the command.
func (s *State) BeginTrouble(kind, subject, text string) *metapb.Command {
	if old := s.Trouble(kind, subject); !s.Supports(Troubles) || old != nil && old.Text == short(text) {
		return nil
	}
	return &metapb.Command{Kind: &metapb.Command_SetTrouble{SetTrouble: &metapb.Trouble{Kind: kind, Subject: subject, Text: short(text)}}}
}

// EndTrouble returns the command that ends a trouble with an event of that text. It returns nil if
// there is no such trouble.
func (s *State) EndTrouble(kind, subject, text string) *metapb.Command {
	if s.Trouble(kind, subject) == nil {
		return nil
	}
	return &metapb.Command{Kind: &metapb.Command_SetTrouble{SetTrouble: &metapb.Trouble{Kind: kind, Subject: subject, Text: short(text), Over: true}}}
}

// setTrouble can be repeated: only the first report and the first end of a trouble are events.
func (n *State) setTrouble(c *metapb.Trouble) error {
	key := troubleKey(c.Kind, c.Subject)
	old, x := n.troubles.get(key), &Trouble{Kind: c.Kind, Subject: c.Subject, Text: short(c.Text), Since: unixMs(n.now)}
	switch {
	case c.Kind == "" || len(c.Kind) > maxEventKind || len(c.Subject) > maxTroubleSubject || c.Text == "":
		return refuse(ErrInvalid, "report of a failure", "its kind, subject or text is missing or too long", "")
	case c.Over && old == nil:
		return nil
	case c.Over:
		n.troubles.remove(key)
	case old != nil:
		x.Since = old.Since
		n.troubles.set(key, x)
		return nil
	case n.troubles.len() >= maxTroubles:
		return refuse(ErrInUse, "reports of failures", fmt.Sprintf("there are %d", maxTroubles), "")
	default:
		n.troubles.set(key, x)
	}
	n.event(c.Kind, 0, "%s", c.Text)
	return nil
}

func (s *State) encodeTroubles(p *metapb.State) {
	for _, x := range s.troubles.all() {
		p.Troubles = append(p.Troubles, &metapb.Trouble{Kind: x.Kind, Subject: x.Subject, Text: x.Text, SinceMs: toMs(x.Since)})
	}
}

func (s *State) decodeTroubles(p *metapb.State) {
	for _, x := range p.Troubles {
		s.troubles.set(troubleKey(x.Kind, x.Subject), &Trouble{Kind: x.Kind, Subject: x.Subject, Text: x.Text, Since: unixMs(x.SinceMs)})
	}
}
