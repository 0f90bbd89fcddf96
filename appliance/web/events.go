package web

import (
	"strconv"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/api/server"
)

var eventTable = table[api.Event]{
	name: "events", csvOrder: []string{"kind", "node", "text", "mark", "time", "number", "by"},
	rows: func(v *view) []api.Event { return reversed(server.EventsFor(v.who.Role, read(v, &v.d.lists.events))) },
	key:  func(e api.Event) string { return strconv.FormatUint(e.Number, 10) },
	columns: []column[api.Event]{
		timeColumn("Time", func(e api.Event) time.Time { return e.Time }),
		textColumn("Kind", func(e api.Event) string { return e.Kind }).styled("word"),
		textColumn("What happened", func(e api.Event) string { return e.Text }).called("text").styled("prose").showing(func(e api.Event) []piece {
			return []piece{pieceIf(e.Attention, badge(warning, "attention")), pieceIf(e.Resolved && !e.Attention, badge(good, "resolved")),
				tag(e.Condition), message(e.Text + e.Cause())}
		}),
		textColumn("Node", func(e api.Event) string { return e.Node }).hidden(),
		textColumn("Mark", func(e api.Event) string { return strings.TrimSuffix(e.Mark(), ": ") }).hidden(),
		countColumn("Number", func(e api.Event) int { return int(e.Number) }).hidden(),
		textColumn("By", func(e api.Event) string { return e.By }).hidden(),
	},
}

func eventsPage(v *view) page { return listPage("Events", "", eventTable.list(v)) }
