package meta

import (
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/internal/table"
	"petal/cluster/meta/internal/uuid"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/placement"
)

// ID is a UUID, such as that of a disk, a brick or a cut.
type ID = uuid.ID

// UUID formats an ID in the standard form, as the API shows it.
func UUID(id ID) string { return uuid.Text(id) }

// State is the cluster state. It is immutable; see the package comment. The zero State precedes the first
// command.
type State struct {
	change.History
	logins.Accounts
	plans.Plans // embeds disks.Catalog, which embeds layout.Layout
	exports.Rules

	index     uint64 // of the last log entry that was applied
	term      uint64
	sessions  map[placement.NodeID]Session
	recovered []Recovered                                 // oldest first; replaced, not modified
	troubles  table.Table[string, *Trouble, table.ByText] // by kind and subject
}

// Index returns the index of the last log entry that was applied. It grows with every change.
func (s *State) Index() uint64 { return s.index }

// Term returns the raft term of that entry.
func (s *State) Term() uint64 { return s.term }

// edit is a state that one command is building, with the context of that command. Its own methods are the commands
// that span several parts. They change a part only through that part's Edit.
type edit struct {
	*State
	*change.Change
}

// edit returns a copy of s that cmd may change. The values in its tables are shared, and must be replaced, not modified.
func (s *State) edit(cmd *metapb.Command) edit {
	n := *s
	n.Layout = s.CloneLayout()
	n.sessions = table.CloneMap(s.sessions)
	c := change.Begin(cmd, &n.History, &n.Layout)
	c.Flaps = n.flaps
	return edit{&n, c}
}

func (n edit) logins() logins.Edit { return logins.Edit{Accounts: &n.Accounts, Change: n.Change} }

func (n edit) layout() layout.Edit { return layout.Edit{Layout: &n.Layout, Change: n.Change} }

func (n edit) disks() disks.Edit {
	return disks.Edit{Catalog: &n.Catalog, Change: n.Change, Tokens: &n.Accounts}
}

func (n edit) exports() exports.Edit {
	return exports.Edit{Rules: &n.Rules, Change: n.Change, Catalog: &n.Catalog}
}

func (n edit) plans() plans.Edit { return plans.Edit{Plans: &n.Plans, Change: n.Change} }
