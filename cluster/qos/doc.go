// Package qos keeps the hosts of a disk to its limits, and shares a node that is full between its
// disks. Both work by holding answers back, never commands. A host has only so many commands in
// flight, so it sends fewer, and every command takes effect when and in the order in which it would
// without limits. A write that waited before it began could arrive after its host has given the path
// up and written the block through another node (R13 of docs/internals/protocol.md).
//
//	host ---- command ----> Begin ... disk ... End
//	     <--- answer ------ Hold: at once, or when the disk has both an allowance and room
//
// Allowance. One node keeps a disk's budget (Take). Each node gets small amounts from it a little
// ahead of need, one at a time, so nodes that want more than there is get equal parts, and a node that
// is alone gets all.
//
// Room. A node is full when its disks together have nodeLoad in flight. A disk that has more than
// an equal part of that gets its answers only as its other commands end.
//
// The package has no goroutine or clock of its own, and knows nothing of the network.
package qos
