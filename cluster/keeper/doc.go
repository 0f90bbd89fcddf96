// Package keeper does the background work on the links of which this node is the head. It has five jobs:
//
//	seal      erasure-codes the data that is cold or belongs to a snapshot (seal.go)
//	rebuild   compares the shards in a link's places with the link's seals, rebuilds or moves the shards that are
//	          missing, and deletes those that no seal refers to (tally.go); it also maintains the labels of the
//	          shards, and restores lost seals from them (labels.go)
//	scrub     reads and compares all copies and shards, and repairs those that are corrupt (scrub.go)
//	verify    scrubs the copy of a disk before it replaces the disk (verify.go)
//	loss      lists the blocks that are lost, so that the status can report them
//
// The keeper stores nothing durably. Its work follows from the cluster state and from the contents of the bricks, so
// any step may be interrupted, and the next head starts over. The rules are under "Parity" in the description of the
// protocol.
//
// Sealing and tallying must not overlap in a link. On each brick they share one job lane; scrubs and verifications have one each.
package keeper
