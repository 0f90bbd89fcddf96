// Package qos enforces the I/O limits of disks, and shares a saturated node fairly between its disks.
//
// It does both by delaying the answers to commands, never the commands themselves. A host keeps a bounded
// number of commands in flight, so late answers slow it down. Yet every command takes effect at the same
// moment and in the same order as without limits, unless the delayed answers use up the memory of its session.
// A delayed command would need new proof that the host still waits for it (R13 in
// docs/internals/protocol.md).
//
//	host ---- command ----> Begin ... disk ... End
//	     <--- answer ------ Hold: as soon as the disk has both allowance and room
//
// Allowance is the part of a disk's budget that a node may spend. One node keeps the whole budget (see
// Pacer.Take). Each node draws small amounts from it, one at a time and slightly before it needs them.
// Competing nodes thus get equal shares, and a single node gets the whole budget.
//
// Room is the additional load that a disk may put on a node. A node is saturated when the commands in flight
// of all its disks add up to nodeLoad. A disk with more than an equal share of that load then gets each
// answer only when another of its commands completes. On a node with more than two cores, a
// disk may exceed that share for as long as its commands complete quickly (see speed).
//
// The package has no goroutines, uses only the clock that it is given, and does not use the network.
package qos
