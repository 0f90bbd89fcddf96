package web

import (
	"cmp"
	"slices"

	"petal/appliance/api"
)

var linkTable = table[api.Link]{
	name: "links", subject: "link", empty: "There are no links, because no disk exists.",
	rows: func(v *view) []api.Link { return read(v, &v.d.lists.links) },
	columns: []column[api.Link]{
		textColumn("Link", func(l api.Link) string { return l.ID }).styled("word"),
		stateColumn("Health", func(l api.Link) string { return l.State }),
		namesColumn("Copies", func(l api.Link) []string { return l.Nodes }).showing(copiesOf),
		textColumn("Head", func(l api.Link) string { return l.Head }).styled("word"),
		namesColumn("Shards", shardsOf),
		namesColumn("Disks", func(l api.Link) []string { return l.Disks }).linked("disk"),
	},
	each: func(l api.Link) []button {
		if l.State != api.DiskUnavailable {
			return nil
		}
		return []button{formButton("Force", "force-link", "link", l.ID)}
	},
}

// copiesOf displays the nodes of a link, and what is wrong with their copies.
func copiesOf(l api.Link) (out []piece) {
	for _, node := range l.Nodes {
		out = append(out, piece{Text: node, Link: link("node", "name", node)})
		switch {
		case !slices.Contains(l.InSync, node):
			out = append(out, badge(warning, "behind"))
		case slices.Contains(l.Filling, node):
			out = append(out, badge(neutral, "catching up"))
		}
	}
	return out
}

func shardsOf(l api.Link) (out []string) {
	for _, s := range l.Shards {
		state := pick(s.Node != "" && s.Away, " (away)", textIf(s.Lacks, " (catching up)"))
		out = append(out, cmp.Or(s.Node, "lost")+state+textIf(s.To != "", " → "+s.To))
	}
	return out
}

var moveTable = table[api.Move]{
	name: "moves", empty: "No data is moving.",
	columns: []column[api.Move]{
		textColumn("Move", moveTitle),
		countColumn("Links", func(m api.Move) int { return m.Links }),
		countColumn("With shards", func(m api.Move) int { return m.Shards }),
		numberColumn("Left", func(m api.Move) uint64 { return m.Bytes }, func(bytes uint64) string { return textIf(bytes > 0, size(bytes)) }),
	},
}

func linksPage(v *view) page {
	moves := read(v, &v.d.lists.moves)
	rebalancing := factsOf(v, "Rebalancing").
		add("Automatic", pick(moves.Rebalance, "on", "off"), formButton("Change", "set-rebalance")).
		add("Requested", textIf(moves.Rebalancing, "in progress"))
	return cardsPage("Placement", "Each disk is spread over links. A link is a group of nodes that hold the same part of some disks.",
		[]card{rebalancing, moveTable.of(v, moves.Moves).titled("Moves"), linkTable.list(v).titled("Links")},
		formButton("Rebalance now", "rebalance-now"), formButton("Limit the rate of copying", "set-resync-rate"))
}
