package web

import (
	"strings"
	"time"

	"petal/appliance/api"
)

var sessionTable = table[api.NodeSession]{
	name: "sessions", subject: "session", empty: "No host is logged in.",
	rows: func(v *view) []api.NodeSession { return read(v, &v.d.lists.sessions) },
	key:  func(s api.NodeSession) string { return s.Node + "/" + s.ID },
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

// sessionList lists sessions, with a button for those that this node can end. A session's ID is unique only at its node.
// The keys of other nodes' sessions therefore keep the node's name, so that no selection ends a session by mistake.
func sessionList(v *view, sessions []api.NodeSession) listing {
	t, self := sessionTable, read(v, &v.d.lists.status).Node
	t.key = func(s api.NodeSession) string { return strings.TrimPrefix(sessionTable.key(s), self+"/") }
	t.each = func(s api.NodeSession) []button {
		if s.Node != self {
			return nil
		}
		return []button{formButton("End", "kill-session", "session", s.ID)}
	}
	t.several = []button{formButton("End", "kill-session")}
	if len(v.activity().Silent) > 0 {
		t.empty = "There are no sessions at the nodes that answered."
	}
	return t.of(v, sessions)
}

func sessionsPage(v *view) page {
	return listPage("Sessions", "A session is one path from a host to a target. To end a session, use the dashboard of its node.",
		sessionList(v, sessionTable.rows(v)))
}
