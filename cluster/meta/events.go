package meta

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// MaxEvents is the number of events that the state keeps.
const MaxEvents = 1000

// Event is an entry of the cluster's event log.
type Event struct {
	Number uint64 // starts at 1
	Time   time.Time
	Kind   string    // the first part of Code
	Code   EventCode // empty if petal 0.1 or 0.2 wrote or stored the event
	About
	Text   string
	Caller string // the requester of the command that caused it (see WithCaller); may be empty
}

// EventCode identifies what happened, in the form "kind.name". A released code keeps its meaning, while the text
// of an event may change.
type EventCode string

// Only the codes that other packages write or act on have constants. All other codes appear as string
// literals where their events are created.
const (
	NodeStarted         EventCode = "member.started"
	NodeDown            EventCode = "member.down"
	NodeUp              EventCode = "member.up"
	NodeRemoved         EventCode = "member.removed"
	NodeLost            EventCode = "member.lost"
	NodeStateLost       EventCode = "member.state-lost"
	MaintenanceBegan    EventCode = "member.maintenance-began"
	MaintenanceEnded    EventCode = "member.maintenance-ended"
	CutOffBegan         EventCode = "cut-off.began"
	CutOffEnded         EventCode = "cut-off.ended"
	ClockJumped         EventCode = "clock.jumped"
	StartRefused        EventCode = "refused.start"
	JoinRefused         EventCode = "refused.join"
	LoginRefused        EventCode = "refused.login"
	BrickFailed         EventCode = "brick.failed"
	BrickResponds       EventCode = "brick.responds"
	BrickReplaced       EventCode = "brick.replaced"
	BrickRemoved        EventCode = "brick.removed"
	JournalGivenUp      EventCode = "brick.journal-given-up"
	BrickNotOpened      EventCode = "brick.not-opened"
	EncryptionOff       EventCode = "cluster.encryption-off"
	SpaceLow            EventCode = "space.low"
	SpaceRecovered      EventCode = "space.recovered"
	ReplicationFailed   EventCode = "snapshot.replication-failed"
	ReplicationResumed  EventCode = "snapshot.replication-resumed"
	ReplicationRemoved  EventCode = "snapshot.replication-removed"
	BackupFailed        EventCode = "backup.failed"
	BackupResumed       EventCode = "backup.resumed"
	BackupPlanRemoved   EventCode = "backup.plan-removed"
	BackupWeakened      EventCode = "backup.weakened"
	ScrubRepaired       EventCode = "scrub.repaired"
	ScrubRepairFailed   EventCode = "scrub.repair-failed"
	ScrubFoundDiffering EventCode = "scrub.copies-differ"
	ScrubFoundLoss      EventCode = "loss.scrub"
	JournalLoss         EventCode = "loss.journal"
	RangesLost          EventCode = "loss.ranges"
	ScrubAwaitsCopy     EventCode = "scrub.awaits-copy"
	CopyLoss            EventCode = "loss.copy"
)

// Kind returns the part of the code before the dot.
func (c EventCode) Kind() string {
	kind, _, _ := strings.Cut(string(c), ".")
	return kind
}

// About identifies the subject of an event or a trouble. If Type is empty, the subject is Node. If Node is
// also zero, the subject is the whole cluster.
type About struct {
	Node placement.NodeID // the node that is affected; 0 if none is
	Type string           // "disk", "brick", "target", "schedule", "job", ...
	ID   string           // unique within Type; the ID of a disk or brick survives a rename
	Name string           // the name at the time
}

func AboutNode(id placement.NodeID) About { return About{Node: id} }

func AboutDisk(d *Disk) About { return About{Type: "disk", ID: UUID(d.ID), Name: d.Name} }

func AboutBrick(node placement.NodeID, number uint32, path string) About {
	return About{Node: node, Type: "brick", ID: fmt.Sprintf("%d/%d", uint32(node), number), Name: path}
}

