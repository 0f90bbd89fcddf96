package web

import (
	"strings"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

var policyTable = table[api.Policy]{
	name: "policies", subject: "policy", empty: "There are no policies, so a new disk has no snapshots and no backups.",
	rows: func(v *view) []api.Policy { return ask(v, v.client().Policies) },
	columns: []column[api.Policy]{
		textColumn("Policy", func(p api.Policy) string { return p.Name }).styled("word").adding(func(p api.Policy) []piece {
			return []piece{pendingPiece(p.Pending), pendingPiece(p.Paused), trouble(someOf("Failing or late: ", p.Behind))}
		}),
		textColumn("Selects", func(p api.Policy) string {
			return listed(phrase.Or(p.Match), someOf("with ", p.Labels), someOf("except ", p.Except))
		}),
		namesColumn("Disks", func(p api.Policy) []string { return p.Disks }).linked("disk").adding(func(p api.Policy) []piece {
			return []piece{hint(someOf("No longer selected, but still protected: ", p.Unmatched))}
		}),
		textColumn("Snapshots", func(p api.Policy) string {
			return pick(p.Keep == api.Keep{}, "none",
				listed(rhythm(p.Every, p.At, p.Zone), "keeps "+keptBy(p.Keep), textIf(p.Lock > 0, "locks for "+period(p.Lock))))
		}),
		textColumn("Backups", func(p api.Policy) string {
			return pick(p.Store == "", "none",
				listed("to "+p.Store, rhythm(p.BackupEvery, p.At, p.Zone), pick(p.BackupLock, "locked for ", "kept for ")+period(p.BackupKeep)))
		}).adding(func(p api.Policy) []piece {
			var deleted []string
			for _, x := range p.Deleted {
				deleted = append(deleted, x.Name+" at "+when(x.Expires))
			}
			return []piece{hint(someOf("Another plan backs up ", p.OtherPlan)), hint(someOf("Those of deleted disks expire: ", deleted))}
		}),
	},
	each: func(p api.Policy) []button {
		buttons := []button{formButton("Change", "set-policy", "name", p.Name)}
		if len(p.Unmatched)+len(p.Deleted) > 0 {
			buttons = append(buttons, formButton("Release disks", "release-disks", "policy", p.Name))
		}
		return append(buttons, formButton("Delete", "delete-policy", "policy", p.Name))
	},
}

// someOf names the first entries of a list after an opening. It returns "" for an empty list.
func someOf(opening string, names []string) string {
	return textIf(len(names) > 0, opening+phrase.Some(names))
}

func policiesPage(v *view) page {
	return listPage("Policies", "A policy takes snapshots of all disks with certain names or labels, and backs them up, from their creation on.",
		policyTable.list(v), formButton("Create a policy", "set-policy"))
}

// lastBackup displays when the newest backup of a disk was taken, or why it has none.
func lastBackup(d diskRow) []piece {
	switch {
	case d.LastBackup != nil:
		return []piece{{Text: when(*d.LastBackup)}, hint("in " + strings.Join(d.BackedUpTo, ", "))}
	case len(d.BackedUpTo) > 0:
		return []piece{badge(neutral, "waiting")}
	}
	return []piece{badge(neutral, "none")}
}
