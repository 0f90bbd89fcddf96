package web

import (
	"time"

	"petal/appliance/api"
)

var sessionTable = table[api.NodeSession]{
	name: "sessions", subject: "session", empty: "No host is logged in.",
	rows: func(v *view) []api.NodeSession { return read(v, &v.d.lists.sessions) },
	key:  func(s api.NodeSession) string { return s.ID },
	columns: []column[api.NodeSession]{
		textColumn("Host", func(s api.NodeSession) string { return s.Initiator }).called("initiator").linked("host"),
		textColumn("Target", func(s api.NodeSession) string { return s.Target }).linked("target").adding(func(s api.NodeSession) []piece {
			return []piece{pieceIf(s.Target == "", tag("discovery"))}
		}),
		textColumn("Node", func(s api.NodeSession) string { return s.Node }).linked("node").styled("word"),
		textColumn("From", func(s api.NodeSession) string { return s.Remote }).called("remote").styled("word"),
		textColumn("Portal", func(s api.NodeSession) string { return s.Portal }).hidden(),
		timeColumn("Since", func(s api.NodeSession) time.Time { return s.Since }).minor(),
		countColumn("In flight", func(s api.NodeSession) int { return s.Outstanding }).minor(),
	},
}

func sessionsPage(v *view) page {
	return listPage("Sessions", "A session is one path from a host to a target.", sessionTable.list(v))
}
