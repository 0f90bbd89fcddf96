package web

import (
	"time"

	"petal/appliance/api"
	"petal/appliance/health"
)

var trashTable = table[api.TrashEntry]{
	name: "entries", subject: "entry", empty: "The trash is empty.",
	rows: func(v *view) []api.TrashEntry { return reversed(read(v, &v.d.lists.trashEntries)) },
	columns: []column[api.TrashEntry]{
		textColumn("Entry", func(e api.TrashEntry) string { return e.Name }).adding(func(e api.TrashEntry) []piece {
			word := health.TrashWord(e)
			return []piece{pieceIf(word != api.DiskHealthy, badge(toneOf(word), word)),
				pieceIf(e.Locked, badge(neutral, "locked")), pieceIf(e.Deleting, badge(neutral, "being deleted"))}
		}),
		textColumn("Cause", func(e api.TrashEntry) string { return e.Cause }).styled("word"),
		sizeColumn("Size", func(e api.TrashEntry) uint64 { return e.Size }),
		sizeColumn("Used", func(e api.TrashEntry) uint64 { return e.Used }),
		countColumn("Snapshots", func(e api.TrashEntry) int { return e.Snapshots }).minor(),
		timeColumn("Since", func(e api.TrashEntry) time.Time { return e.Since }).minor(),
		timeColumn("Expires", func(e api.TrashEntry) time.Time { return e.Expires }),
	},
	each: func(e api.TrashEntry) (buttons []button) {
		if !e.Deleting {
			buttons = append(buttons, formButton("Restore", "restore-disk", "entry", e.Name))
		}
		if !e.Deleting && !e.Locked {
			buttons = append(buttons, formButton("Delete", "delete-trash-entry", "entry", e.Name))
		}
		return buttons
	},
	several: []button{formButton("Restore", "restore-disk"), formButton("Delete permanently", "delete-trash-entry")},
}

func trashPage(v *view) page {
	settings := factsOf(v, "Settings and space")
	if t, ok := answerOf(v, v.d.lists.trash.get); ok {
		keep := func(seconds uint64) string { return pick(seconds == 0, "off", "keeps entries for "+period(seconds)) }
		next := orZero(t.Next)
		settings.show("Trash", []piece{message(keep(t.Keep)), pieceIf(t.Next != nil, hint("From "+when(next.From)+": "+keep(next.Keep)))},
			formButton("Change", "set-trash")).
			add("Holds", size(t.Used)+textIf(t.Locked > 0, ", of which "+size(t.Locked)+" is locked"))
	}
	return cardsPage("Trash", "The trash keeps deleted disks, and the contents of disks before a rollback or a shrink. "+
		"An entry keeps its space until it expires or is deleted, even if a drive is full.",
		[]card{trashTable.list(v).titled("Entries", formButton("Empty the trash", "empty-trash")), settings})
}
