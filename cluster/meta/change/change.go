// Package change holds what all commands of the cluster state have in common: the time and the requester of a command,
// the events that it logs, the errors with which it is refused, and the releases that decide what it may do. It knows
// none of the other parts of the state. See package meta.
package change

import (
	"time"

	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// History is the cluster's event log. Its methods only read, and are safe for concurrent use.
type History struct {
	nextEvent uint64   // the number of the latest event
	events    []*Event // oldest first, at most MaxEvents
}

// Change is the context of the command that is being applied. It is not safe for concurrent use.
type Change struct {
	UnixMs      int64 // the time of the proposal
	KeepsCopies bool  // bricks keep the copies that the command takes out of their links

	// Flaps reports whether a node is known to be unreliable, and stays in service. It may be nil.
	Flaps func(placement.NodeID) bool

	caller  string
	history *History
	members Members
}

// Members reports the features that all nodes have. A Change asks each time, because a command that starts or removes a
// node changes the answer, and with it the wording of its own events.
type Members interface{ Supports(Feature) bool }

// Begin returns the context of cmd. history and members must belong to the state that is being built.
func Begin(cmd *metapb.Command, history *History, members Members) *Change {
	return &Change{UnixMs: cmd.UnixMs, KeepsCopies: cmd.Keeps, caller: cmd.Caller, history: history, members: members}
}

// Now returns the time of the proposal, or the zero Time if it has none.
func (n *Change) Now() time.Time { return conv.Time(n.UnixMs) }
