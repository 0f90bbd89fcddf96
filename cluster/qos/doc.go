// Package qos enforces the I/O limits of disks, and shares a saturated node fairly between its disks. Both
// work by delaying answers, never commands. A host keeps a bounded number of commands in flight, so late
// answers slow it down, while every command takes effect at the same point and in the same order as without
// limits. A write that was delayed before it started could take effect after its host had abandoned the path
// and rewritten the block through another node (R13 of docs/internals/protocol.md).
//
//	host ---- command ----> Begin ... disk ... End
//	     <--- answer ------ Hold: as soon as the disk has both allowance and room
//
// Allowance. One node keeps a disk's budget (Take). Each node draws small amounts from it, one at a time and
// slightly ahead of need. Competing nodes thus get equal shares, and a single node gets the whole budget.
//
// Room. A node is saturated when its disks together have nodeLoad in flight. A disk with more than an equal
// share of that load gets its answers only as its other commands complete.
//
// The package has no goroutines, uses only the clock that it is given, and does not use the network.
package qos
