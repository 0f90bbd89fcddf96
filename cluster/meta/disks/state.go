package disks

import (
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/command"
	"petal/cluster/meta/internal/table"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Catalog holds the disks, snapshots and families, on top of the layout in which they are placed.
// Its methods only read, and are safe for concurrent use. Callers must not modify the values that they return.
type Catalog struct {
	layout.Layout

	nextFamily placement.Family
	families   table.Table[placement.Family, *Family, byNumber]
	dropped    table.Table[placement.Family, *Family, byNumber] // families that are dropped or have a dropped epoch; derived by setFamily

	disks        diskTable
	diskNames    table.Table[string, uuid.ID, table.ByText] // without the disks in the trash
	diskCopies   table.Table[uuid.ID, uuid.ID, uuid.Order]  // maps a disk to its unfinished copy; derived from disks
	reservations table.Table[uuid.ID, Reservation, uuid.Order]
	trash        trash
	lostBlocks   table.Table[placement.LinkID, *metapb.LostBlocks, layout.ByLink]

	snapshots snapshotTable
	holds     []Hold // oldest first; replaced, not modified
	clock     Clock
	lockLimit *time.Duration // nil means DefaultLockLimit
}

// Edit changes the Catalog of a state that is still being built. Only package meta and its parts may make one. After
// an error the state may be half changed, and must be discarded.
type Edit struct {
	*Catalog
	*change.Change
	Tokens *logins.Accounts // only read, to find the senders of replicas
}

func (n Edit) layout() layout.Edit { return layout.Edit{Layout: &n.Layout, Change: n.Change} }

// Commands returns the commands that this part applies by itself. Package meta applies those that need more parts.
func Commands() []command.Row[Edit] {
	return []command.Row[Edit]{
		command.Since(1, Edit.updateDisk),
		command.Since(1, Edit.familyFreed),
		command.Since(1, Edit.swapReservation),

		command.Since(2, Edit.bumpVVer),
		command.Since(2, Edit.completeBarrier),

		command.Since(3, Edit.freeze),
		command.Since(3, Edit.hold),
		command.Since(3, Edit.releaseHold),
		command.Since(3, Edit.mergeEpoch),
		command.Since(3, Edit.addReference),
		command.Since(3, Edit.stepCopy),

		command.Since(4, Edit.setTrash),
		command.Since(4, Edit.shortenTrash),
		command.Since(4, Edit.setLostBlocks),
		command.Since(4, Edit.sealsRestored),
		command.Since(4, Edit.noteArrival),
		command.Since(4, Edit.lockSnapshot),
		command.Since(4, Edit.setLockLimit),
		command.Since(4, Edit.renameSnapshot),
		command.Since(4, Edit.advanceConversion),

		command.Since(5, Edit.salvageDisk),
		command.Since(5, command.Batched(Edit.updateKept)),
	}
}
