// Package meta defines the cluster state: the nodes, placements and links, disks, targets, access rules and
// reservations of a petal cluster. It is a deterministic state machine that does no I/O. Package consensus decides
// the order of its commands, and stores and replicates the result. A link is a replication group (see package link).
//
//	state.go        State and the types of disks and targets; nodes.go and links.go hold those of nodes and links
//	commands.go     the table of commands, with the release and the apply function of each
//	release.go      releases, their versions and their features
//	log.go          the state machine as package consensus sees it; encode.go converts a State to protobuf
//	controller.go   excludes members from links and chooses heads
//	moves.go        plans where copies should be, and takes the next step; moveshards.go does so for shards
//	recover.go      recovers from the loss of the majority; brickcopy.go and salvage.go recover from the loss of the state
//
// A State is immutable, so a reader may keep one for as long as it likes. Applying a command copies what it changes.
// The result depends only on the old state and the command, so all nodes reach the same states. If a command depends
// on the time or on which nodes hold a lease, the proposer or the leader writes that into the command. A method whose
// receiver is called n may work on the new state while it is being built; one whose receiver is called s only reads.
//
// These rules of the protocol are implemented here: the reopening of links in R5, exclusion in R6 (controller.go),
// R14 (applystart.go) and the completion of barriers (barrier.go).
//
// Nothing that changes with each write belongs in the state. The bricks store where data is.
package meta
