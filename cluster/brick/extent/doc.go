// Package extent allocates the space of a brick's data files, in extents of 64 KiB and in slots of 4 KiB. It reads and
// writes no data, and knows neither the journal nor the map; the brick tells it what they reference.
//
// An extent is in one of four states:
//
//	unbacked --GrowAhead--> free --Take--> used --Rest--> resting --Release--> free
//	    ^                                                    |
//	    '----------------------- punched --------------------'
//
// An unbacked extent is a hole in its file, or its file does not exist yet. A free extent has been allocated
// with fallocate, so a write to it cannot run out of space. A used extent is referenced by the map or by a
// pending record. A resting extent is unreferenced, but a crash could restore an older map that references
// it; it becomes free after the next map flush.
//
// Space is reserved before a record is journalled. A reservation names no particular extent; it only
// guarantees that enough extents are free or resting. The destager later exchanges the reservation for an
// extent.
//
// The states are not stored. A brick recovers them in this order:
//
//  1. Open lists the data files.
//  2. LoadPiece or LoadEntry reports what the map references, and UseMapped marks that as used. DeferScan postpones this
//     step until FinishScan.
//  3. Claim, ClaimTorn and ForceReserve add what the journal's records need.
//  4. BackReserved returns all other space to the file system, and Start begins the background work.
//
// The files divide the work like this:
//
//	alloc.go, borrow.go         reserving, taking and freeing extents
//	rows.go, frags.go           which extent or slot a chunk gets
//	grow.go, grower.go          getting space from the file system, and returning it
//	space.go, freespace.go      how much space there is
//	ballast.go                  space that is set aside for the map
//	inventory.go, audit.go      what the map references
//	open.go, recover.go         the steps above
//	slot.go, openfiles.go       where a slot lies, and the open data files
package extent
