package exports

import (
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/internal/command"
	"petal/cluster/meta/internal/table"
	"petal/cluster/meta/internal/uuid"
)

// Rules holds the targets and all access rules of hosts.
// Its methods only read, and are safe for concurrent use. Callers must not modify the values that they return.
type Rules struct {
	targets    table.Table[string, *Target, table.ByText]
	exports    table.Table[uuid.ID, []Export, uuid.Order] // derived by setTarget
	discovery  CHAP
	groups     table.Table[string, *InitiatorGroup, table.ByText]
	guards     table.Table[uuid.ID, *Guard, uuid.Order]         // of disks that are in no target
	former     table.Table[uuid.ID, []FormerExport, uuid.Order] // of disks in the trash
	retired    table.Table[retiredKey, uuid.ID, byTargetLUN]
	remembered []remembered // oldest first, at most MaxRemembered; replaced, not modified
}

// Edit changes the Rules of a state that is still being built. Only package meta and its parts may make one. After
// an error the state may be half changed, and must be discarded.
type Edit struct {
	*Rules
	*change.Change
	Catalog *disks.Catalog // only read
}

// Commands returns the commands that this part applies by itself. Package meta applies those that need more parts.
func Commands() []command.Row[Edit] {
	return []command.Row[Edit]{
		command.Since(1, Edit.createTarget),
		command.Since(1, Edit.deleteTarget),
		command.Since(1, Edit.mapLUN),
		command.Since(1, Edit.unmapLUN),
		command.Since(1, Edit.setACL),
		command.Since(1, Edit.setCHAP),

		command.Since(3, Edit.changeGroup),
		command.Since(3, Edit.limitTarget),
		command.Since(3, Edit.maskLUN),
		command.Since(3, Edit.setCHAPUser),
		command.Since(3, Edit.renameTarget),

		command.Since(4, Edit.changeHost),
		command.Since(4, Edit.setGuard),

		command.Since(5, Edit.recreateRules),
	}
}
