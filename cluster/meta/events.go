package meta

import (
	"errors"
	"fmt"

	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

func (n edit) note(c *metapb.Note) error {
	if err := n.AddNote(c); err != nil {
		return err
	}
	for _, l := range c.Lost {
		n.recordLoss(c.LastWrites, layout.LinkID(l.Gmap, l.Position))
	}
	return nil
}

// recordRefusal logs an event if a refused command is important enough that an administrator should learn of it,
// even when a program sent the command. This applies to the commands that join, replace, start or remove a node,
// and to the command that forces a link to another copy. It also applies to the creation of a disk if the error is
// ErrInvalid, for example because the disk cannot be placed.
func (n edit) recordRefusal(cmd *metapb.Command, why error) {
	e, refused := errors.AsType[*change.Error](why)
	if n.ClusterID() == (ID{}) || !refused {
		return
	}
	if code, node, what := n.refusalText(cmd, e); what != "" {
		n.Refused(code, change.AboutNode(node), what, e)
	}
}

// refusalText returns the code, the node and the opening words of the event for a refusal. The text is empty
// if the refusal needs no event.
func (s *State) refusalText(cmd *metapb.Command, e *change.Error) (change.EventCode, placement.NodeID, string) {
	switch k := cmd.Kind.(type) {
	case *metapb.Command_Join:
		return change.JoinRefused, 0, fmt.Sprintf("node %q was not let in", k.Join.Name)
	case *metapb.Command_ReplaceNode:
		// Log the refusal only if no member runs petal 0.2. Such a member would not log it, so its state would
		// differ from that of the others. This includes a member that is down, because it may come back.
		if s.Supports(change.Replacements) {
			return change.JoinRefused, 0, fmt.Sprintf("node %q was not replaced", k.ReplaceNode.Name)
		}
	case *metapb.Command_Start:
		id := placement.NodeID(k.Start.Node)
		return change.StartRefused, id, fmt.Sprintf("node %s may not start", s.NameOf(id))
	case *metapb.Command_Leave:
		return "refused.removal", 0, fmt.Sprintf("node %q was not removed", k.Leave.Name)
	case *metapb.Command_ForceLink:
		return "refused.force", 0, layout.LinkThing(layout.LinkID(k.ForceLink.Gmap, k.ForceLink.Position)) + " was not forced to another copy"
	case *metapb.Command_CreateDisk:
		if e.Kind == change.ErrInvalid {
			return "refused.disk", 0, fmt.Sprintf("disk %q was not made", k.CreateDisk.Name)
		}
	}
	return "", 0, ""
}
