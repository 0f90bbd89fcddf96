// Package keeper does the background work on the links that this server leads.
//
//	seal.go    codes what a cut or a snapshot has frozen, puts the shards, commits the seals
//	tally.go   holds the shards that places have against the seals that the link has: rebuilds or
//	           moves those that are lacking, and deletes those that nothing names
//	scrub.go   has every copy and every shard read, compares them, and mends what has rotted
//
// Nothing of it has a state of its own on a disk. What is to be done follows from the agreed state and from
// what the bricks hold, so any step may be cut short, and the next head begins anew. docs/protocol.md,
// Parity, has the rules.
//
// Each brick has one worker for seals and tallies, which must not overlap, and one for scrubs.
package keeper
