// Package meta defines the cluster state: the nodes, placements and links, disks, targets, access rules and
// reservations of a petal cluster. It is a deterministic state machine that does no I/O. Package consensus
// decides the order of its commands, and stores and replicates the result.
//
// A link is a replication group (see package link). A placement is a gmap together with its links. A
// placement is called uniform if it has many small links, which can move between nodes. The placements that
// petal 0.1 created are not uniform: they have one link for each node.
//
//	state.go        State and the types of disks and targets; nodes.go and links.go hold those of nodes and links
//	commands.go     the table of commands, with the release and the apply function of each
//	release.go      releases, their versions and their features
//	log.go          the state machine as package consensus sees it; encode.go converts a State to protobuf
//	locks.go        locks of snapshots, and the check that no command breaks one; deadline.go has the clock that ends them
//	controller.go   excludes members from links and chooses heads
//	moves.go        plans where copies should be, and takes the next step; moveshards.go does so for shards
//	recover.go      recovers from the loss of the majority; brickcopy.go and salvage.go recover from the loss of the state
//
// A State is immutable, so a reader may keep one for as long as it likes. To apply a command, the package
// builds a new State, which shares all unchanged parts with the old one. The result depends only on the old
// state and the command, so all nodes reach the same states. If a command depends on the time or on which
// nodes hold a lease, the proposer or the leader writes that information into the command. By convention, a
// State named n may be the new state that is still being built, and a State named s is only read.
//
// Labels such as R6 refer to the rules in docs/internals/protocol.md. This package implements these parts of
// the protocol:
//
//   - giving a node's links new versions after its lease has expired (R5, applystart.go)
//   - excluding members from links (R6, controller.go)
//   - comparing the history that a brick has recorded with the state (R14, applystart.go)
//   - completing barriers (barrier.go)
//
// The state must not hold anything that changes with each write. In particular, it does not record where on a
// drive the data is; each brick stores that itself.
package meta