// AboutName returns a subject whose name is its only identifier.
func AboutName(typ, name string) About { return About{Type: typ, ID: name, Name: name} }

func (a About) encode() *metapb.About {
	if a.Type == "" {
		return nil
	}
	return &metapb.About{Type: a.Type, Id: a.ID, Name: a.Name}
}

// aboutOf decodes the subject of an event, and truncates long fields. A long field must not cause the command to be
// refused. A node of petal 0.2 ignores these fields and would accept the command, so the nodes would reach
// different states.
func aboutOf(node uint32, p *metapb.About) About {
	return About{Node: placement.NodeID(node), Type: truncate(p.GetType()), ID: truncate(p.GetId()), Name: truncate(p.GetName())}
}

// Events returns the latest events, oldest first. The caller must not modify the slice.
func (s *State) Events() []*Event { return s.events }

// Note returns the command that adds an event, unless an equal one was added within the last hour.
func Note(code EventCode, about About, text string) *metapb.Command {
	return Command(&metapb.Note{Kind: code.Kind(), Code: string(code), Node: uint32(about.Node), About: about.encode(), Text: text})
}

func (n *State) note(c *metapb.Note) error {
	if len(c.Kind) > maxEventKind || c.Kind == "" || c.Text == "" {
		return refuse(ErrInvalid, "event", "its kind or its text is missing", "")
	}
	n.addEventOnce(Event{Kind: c.Kind, Code: EventCode(truncate(c.Code)), About: aboutOf(c.Node, c.About), Text: n.eventText(c.Text)})
	for _, l := range c.Lost {
		n.markLost(c.LastWrites, linkID(l.Gmap, l.Position))
	}
	return nil
}

func (n *State) event(code EventCode, about About, format string, args ...any) {
	n.addEvent(n.newEvent(code, about, format, args...))
}

// eventOnce adds an event unless an equal one was added within the interval onceIn. Events are compared by
// text, and all nodes must reach the same result. If you change the text of such an event, add its old
// wording to formatsOf02.
func (n *State) eventOnce(code EventCode, about About, format string, args ...any) {
	n.addEventOnce(n.newEvent(code, about, format, args...))
}

// linkEvent reports a step that a node has taken in a link. In a uniform placement the node takes the same step in
// hundreds of links, so the event is skipped if it repeats the node's latest link event.
func (n *State) linkEvent(l *Link, node placement.NodeID, code EventCode, format string) {
	e := n.newEvent(code, AboutNode(node), format, n.NameOf(node))
	if !n.gmaps[l.ID.GMap].Uniform {
		e.Text += " (" + linkThing(l.ID) + ")"
		n.addEvent(e)
		return
	}
	for _, old := range slices.Backward(n.events) {
		if old.Kind == e.Kind && old.Node == node {
			if old.Text == e.Text {
				return
			}
			break
		}
	}
	n.addEvent(e)
}

func (n *State) newEvent(code EventCode, about About, format string, args ...any) Event {
	if !n.Supports(PlainEvents) {
		format = cmp.Or(formatsOf02[code], format)
	}
	return Event{Kind: code.Kind(), Code: code, About: about, Text: n.eventText(fmt.Sprintf(format, args...))}
}

func (n *State) addEvent(e Event) {
	n.nextEvent++
	e.Number, e.Time, e.Caller = n.nextEvent, unixMs(n.now), n.caller
	n.events = append(slices.Clone(n.events[max(0, len(n.events)-MaxEvents+1):]), &e)
}

// onceIn is how long a repeated event is suppressed. A service manager retries a refused start several times a minute.
const onceIn = time.Hour

func (n *State) addEventOnce(e Event) {
	if !n.hasRecentEvent(func(old *Event) bool { return old.Kind == e.Kind && old.Text == e.Text }) {
		n.addEvent(e)
	}
}

