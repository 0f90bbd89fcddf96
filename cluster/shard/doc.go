// Package shard stores the shards of parity disks on this node's bricks, and accesses the shards on other
// nodes.
//
//	replica: Read            keeper: Gather, Put, Drop, List, Check, Repair
//	      \                    /
//	       gather: reads the wanted shards, or reads k others and decodes them
//	          |
//	        calls  ---- wire, or a function call for a local brick ---->  holder --> brick
//
// A shard is a chunk stored under a placement.ShardKey. Shards are immutable and their keys are never reused.
// This package therefore needs no ordering, leases or replication: any reply that matches its checksums is
// correct. Only the calls with which a link's head modifies or lists shards require the caller and the holder
// to have the same versions of the link and of its places.
//
// A "place" is the position that holds shard i of all stripes of a link. A "holder" is the brick that a place
// is on, or is moving to. A "run" is a batch of up to brick.RunChunks chunks, unless it is long (see Link.MaxRun).
//
// A holder also keeps the Label of each of its shards, which records where in the disk the stripe belongs.
//
// Scrub uses the same calls to access the replicated copies of a link. A "pass" reads the data of several links
// for their scrubs, in the order of the drive (pass.go).
//
// Like package replica, this package uses callbacks. All methods may be called from any goroutine. Callbacks
// run without locks held, possibly before the method returns, and must not block. The rules are in
// docs/internals/protocol.md, Parity.
package shard
