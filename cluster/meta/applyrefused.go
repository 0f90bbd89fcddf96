package meta

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// refused writes into the event log that a command was refused which the cluster's
// operator should know of, even if a machine sent it: a server that may not join or
// start, one that may not be removed, a copy that may not replace the others, a disk
// that can't be placed.
func (n *State) refused(cmd *metapb.Command, why error) {
	var e *Error
	if n.clusterID == (ID{}) || !errors.As(why, &e) {
		return
	}
	node, what := n.refusalText(cmd, e)
	if what == "" {
		return
	}
	n.now, n.caller = cmd.UnixMs, cmd.Caller
	defer func() { n.now, n.caller = 0, "" }()
	n.eventOnce("refused", node, what+": "+e.Error())
}

// refusalText describes what was refused, and to which server; it is empty if the
// operator does not need to know.
func (n *State) refusalText(cmd *metapb.Command, e *Error) (placement.NodeID, string) {
	switch k := cmd.Kind.(type) {
	case *metapb.Command_Join:
		return 0, fmt.Sprintf("node %q was not let in", k.Join.Name)
	case *metapb.Command_Start:
		id := placement.NodeID(k.Start.Server)
		return id, fmt.Sprintf("node %s may not start", n.NameOf(id))
	case *metapb.Command_Leave:
		return 0, fmt.Sprintf("node %q was not removed", k.Leave.Name)
	case *metapb.Command_ForceLink:
		return 0, linkThing(linkID(k.ForceLink.Gmap, k.ForceLink.Position)) + " was not forced to another copy"
	case *metapb.Command_CreateDisk:
		if e.Kind == ErrInvalid {
			return 0, fmt.Sprintf("disk %q was not made", k.CreateDisk.Name)
		}
	}
	return 0, ""
}

// onceIn is how long eventOnce does not repeat an event. Whoever is refused tends to
// try again, a service manager several times a minute.
const onceIn = time.Hour

// eventOnce is event, but does nothing if the same event was written recently.
func (n *State) eventOnce(kind string, node placement.NodeID, text string) {
	text = n.eventText(text)
	since := unixMs(max(n.now-onceIn.Milliseconds(), 1))
	repeats := func(e *Event) bool {
		return e.Kind == kind && e.Text == text && e.Caller == n.caller && e.Time.After(since) &&
			(toMs(e.Time) < n.now+onceIn.Milliseconds() || !n.Supports(ClockChecks)) // an event from a clock that was ahead is not recent
	}
	if slices.ContainsFunc(n.events, repeats) {
		return
	}
	n.event(kind, node, "%s", text)
}
