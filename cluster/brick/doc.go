// Package brick keeps the data of one disk: a journal for what has just been
// written, extents of 64 KiB for where it lives, and a map that says which
// extent holds which chunk and what the checksum of each 4 KiB block is. A
// chunk with a few blocks has slots of 4 KiB in shared extents (frags.go).
//
//	Append ---> journal -----------------> Done: durable, still invisible
//	   |  (whole chunks: data straight
//	   |   to a fresh extent, in parallel)
//	Commit ---> pending index, cache ----> Read sees it
//	                  |
//	               destage, after 2 s or when the journal fills:
//	                  data to its extent, sync, entry to the map
//	                  |
//	               map flush ------------> journal trimmed, freed extents reused
//
// A brick is a directory:
//
//	super      identity, incarnation, links, router; four copies   super.go
//	lock       held while it is open
//	journal/   package journal; the heads of its records           head.go
//	map/       Pebble without its own log; keys and values         value.go
//	data/      files of 1 GiB, 16384 extents each                  alloc.go
//	ballast    space that the map gets when there is no other      ballast.go
//
// A brick does not order records and does not agree on anything with other bricks. Its users
// decide in which order records come, when they are committed, and what to do when a block is bad.
// A brick promises four things. A record that is Done survives every crash completely. A committed
// record is never undone. A read returns what was written last, or a MediumError that names the
// block. And data that was acknowledged always finds its space.
//
// Package vfs says what is assumed of the disk. The files that write something say what a crash
// leaves of it: super.go, destage.go, recover.go, alloc.go.
//
// The rules R1 to R14 are in docs/protocol.md.
package brick
