// Package replica runs the link members of one node. It receives operations on chunks from coordinators on
// this and other nodes, and performs each operation on all members of the chunk's link or on none.
//
//	coordinator: Do                other members: Receive
//	        |                              |
//	   dedupe R12, age R13                 |
//	   lease R5, vver R1                   |
//	   block lock, read-modify-write       |
//	        |                              |
//	        v      one mutex per link      v
//	   +---------------------------------------+      Send
//	   |  link.Machine: stamps, order, commit  | -----------> other members
//	   +---------------------------------------+
//	        |  Append, Commit, Abandon     ^ durable
//	        v                              |
//	              a brick of this node
//
// A link.Machine ("the state machine") makes the protocol's decisions, but never sees data. This package
// drives the state machine, performs its effects and handles the data. It does the read-modify-write for
// partial blocks and for COMPARE AND WRITE, appends records to the journal in stamp order, copies the blocks
// that a member lacks (R9), and sends the replies. The cluster state and the lease come from package meta,
// through Apply and SetLease.
//
// This package is not the coordinator. It sees one chunk at a time and knows nothing about commands,
// initiators or reservations. It knows only that a disk has a version (VVer), and that an operation with an
// older version must not take effect.
//
// The package uses callbacks and starts no goroutines. It takes the time from a Clock and is deterministic:
// the same calls give the same results in the same order. All methods may be called from any goroutine.
// Callbacks run without locks held. In the comments of this package, "the mutex" is the mutex of one
// linkMember.
//
// The rules R1 to R14 are described in docs/internals/protocol.md.
package replica
