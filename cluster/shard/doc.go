// Package shard keeps the shards of parity disks on this node's bricks, and reaches those on others.
//
//	replica: Read            keeper: Gather, Put, Drop, List, Check, Repair
//	      \                    /
//	       gather: the wanted shards, or k others and the arithmetic
//	          |
//	        calls  ------- wire, or a call if the brick is here ------>  holder --> brick
//
// A shard is a chunk under placement.ShardKey. It never changes, and no key is ever given to another. So
// there is no order, no lease and no replication here: any answer that matches its checksums is right. Only
// the calls by which a link's head changes or counts shards need the same versions on both sides.
//
// A scrub reaches the copies of a link by the same calls.
//
// The package works by callbacks, as replica does. All methods may be called from any goroutine. Callbacks
// come without locks, perhaps before the method returns, and must not block. docs/internals/protocol.md, Parity, has
// the rules.
package shard
