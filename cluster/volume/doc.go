// Package volume implements the disks that are in use on a node, and the coordinator that they share. It
// splits each command at chunk boundaries, computes checksums, and keeps conflicting commands in the order of
// the calls. It sends the part for each chunk (an "op") to the nodes that hold the chunk, and retries until
// one of them has performed it or the command times out.
//
//	      Volume ......... one for each disk in use on this node
//	         |
//	      Coordinator .... sends each write to the head of its link and each read
//	       /     \         to a copy in sync; retries and cancels (R12, R13)
//	Replica       Sender ---- other nodes
//	   |
//	Brick
//
// The coordinator is not a member of any link. Package replica implements the members, and checks every
// message against the protocol's rules. It is therefore harmless if the coordinator's knowledge of other
// nodes is outdated. The coordinator also does not start the node, run raft or obtain leases; package cluster
// does that and passes it the results.
//
// In this package, "the replica" means this node's replica.Server, not a replicated disk. The rules R1 to R14
// are described in docs/internals/protocol.md.
package volume
