// Package brick stores the data of one drive. New writes go to a journal. Later they are destaged to extents
// of 64 KiB. A map records which extent holds each chunk, and the checksum of each 4 KiB block. A chunk with
// only a few blocks uses 4 KiB slots in shared extents instead (extent/frags.go).
//
//	Append ---> journal -----------------> Done: durable, still invisible
//	   |  (whole chunks: data goes directly
//	   |   to a fresh extent, in parallel)
//	Commit ---> pending index, cache ----> Read sees it
//	                  |
//	               destage, after 2 s or when the journal fills:
//	                  write data to its extent, sync, update the map
//	                  |
//	               map flush ------------> journal trimmed, freed extents reused
//
// A brick is a directory:
//
//	super      identity, incarnation, links, router; four copies   super.go
//	lock       held while the brick is open
//	journal/   see package journal; the headers of its records     header.go
//	map/       Pebble without a write-ahead log; keys and values   package pmap
//	data/      files of 1 GiB, 16384 extents each                  package extent
//	ballast    space for the map when the file system is full      extent/ballast.go
//	state.0    a copy of the cluster state                         statefiles.go
//	state.1    the same; the brick alternates between the two      statefiles.go
//	scrub      how far a scrub has read the brick                  bookmark.go
//
// A brick neither orders records nor talks to other bricks. Its caller decides the order of records, when
// they are committed, and what to do about a bad block. A brick guarantees that:
//
//   - a record that is Done survives any crash intact;
//   - a committed record is never undone;
//   - a read returns the data last written, or a MediumError that names the block;
//   - there is always space to destage acknowledged data.
//
// The comments in this package use these terms:
//
//   - An extent-write is a record whose data goes directly to an extent instead of the journal.
//   - A record is settled when its extent, if it has one, is completely written. It is torn if a crash
//     interrupted its write.
//   - A record is open from Append until it is committed or abandoned, and pending until it is destaged.
//   - A fill is a record that supplies missing blocks (AppendFill).
//   - A control record affects more than one chunk, for example by dropping an epoch.
//   - The applied mark is the LSN up to which the effect of every record is in the map.
//   - "The shard's lock" is the lock of one part of the pending index. It has nothing to do with parity.
//
// Package vfs lists the assumptions about the drive. The comments in super.go, destage.go, replay.go and
// package extent describe the states that a crash can leave, and those in unreadable.go what a read error causes.
// Rules R1 to R14 are in docs/internals/protocol.md.
package brick
