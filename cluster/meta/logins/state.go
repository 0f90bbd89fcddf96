package logins

import (
	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/command"
	"petal/cluster/meta/internal/table"
)

// Accounts holds the access tokens, the people, and the receivers of notifications.
// Its methods only read, and are safe for concurrent use. Callers must not modify the values that they return.
type Accounts struct {
	access     table.Table[string, Access, table.ByText]
	people     People
	receivers  []Destination // oldest first; replaced, not modified
	deliveries table.Table[string, Delivery, table.ByText]
}

// Edit changes the Accounts of a state that is still being built. Only package meta and its parts may make one. After
// an error the state may be half changed, and must be discarded.
type Edit struct {
	*Accounts
	*change.Change
}

// Commands returns the commands that this part applies by itself. Package meta applies those that need more parts.
func Commands() []command.Row[Edit] {
	return []command.Row[Edit]{
		command.Since(3, Edit.removeAccess),
		command.Since(3, Edit.setDelivery),

		command.Since(4, Edit.addUser),
		command.Since(4, Edit.changeUser),
		command.Since(4, Edit.removeUser),
		command.Since(4, Edit.createLoginLink),
		command.Since(4, Edit.useLoginLink),
		command.Since(4, Edit.setOpenID),
		command.Since(4, Edit.setDestination),
		command.Since(4, Edit.dropDestination),
		command.Since(4, Edit.changeAccess),
	}
}
