// Package meta holds the facts that a petal cluster agrees on: its servers, placements
// and links, disks, targets, access, reservations. It is a deterministic state machine,
// the raft group that decides the order of its commands, and the leases that raft's
// leader grants. A link is a replication group (see package link).
//
//	Propose --> leader         --> wal of each voter      --> apply --> new State --> watchers
//	            checkProposal      (journal, state file)      (applyX.go)
//
//	  group.go        a server's part in the raft group, and who calls what
//	  groupraft.go    raft's Ready, elections, the application of entries
//	  wal.go          what is durable, and how it is loaded; statefile.go: raft's snapshot of the state
//	  statesend.go    sends the state to servers that are far behind
//	  propose.go      brings proposals from any server to the leader, each to take effect once; reads
//	  lease.go        the server's side of a lease (R5); leader.go: the leader's side (R6)
//	  controller.go   excludes members and chooses the heads of links; voters.go: chooses the voters
//	  moves.go        plans which copies should lie elsewhere, and takes the next step
//	  shards.go       where the shards of links with parity lie; moveshards.go: how they move
//	  scrub.go        when links are scrubbed, and what was found
//
// The state file is what raft calls a snapshot. It has nothing to do with snapshots of
// disks.
//
// A State is immutable: readers get the present one with Group.State and may keep it.
// Apply copies what it changes, and its result depends on nothing but its arguments, so
// all servers come to the same states. If a command depends on the time, or on which
// servers hold a lease, the leader puts that into the command.
//
// Rules of docs/protocol.md that live here: R5's renewal and reopening, R6
// (controller.go, leader.go), R14 (applylinks.go, witness), the completion of barriers
// (barrier.go).
//
// Nothing that changes with I/O belongs here: the positions of data are stored by the
// bricks. The package does not know connections either: Transport carries its messages.
package meta
