package web

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// targetRow is a target with the hosts that can log in, and its sessions at all nodes.
type targetRow struct {
	*api.Target
	who      audience
	sessions int
}

var targetTable = table[targetRow]{
	name: "targets", subject: "target", empty: "There are no targets. A new disk gets one of its own.",
	rows: func(v *view) (rows []targetRow) {
		targets, groups, sessions := read(v, &v.d.lists.targets), directoryOf(v), map[string]int{}
		for _, s := range read(v, &v.d.lists.sessions) {
			sessions[s.Target]++
		}
		for i, t := range targets {
			rows = append(rows, targetRow{&targets[i], groups.audienceOf(t, nil), sessions[t.Name]})
		}
		return rows
	},
	columns: []column[targetRow]{
		textColumn("Target", func(t targetRow) string { return t.Name }).linked("target"),
		namesColumn("Disks", func(t targetRow) (disks []string) {
			for _, l := range t.LUNs {
				disks = append(disks, l.Disk)
			}
			return disks
		}).linked("disk"),
		audienceColumn("Who can log in", func(t targetRow) audience { return t.who }),
		namesColumn("Initiators", func(t targetRow) []string { return t.who.initiators }).hidden(),
		countColumn("Sessions", func(t targetRow) int { return t.sessions }),
	},
	several: []button{formButton("Set the access list", "set-acl"), formButton("Restrict", "limit-target"), formButton("Delete", "delete-target")},
}

func audienceColumn[T any](head string, of func(T) audience) column[T] {
	return textColumn(head, func(row T) string { return of(row).String() }).showing(func(row T) []piece { return of(row).pieces() })
}

func targetsPage(v *view) page {
	discovery := factsOf(v, "Discovery")
	if account, ok := answerOf(v, v.client().DiscoveryCHAP); ok {
		discovery.show("CHAP", plain(cmp.Or(accountOf(account), "None: discovery needs no secret, and lists the targets that admit the host.")),
			formButton("Change", "set-discovery-chap"))
	}
	return cardsPage("Targets", "Hosts log in to a target, and see its disks as LUNs.", []card{targetTable.list(v), discovery},
		formButton("Create a target", "create-target"))
}

func accountOf(a api.CHAP) string {
	return listed(textIf(a.User != "", "user "+a.User), textIf(a.MutualUser != "", "mutual user "+a.MutualUser))
}

// lunRow is a LUN of a target, with the hosts that can use it.
type lunRow struct {
	api.LUN
	target api.Target
	who    audience
}

func (l lunRow) buttons() []button {
	return []button{formButton("Mask", "mask-lun", "target", l.target.Name, "lun", l.Number),
		formButton("Unmap", "unmap-lun", "target", l.target.Name, "lun", l.Number)}
}

var lunTable = table[lunRow]{
	name: "LUNs", subject: "lun", empty: "The target has no disks.",
	columns: []column[lunRow]{
		countColumn("LUN", func(l lunRow) int { return int(l.Number) }).unaligned().
			showing(func(l lunRow) []piece { return plain("LUN\u00a0" + strconv.Itoa(int(l.Number))) }),
		textColumn("Disk", func(l lunRow) string { return l.Disk }).linked("disk"),
		namesColumn("Mask", func(l lunRow) []string { return l.Initiators }),
		audienceColumn("Who can use it", func(l lunRow) audience { return l.who }),
	},
	each:    lunRow.buttons,
	several: []button{formButton("Mask", "mask-lun"), formButton("Unmap", "unmap-lun")},
}

// accountList lists the CHAP accounts of a target. The default account has no owner.
func accountList(v *view, t api.Target) listing {
	accounts := slices.Clone(t.Users)
	if t.CHAP.User != "" {
		accounts = append(accounts, api.CHAPUser{CHAP: t.CHAP})
	}
	buttons := []button{formButton("Add an account", "set-chap-user", "target", t.Name), formButton("Set the default", "set-chap", "target", t.Name)}
	if len(accounts) > 0 {
		buttons = append(buttons, formButton("Remove all", "clear-chap", "target", t.Name))
	}
	return table[api.CHAPUser]{
		name: "accounts", empty: "There are no accounts, so hosts log in without authentication.",
		columns: []column[api.CHAPUser]{
			textColumn("For", func(u api.CHAPUser) string { return cmp.Or(u.For, "every host without an account") }),
			textColumn("User", func(u api.CHAPUser) string { return u.User }),
			textColumn("Mutual user", func(u api.CHAPUser) string { return u.MutualUser }),
		},
		each: func(u api.CHAPUser) []button {
			return []button{formButton("Change", pick(u.For == "", "set-chap", "set-chap-user"), "target", t.Name, "for", u.For)}
		},
	}.of(v, accounts).titled("CHAP accounts", buttons...)
}

func targetPage(v *view) page {
	t, err := v.d.Source.Target(v.r.Context(), v.param("name"))
	if err != nil {
		return refused("Target "+v.param("name"), err)
	}
	groups := directoryOf(v)
	var luns []lunRow
	for _, l := range t.LUNs {
		luns = append(luns, lunRow{l, t, groups.audienceOf(t, l.Initiators)})
	}
	access := factsOf(v, "Access").
		show("Who can log in", groups.audienceOf(t, nil).pieces()).
		show("Access list", plain(cmp.Or(listed(t.Initiators...), "none")), formButton("Change", "set-acl", "target", t.Name)).
		add("Subnets", cmp.Or(listed(t.Subnets...), "any"), formButton("Change", "limit-subnets", "target", t.Name)).
		add("Offered by", cmp.Or(phrase.And(t.Nodes), "all nodes"), formButton("Change", "limit-target", "target", t.Name)).
		add("Portals", portalsOf(t, read(v, &v.d.lists.nodes)))
	lunList := lunTable.of(v, luns).titled("Disks", formButton("Map a disk", "map-disk", "target", t.Name))
	lunList.Fixed = url.Values{"target": {t.Name}}
	sessions := where(read(v, &v.d.lists.sessions), func(s api.NodeSession) bool { return s.Target == t.Name })
	return cardsPage("Target "+t.Name, "", []card{access, lunList, accountList(v, t), sessionList(v, sessions).titled("Sessions")},
		formButton("Rename", "rename-target", "target", t.Name), formButton("Delete", "delete-target", "target", t.Name))
}

var groupTable = table[api.Group]{
	name: "groups", subject: "group",
	rows: func(v *view) []api.Group { return read(v, &v.d.lists.groups) },
	columns: []column[api.Group]{
		textColumn("Group", func(g api.Group) string { return g.Name }).styled("word"),
		namesColumn("Initiators", func(g api.Group) []string { return g.Initiators }),
		namesColumn("Used by", func(g api.Group) []string { return g.Targets }).linked("target"),
	},
	each: func(g api.Group) []button {
		return []button{formButton("Add initiators", "change-group", "group", g.Name), formButton("Remove initiators", "shrink-group", "group", g.Name),
			formButton("Delete", "delete-group", "group", g.Name)}
	},
	several: []button{formButton("Delete", "delete-group")},
}

func groupsPage(v *view) page {
	return listPage("Groups", "A group stands for its initiators in access lists, masks and CHAP accounts.", groupTable.list(v),
		formButton("Create a group", "change-group"))
}
