package change

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/cluster/meta/internal/command"
	"petal/cluster/meta/internal/conv"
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
	CopyCanceled        EventCode = "disk.copy-lost"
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

// AboutNode returns a node as the subject of an event.
func AboutNode(id placement.NodeID) About { return About{Node: id} }

// AboutBrick returns a brick as the subject of an event.
func AboutBrick(node placement.NodeID, number uint32, path string) About {
	return About{Node: node, Type: "brick", ID: fmt.Sprintf("%d/%d", uint32(node), number), Name: path}
}

// AboutName returns a subject whose name is its only identifier.
func AboutName(typ, name string) About { return About{Type: typ, ID: name, Name: name} }

// Encode returns the subject without its node, which messages store separately. It returns nil if Type is empty.
func (a About) Encode() *metapb.About {
	if a.Type == "" {
		return nil
	}
	return &metapb.About{Type: a.Type, Id: a.ID, Name: a.Name}
}

// DecodeAbout decodes the subject of an event, and truncates long fields. A long field must not cause the command to be
// refused. A node of petal 0.2 ignores these fields and would accept the command, so the nodes would reach
// different states.
func DecodeAbout(node uint32, p *metapb.About) About {
	return About{Node: placement.NodeID(node), Type: Truncate(p.GetType()), ID: Truncate(p.GetId()), Name: Truncate(p.GetName())}
}

// Events returns the latest events, oldest first. The caller must not modify the slice.
func (s *History) Events() []*Event { return s.events }

// Note returns the command that adds an event, unless an equal one was added within the last hour.
func Note(code EventCode, about About, text string) *metapb.Command {
	return command.Wrap(&metapb.Note{Kind: code.Kind(), Code: string(code), Node: uint32(about.Node), About: about.Encode(), Text: text})
}

// Log adds an event whose text is formatted as by fmt.Sprintf. All nodes must produce the same events.
func (n *Change) Log(code EventCode, about About, format string, args ...any) {
	n.AddEvent(n.NewEvent(code, about, format, args...))
}

// LogOnce adds an event unless an equal one was added within the interval onceIn. Events are compared by
// text, and all nodes must reach the same result. If you change the text of such an event, add its old
// wording to formatsOf02.
func (n *Change) LogOnce(code EventCode, about About, format string, args ...any) {
	n.AddEventOnce(n.NewEvent(code, about, format, args...))
}

// NewEvent returns the event that Log would add.
func (n *Change) NewEvent(code EventCode, about About, format string, args ...any) Event {
	if !n.members.Supports(PlainEvents) {
		format = cmp.Or(formatsOf02[code], format)
	}
	return Event{Kind: code.Kind(), Code: code, About: about, Text: n.eventText(fmt.Sprintf(format, args...))}
}

// AddEvent gives e its number, time and caller, and adds it. If the log is full, the oldest event is dropped.
// It omits the repeated outages of an unreliable node.
func (n *Change) AddEvent(e Event) {
	if n.floods(e) {
		return
	}
	n.history.nextEvent++
	e.Number, e.Time, e.Caller = n.history.nextEvent, n.Now(), n.caller
	n.history.events = append(slices.Clone(n.history.events[max(0, len(n.history.events)-MaxEvents+1):]), &e)
}

// flapCodes are the events of a node that drops out and returns.
var flapCodes = []EventCode{NodeDown, NodeUp, "lease.regained", "link.excluded", "link.catching-up", "link.caught-up"}

// flapsLogged is how many events with each of flapCodes an unreliable node may cause within onceIn.
const flapsLogged = 3

// floods reports whether e is one too many of a node that keeps dropping out. Such a node would send an alert every few seconds,
// and push all other events out of the log. Its return is logged if its outage was.
func (n *Change) floods(e Event) bool {
	switch {
	case !slices.Contains(flapCodes, e.Code) || n.Flaps == nil || !n.Flaps(e.Node):
		return false
	case e.Code == NodeUp:
		return !n.LoggedDown(e.Node)
	}
	return n.CountEvents(onceIn, func(old *Event) bool { return old.Code == e.Code && old.Node == e.Node }) >= flapsLogged
}

// LoggedDown reports whether the log has a NodeDown of a node, and no later NodeUp.
func (n *Change) LoggedDown(node placement.NodeID) bool {
	for _, e := range slices.Backward(n.history.events) {
		if e.Node == node && (e.Code == NodeDown || e.Code == NodeUp) {
			return e.Code == NodeDown
		}
	}
	return false
}

// Repeats reports whether e has the text of the latest event of its kind about its node.
func (n *Change) Repeats(e Event) bool {
	for _, old := range slices.Backward(n.history.events) {
		if old.Kind == e.Kind && old.Node == e.Node {
			return old.Text == e.Text
		}
	}
	return false
}

// CountEvents returns how many events of the last interval match.
func (n *Change) CountEvents(interval time.Duration, matches func(*Event) bool) (count int) {
	for _, e := range n.history.events {
		if n.Now().Sub(e.Time).Abs() < interval && matches(e) {
			count++
		}
	}
	return count
}

// LastEvent returns the number of the latest event, or 0 if there is none.
func (n *Change) LastEvent() uint64 { return n.history.nextEvent }

// AddNote adds the event of a command that Note has made.
func (n *Change) AddNote(c *metapb.Note) error {
	if len(c.Kind) > MaxEventKind || c.Kind == "" || c.Text == "" {
		return Refuse(ErrInvalid, "event", "its kind or its text is missing", "")
	}
	n.AddEventOnce(Event{Kind: c.Kind, Code: EventCode(Truncate(c.Code)), About: DecodeAbout(c.Node, c.About), Text: n.eventText(c.Text)})
	return nil
}

// Refused logs that a command was refused, unless that was logged within the last hour. opening begins the text.
func (n *Change) Refused(code EventCode, about About, opening string, why *Error) {
	if !n.refusedBy02(opening + ": ") {
		n.LogOnce(code, about, "%s: %s", opening, why.Error())
	}
}

// onceIn is how long a repeated event is suppressed. A service manager retries a refused start several times a minute.
const onceIn = time.Hour

// AddEventOnce is like AddEvent, but drops a repetition as LogOnce does.
func (n *Change) AddEventOnce(e Event) {
	if !n.hasRecentEvent(func(old *Event) bool { return old.Kind == e.Kind && old.Text == e.Text }) {
		n.AddEvent(e)
	}
}

// hasRecentEvent reports whether the requester of the current command has caused a matching event within the
// interval onceIn.
func (n *Change) hasRecentEvent(matches func(*Event) bool) bool {
	since := conv.Time(max(n.UnixMs-onceIn.Milliseconds(), 1))
	return slices.ContainsFunc(n.history.events, func(e *Event) bool {
		future := conv.Millis(e.Time) >= n.UnixMs+onceIn.Milliseconds() && n.members.Supports(ClockChecks) // stamped by a clock that was ahead
		return e.Caller == n.caller && e.Time.After(since) && !future && matches(e)
	})
}

// eventText truncates a text to maxEventText bytes. Since petal 0.3 it marks the truncation.
func (n *Change) eventText(text string) string {
	const mark = " [cut]"
	if len(text) <= maxEventText || !n.members.Supports(PlainEvents) {
		return Truncate(text)
	}
	return strings.ToValidUTF8(text[:maxEventText-len(mark)], "") + mark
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
