package plans

import (
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/command"
	"petal/cluster/meta/internal/table"
	"petal/cluster/meta/internal/uuid"
)

// Plans holds the schedules, automatic locks, replications, backups and policies, on top of the disks that they name.
// Its methods only read, and are safe for concurrent use. Callers must not modify the values that they return.
type Plans struct {
	disks.Catalog

	schedules        table.Table[string, *Schedule, table.ByText]
	pendingSchedules table.Table[string, *PendingSchedule, table.ByText]
	autoLocks        table.Table[uuid.ID, *AutoLock, uuid.Order]
	replications     table.Table[uuid.ID, *Replication, uuid.Order] // the key is the uuid.ID of the replication's first disk
	restores         table.Table[string, *Restore, table.ByText]
	backupStores     table.Table[string, *BackupStore, table.ByText]
	proofs           table.Table[proofKey, *Proof, proofOrder]
	backupPlans      planTable
	formerPlans      []formerPlan // oldest first; replaced, not modified

	policies        table.Table[string, *Policy, table.ByText]
	pendingPolicies table.Table[string, *PendingPolicy, table.ByText]
	members         memberTable
	groups          table.Table[groupKey, *Schedule, byGroup] // derived from members
	expiring        table.Table[memberKey, *Expiring, byMember]
}

// Edit changes the Plans of a state that is still being built. Only package meta and its parts may make one. After
// an error the state may be half changed, and must be discarded.
type Edit struct {
	*Plans
	*change.Change
}

// disks returns an Edit without tokens, because plans only change snapshots and deadlines.
func (n Edit) disks() disks.Edit { return disks.Edit{Catalog: &n.Catalog, Change: n.Change} }

// Commands returns the commands that this part applies by itself. Package meta applies those that need more parts.
func Commands() []command.Row[Edit] {
	return []command.Row[Edit]{
		command.Since(3, Edit.deleteSnapshot),
		command.Since(3, Edit.setSchedule),
		command.Since(3, Edit.removeSchedule),
		command.Since(3, Edit.setReplication),
		command.Since(3, Edit.removeReplication),
		command.Since(3, Edit.noteReplicated),

		command.Since(4, Edit.setBackupStore),
		command.Since(4, Edit.removeBackupStore),
		command.Since(4, Edit.setBackupPlan),
		command.Since(4, Edit.removeBackupPlan),
		command.Since(4, Edit.noteBackup),
		command.Since(4, Edit.advanceClock),
		command.Since(4, Edit.setAutoLock),
		command.Since(4, Edit.recordRewrites),

		command.Since(5, Edit.noteProof),
		command.Since(5, Edit.setPolicy),
		command.Since(5, Edit.removePolicy),
		command.Since(5, Edit.releaseDisks),
		command.Since(5, Edit.backupsDeleted),
		command.Since(5, Edit.startRestore),
		command.Since(5, Edit.noteRestore),
		command.Since(5, Edit.cancelRestore),
	}
}
