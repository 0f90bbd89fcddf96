// Package volume has the virtual disks that are in use at a node, and the coordinator that they
// share. It cuts commands at chunk edges, computes checksums and keeps conflicting commands in
// the order of the calls. It sends each chunk's part to the servers that hold the chunk, until
// one of them has carried it out or the command's time is up.
//
//	      Volume ......... one for each disk in use here
//	         |
//	      Coordinator .... sends each part to the head of its link, or a read to
//	       /     \         a good copy, again and again (R12, R13)
//	Replica       Sender ---- other servers
//	   |
//	Brick
//
// The package is not a member of links. Package replica is, and it checks every message against
// the rules. So what a coordinator believes about other servers is never more than a hint. The
// coordinator does not know how a node starts, agrees on anything or gets a lease: package
// cluster tells it what it needs.
//
// The rules R1 to R14 are in docs/internals/protocol.md.
package volume