// hasRecentEvent reports whether the requester of the current command has caused a matching event within the
// interval onceIn.
func (n *State) hasRecentEvent(matches func(*Event) bool) bool {
	since := unixMs(max(n.now-onceIn.Milliseconds(), 1))
	return slices.ContainsFunc(n.events, func(e *Event) bool {
		future := toMs(e.Time) >= n.now+onceIn.Milliseconds() && n.Supports(ClockChecks) // stamped by a clock that was ahead
		return e.Caller == n.caller && e.Time.After(since) && !future && matches(e)
	})
}

// eventText truncates a text to maxEventText bytes. Since petal 0.3 it marks the truncation.
func (n *State) eventText(text string) string {
	const mark = " [cut]"
	if len(text) <= maxEventText || !n.Supports(PlainEvents) {
		return truncate(text)
	}
	return strings.ToValidUTF8(text[:maxEventText-len(mark)], "") + mark
}

func truncate(text string) string {
	if len(text) > maxEventText {
		return strings.ToValidUTF8(text[:maxEventText], "")
	}
	return text
}

// maxCaller is the greatest length of a caller's description, in bytes.
const maxCaller = 200

type callerKey struct{}

// WithCaller returns a context whose proposals name the person or program that requested them,
// such as "token ci from 192.0.2.7". The events of these proposals show it as Event.Caller.
func WithCaller(ctx context.Context, caller string) context.Context {
	return context.WithValue(ctx, callerKey{}, strings.ToValidUTF8(caller[:min(len(caller), maxCaller)], ""))
}

// CallerOf returns the caller that WithCaller has set, or the empty string.
func CallerOf(ctx context.Context) string {
	caller, _ := ctx.Value(callerKey{}).(string)
	return caller
}

// recordRefusal logs an event if a refused command is important enough that an administrator should learn of it,
// even when a program sent the command. This applies to the commands that join, replace, start or remove a node,
// and to the command that forces a link to another copy. It also applies to the creation of a disk if the error is
// ErrInvalid, for example because the disk cannot be placed.
func (n *State) recordRefusal(cmd *metapb.Command, why error) {
	e, refused := errors.AsType[*Error](why)
	if n.clusterID == (ID{}) || !refused {
		return
	}
	code, node, what := n.refusalText(cmd, e)
	if what == "" {
		return
	}
	n.now, n.caller = cmd.UnixMs, cmd.Caller
	defer func() { n.now, n.caller = 0, "" }()
	if !n.refusedBy02(what + ": ") {
		n.eventOnce(code, AboutNode(node), "%s: %s", what, e.Error())
	}
}

// refusalText returns the code, the node and the opening words of the event for a refusal. The text is empty
// if the refusal needs no event.
func (n *State) refusalText(cmd *metapb.Command, e *Error) (EventCode, placement.NodeID, string) {
	switch k := cmd.Kind.(type) {
	case *metapb.Command_Join:
		return JoinRefused, 0, fmt.Sprintf("node %q was not let in", k.Join.Name)
	case *metapb.Command_ReplaceNode:
		// Log the refusal only if no member runs petal 0.2. Such a member would not log it, so its state would
		// differ from that of the others. This includes a member that is down, because it may come back.
		if n.Supports(Replacements) {
			return JoinRefused, 0, fmt.Sprintf("node %q was not replaced", k.ReplaceNode.Name)
		}
	case *metapb.Command_Start:
		id := placement.NodeID(k.Start.Node)
		return StartRefused, id, fmt.Sprintf("node %s may not start", n.NameOf(id))
	case *metapb.Command_Leave:
		return "refused.removal", 0, fmt.Sprintf("node %q was not removed", k.Leave.Name)
	case *metapb.Command_ForceLink:
		return "refused.force", 0, linkThing(linkID(k.ForceLink.Gmap, k.ForceLink.Position)) + " was not forced to another copy"
	case *metapb.Command_CreateDisk:
		if e.Kind == ErrInvalid {
			return "refused.disk", 0, fmt.Sprintf("disk %q was not made", k.CreateDisk.Name)
		}
	}
	return "", 0, ""
}
