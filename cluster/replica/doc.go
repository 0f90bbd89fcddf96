// Package replica runs this node's link members. It receives
// operations on chunks, from coordinators here and on other nodes, and carries
// them out on all members of the chunk's link, or on none.
//
//	coordinator: Do                other members: Receive
//	        |                              |
//	   dedupe R12, age R13                 |
//	   lease R5, vver R1                   |
//	   block lock, rest of the block       |
//	        |                              |
//	        v      one mutex per link      v
//	   +---------------------------------------+      Send
//	   |  link.Machine: stamps, order, commit  | -----------> other members
//	   +---------------------------------------+
//	        |  Append, Commit, Abandon     ^ durable
//	        v                              |
//	              brick of this server
//
// The decisions are made by link.Machine, which knows neither data nor disks. The
// cluster state comes by Apply and SetLease from package meta. This package handles
// the data: it reads the rest of the blocks that a small write changes in part,
// compares, keeps the members' journals in the order of the stamps, copies what a
// member lacks (R9), and answers.
//
// It is not the coordinator: it sees one chunk at a time, and knows nothing of
// commands, initiators or reservations. It only knows that a virtual disk has a
// VVer, and that operations of an older one must not take effect any more.
//
// The package works by callbacks. It has no goroutine, takes the time from a
// Clock, and gives the same answers in the same order for the same calls. All
// methods may be called from any goroutine. No callback is made under a lock.
//
// The rules R1 to R14 are in docs/internals/protocol.md.
package replica
