// Package disks is the part of the cluster state that holds the disks and their snapshots. It builds on package layout,
// where their data is placed. It knows nothing of the targets and plans that refer to a disk, so package meta leads the
// commands that can delete one.
//
//	state.go          Catalog, and the table of commands
//	disks.go          disks; applydisks.go creates and changes them, and placement.go relates them to links
//	family.go         the tree of epochs that a disk shares with its snapshots and clones; epochs.go adds and frees them
//	snapshots.go      snapshots; cut.go creates them, after the barriers of barrier.go, and merge.go frees deleted ones
//	copies.go         copies of disks; conversion.go includes their snapshots
//	references.go     offloaded copies that move no data
//	locks.go          locks of snapshots, and the check that no command breaks one; deadline.go has the clock that ends them
//	trash.go          deleted disks that can be restored
//	replicas.go       disks that follow another cluster; senders.go limits what that cluster can delete
//	loss.go           records of lost writes; gaps.go, lostblocks.go and orphans.go describe unreadable blocks
//	forecast.go       what giving up a brick would lose; kept.go, heirs.go and salvage.go recover data
package disks
