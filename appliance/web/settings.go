package web

import (
	"cmp"
	"fmt"
	"time"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

func settingsPage(v *view) page {
	st := read(v, &v.d.lists.status)
	c := st.Cluster
	cluster := factsOf(v, "Cluster").add("Name", c.Name).add("ID", c.ID).
		add("Nodes", fmt.Sprintf("%d of %d up", c.Up, c.Nodes)+textIf(c.Alone, "; no other node can join, because `cluster.listen` is not set")).
		add("Voters", listed(c.Voters...)).add("Protocol release", fmt.Sprint(c.Release))
	if t := c.TimeScale; t != nil {
		cluster.add("Time scale", listed(fmt.Sprint(t.Scale), textIf(t.Next != 0, fmt.Sprint("changing to ", t.Next)),
			textIf(t.Former != 0, fmt.Sprint("changing from ", t.Former))), formButton("Change", "change-cluster")).
			add("Host timeout", fmt.Sprintf("after losing a path, a host must wait %g seconds before it retries on another", t.HostTimeout))
	}
	encryption := factsOf(v, "Encryption").
		show("Drives", encryptionOf(read(v, &v.d.lists.nodes))).
		add("Required", pick(c.Encrypted, "yes: every drive must be encrypted", "no"), formButton("Change", "require-encryption")).
		add("Between nodes", textIf(!c.Alone, pick(c.Plain, "none at this node, because `cluster.plain` is set", "TLS")))
	node := factsOf(v, "This node, "+st.Node).add("Version", st.Version).add("Started", when(st.Started)).
		add("Configuration", cmp.Or(st.Config, "no file"), formButton("Reload", "reload")).
		add("Read cache", fmt.Sprintf("%s of %s used; %d\u00a0%% of the blocks read were in it", size(st.Cache.Used), size(st.Cache.Budget),
			percent(st.Cache.Hits, st.Cache.Hits+st.Cache.Misses)))
	for _, p := range st.Portals {
		node.show("Portal", []piece{message(fmt.Sprintf("%s, in group %d", p.Listen, p.Group)), badge(toneOf(p.State), p.State), trouble(p.Error)})
	}
	return cardsPage("Settings", "", []card{cluster, encryption, node})
}

// encryptionOf tells how many bricks are encrypted, and names the nodes that are the exceptions.
func encryptionOf(nodes []api.Node) []piece {
	var all, encrypted int
	var unencrypted, locked []string
	for _, n := range nodes {
		for _, b := range n.Bricks {
			switch all++; {
			case b.Locked:
				encrypted, locked = encrypted+1, appendNew(locked, n.Name)
			case b.Encrypted:
				encrypted++
			default:
				unencrypted = appendNew(unencrypted, n.Name)
			}
		}
	}
	return []piece{message(fmt.Sprintf("%d of %s encrypted", encrypted, phrase.Count(all, "drive"))),
		pieceIf(encrypted > 0 && encrypted < all, hint("Not encrypted: drives of "+phrase.Some(unencrypted))),
		pieceIf(len(locked) > 0, trouble("Not unlocked: drives of "+phrase.Some(locked)))}
}

var tokenTable = table[api.Access]{
	name: "tokens", subject: "token",
	rows: func(v *view) []api.Access { return ask(v, v.client().AccessTokens) },
	columns: []column[api.Access]{
		textColumn("Token", func(a api.Access) string { return a.Name }).adding(func(a api.Access) []piece {
			return []piece{pieceIf(a.State != "good", badge(warning, a.State))}
		}),
		textColumn("Role", func(a api.Access) string { return string(a.Role) }).styled("word"),
		textColumn("Limits", func(a api.Access) string {
			return listed(textIf(a.Host != "", "host "+a.Host), textIf(a.Prefix != "", "names that begin with "+a.Prefix),
				textIf(a.Quota > 0, size(a.Used)+" of "+size(a.Quota)+" used"),
				textIf(a.KeepFor > 0, "keeps snapshots for "+period(a.KeepFor)), textIf(a.FollowRules, "may change access rules"))
		}),
		textColumn("Maker", func(a api.Access) string { return a.Maker }).minor(),
		timeColumn("Created", func(a api.Access) time.Time { return a.Created }),
		timeColumn("Expires", func(a api.Access) time.Time { return orZero(a.Expires) }).adding(func(a api.Access) []piece {
			return plain(textIf(a.Expires == nil, "never"))
		}),
	},
	each: func(a api.Access) (buttons []button) {
		if a.Prefix != "" || a.Role == api.Replica { // other tokens have no limits to change
			buttons = append(buttons, formButton("Change", "change-token", "token", a.Name))
		}
		return append(buttons, formButton("Revoke", "remove-token", "token", a.Name))
	},
	several: []button{formButton("Revoke", "remove-token")},
}

func tokensPage(v *view) page {
	return listPage("Access tokens", "Programs, other clusters and `petal --node` use the API with a token.", tokenTable.list(v),
		formButton("Create a token", "create-token"))
}
