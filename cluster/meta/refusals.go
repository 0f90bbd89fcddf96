package meta

import (
	"errors"
	"fmt"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// recordRefusal logs an event for the refusals that an administrator should know of even if a program sent
// the command: a node that may not join, start or be removed, a copy that may not be forced, and a disk that
// cannot be placed.
func (n *State) recordRefusal(cmd *metapb.Command, why error) {
	var e *Error
	if n.clusterID == (ID{}) || !errors.As(why, &e) {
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
