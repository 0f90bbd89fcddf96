package form

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

var chapFields = []field{
	{key: "user", label: "User", zero: "--off", help: "The name with which the host logs in. If empty, the account is removed."},
	{key: "secret", label: "Secret", help: "12 to 255 characters; Windows accepts at most 16. It is never shown again, so enter it for every change."},
	{key: "mutual_user", label: "User of the target", rare: true, sticky: true,
		help: "For mutual CHAP, in which the target also proves its identity to the host."},
	{key: "mutual_secret", label: "Secret of the target", rare: true, help: "It must differ from the host's secret. If empty, the present one stays."},
}

const hostsHelp = "Initiator names or groups. "

var targetRows = []row{
	{name: "create-target", route: "POST /v1/targets", label: "Create a target", button: "Create", command: "petal target create {name}",
		about:  "A target offers disks as LUNs. You need to create one only if several disks are to share it.",
		fields: []field{{key: "name", label: "Name", help: "Such as iqn.2026-11.petal:web."}}, done: "Target {name} was created.", next: "target?name={name}",
		then: []Link{{"Map a disk to it", "do/map-disk?target={name}"}}},
	{name: "map-disk", route: "POST /v1/targets/{name}/luns", label: "Map", title: "Map a disk to a target",
		command: "petal target map {target} {disk}", about: "Hosts that log in to the target will see the disk as a LUN.",
		fields: []field{{key: "disk", label: "Disk", pick: "disk"}, {key: "target", label: "Target", inline: true},
			lunField,
			{key: "initiators", label: "Hosts that see it", flag: "allow",
				help: hostsHelp + "If you choose none, the disk's stored access rules apply, or else those of the target."},
			{key: "open", label: "Show it to every host that may log in, whatever rules it has stored", rare: true},
			{key: "force", label: "Even if hosts may still write to this LUN", rare: true}},
		explain: func(f *Form) { f.Related = []Link{{"Create a target", "do/create-target"}} }, done: "Disk {disk} is mapped to {target}."},
	{name: "unmap-lun", route: "DELETE /v1/targets/{name}/luns/{lun}", label: "Unmap", title: "Unmap {lun} from {target}",
		command: "petal target unmap {target} {lun}", confirm: "{.disk}", fields: []field{forceField},
		about: "LUN {lun} is the disk {.disk}.\nHosts lose access to the LUN, and any data that they have not flushed to it. The disk keeps its data.",
		done:  "Disk {.disk} is unmapped from {target}."},
	{name: "mask-lun", route: "PUT /v1/targets/{name}/luns/{lun}/mask", label: "Mask", title: "Choose the hosts that see {lun} of {target}", button: "Save",
		command: "petal target mask {target} {lun}", prepare: nameHosts, about: "LUN {lun} is the disk {.disk}.",
		fields: []field{{key: "initiators", label: "Hosts that see it", flag: "allow", zero: "all",
			help: hostsHelp + "If you choose none, every host that may log in to the target sees it."}},
		guard: func(f *Form) { f.guardLogins(f.value("target"), field{}.format(f.object["initiators"])) }, done: "The mask of LUN {lun} was changed."},
	{name: "share-disk", route: "POST /v1/disks/{name}/share", label: "Share between hosts", title: "Share {disk} between hosts", button: "Share",
		command: "petal target share {disk}", prepare: nameHosts,
		about: "This prepares the disk for a cluster file system, such as VMFS or CSV. It exports the disk, makes it write-through, " +
			"and shows it to exactly these hosts.",
		fields: []field{{key: "initiators", label: "Hosts", flag: "allow", help: hostsHelp}},
		guard: func(f *Form) {
			if target := targetOf(f); target != "" {
				f.guardLogins(target, nil)
			}
		},
		done: "Disk {disk} is shared.", report: reporting(func(_ *Form, x api.Share, r *Result) {
			r.Facts = []Fact{{"Target", x.Target, true}, {"LUN", fmt.Sprint(x.LUN), false}, {"Portals", strings.Join(x.Portals, ", "), false},
				{"WWID", x.WWID, false}, {"CHAP", map[bool]string{true: "required", false: "off"}[x.CHAP], false}}
		})},
	{name: "set-acl", route: "PUT /v1/targets/{name}/acl", label: "Access list", title: "Choose the hosts that may log in to {target}", button: "Save",
		primary: true, command: "petal target acl {target} [--clear]", prepare: nameHosts,
		fields: []field{{key: "initiators", label: "Hosts that may log in", flag: "add", optional: true,
			help: hostsHelp + "If you choose none, every host that can reach the nodes may log in."}},
		guard: func(f *Form) { f.guardLogins(f.value("target"), nil) }, done: "The access list of {target} was changed."},
	{name: "set-chap", route: "PUT /v1/targets/{name}/chap", label: "CHAP", title: "Set the CHAP account of {target}", button: "Save", primary: true,
		command: "petal target chap {target}", fields: chapFields, guard: guardAccount,
		about:   "Hosts that have no account of their own must log in with this one.",
		current: func(f *Form) any { return f.object["chap"] }, done: "The CHAP account of {target} was changed."},
	{name: "set-chap-user", route: "PUT /v1/targets/{name}/chap/{for}", label: "CHAP for one host", title: "Set the CHAP account of one host at {target}",
		button: "Save", command: "petal target chap {target} --initiator {for}", guard: guardAccount,
		about:  "Once a target has such an account, every host needs an account to log in.",
		fields: append([]field{{key: "for", label: "Initiator or group", inline: true, pick: "initiator", open: true}}, chapFields...),
		current: func(f *Form) any {
			users, _ := f.object["users"].([]any)
			for _, u := range users {
				if tree(u.(map[string]any)).fill("{for}") == f.value("for") {
					return u
				}
			}
			return nil
		}, done: "The CHAP account of {for} was changed."},
	{name: "clear-chap", route: "DELETE /v1/targets/{name}/chap", label: "Turn CHAP off", title: "Turn CHAP off for {target}",
		command: "petal target chap {target} --clear", confirm: "yes",
		about: "All accounts of the target are removed, and hosts log in without authentication.", done: "Target {target} has no CHAP accounts."},
	{name: "limit-target", route: "PATCH /v1/targets/{name}/limits", label: "Nodes and portals", title: "Choose where {target} is offered", button: "Save",
		command: "petal target offer {target}", about: "Sessions at the other nodes and portals end.",
		fields: []field{{key: "nodes", label: "Nodes", flag: "at-nodes", pick: "node", zero: "all", help: "If you choose none, all nodes offer the target."},
			{key: "portal_groups", label: "Portal groups", zero: "all", help: "The numbers of the groups in petal.toml."}},
		done: "The nodes and portals of {target} were changed."},
	{name: "limit-subnets", route: "PATCH /v1/targets/{name}/limits", label: "Subnets", title: "Choose the subnets that may log in to {target}", button: "Save",
		command: "petal target acl {target}", about: "Sessions from other addresses end.",
		fields: []field{{key: "subnets", label: "Subnets", flag: "subnet", zero: "all", help: "Such as 192.0.2.0/24, separated by commas."}},
		done:   "The subnets of {target} were changed."},
	{name: "rename-target", route: "POST /v1/targets/{name}/rename", label: "Rename", title: "Rename {target}", command: "petal target rename {target} {name}",
		about:  "Hosts must discover the target again, and log in under its new name.",
		fields: []field{{key: "name", label: "New name"}, {key: "force", label: forceField.label, confirms: true}},
		done:   "Target {target} is now called {name}.", next: "target?name={name}"},
	{name: "delete-target", route: "DELETE /v1/targets/{name}", label: "Delete", title: "Delete {target}", primary: true,
		command: "petal target delete {target}",
		confirm: "{target}", about: "Hosts lose access to its LUNs. The disks keep their data.", fields: []field{forceField},
		done: "Target {target} was deleted.", next: "targets"},
	{name: "set-discovery-chap", route: "PUT /v1/discovery/chap", label: "Set the CHAP account of discovery", button: "Save",
		command: "petal target chap --discovery", fields: chapFields, guard: guardAccount, about: "Hosts need this account to list the targets.",
		done: "The CHAP account of discovery was changed.", next: "targets"},
	{name: "change-group", route: "PATCH /v1/groups/{name}", label: "Add initiators", title: "Add initiators to a group", button: "Add", primary: true,
		command: "petal host group add {group} {add}", about: "A group's name can be used wherever an initiator's name can.",
		fields: []field{{key: "group", label: "Group", inline: true, open: true, help: "It is created if it does not exist."},
			{key: "add", label: "Initiators", pick: "login", open: true, required: true}},
		done: "Group {group} was changed.", next: "groups"},
	{name: "shrink-group", route: "PATCH /v1/groups/{name}", label: "Remove initiators", title: "Remove initiators from {group}", button: "Remove",
		command: "petal host group remove-initiator {group} {remove}", confirm: "{group}",
		about:  "They lose the access that the group gives them, also in their present sessions.",
		fields: []field{{key: "remove", label: "Initiators to remove", pick: "member", required: true}}, done: "Group {group} was changed."},
	{name: "delete-group", route: "DELETE /v1/groups/{name}", label: "Delete", title: "Delete {group}", command: "petal host group delete {group}",
		about: "A group that a target uses cannot be deleted.", done: "Group {group} was deleted."},
	{name: "kill-session", route: "DELETE /v1/sessions/{name}", label: "End the session", title: "End {session}", command: "petal host session kill {session}",
		about: "This is the session of {.initiator} at {.target}.\nThe host normally logs in again. To prevent that, change the target's access list. " +
			"Only the sessions at the node that serves this page can be ended here.", done: "The session has ended."},
}

// targetOf returns the form's target, or the only target of its disk, or "".
func targetOf(f *Form) string {
	if exports, _ := f.object["exports"].([]any); len(exports) == 1 {
		return tree(exports[0].(map[string]any)).fill("{target}")
	}
	return f.value("target")
}

// nameHosts replaces the initiators of a known host with its name, under which it gets its CHAP account.
func nameHosts(f *Form) (err error) {
	var t api.Target
	if name := targetOf(f); name != "" {
		if t, err = f.client.Target(f.ctx, name); err != nil {
			return err
		}
	}
	f.values = maps.Clone(f.values) // the result holds only for this one of the form's objects
	f.values["initiators"] = f.client.Hosts().Substitute(f.ctx, t, f.values["initiators"])
	return nil
}

// guardLogins asks for a confirmation if the submitted list of initiators shuts out a host that is logged in to a
// target, and that the previous list admits. It also does so if the subject's list is emptied, which admits every host.
func (f *Form) guardLogins(target string, before []string) {
	after := f.values["initiators"]
	if f.posted == nil {
		return
	}
	if len(after) == 0 {
		if !isZero(f.object["initiators"]) {
			f.danger("yes", "The list is empty, so it no longer keeps any host out.")
		}
		return
	}
	logins, err := f.client.Logins(f.ctx, target)
	f.note(err)
	groups, err := f.client.Groups(f.ctx)
	f.note(err)
	admits := func(list []string, initiator string) bool {
		has := func(name string) bool {
			return slices.ContainsFunc(list, func(s string) bool { return strings.EqualFold(s, name) })
		}
		return len(list) == 0 || has(initiator) ||
			slices.ContainsFunc(groups, func(g api.Group) bool { return has(g.Name) && slices.Contains(g.Initiators, initiator) })
	}
	var lose []string
	for _, l := range logins {
		if admits(before, l.Initiator) && !admits(after, l.Initiator) && !slices.Contains(lose, l.Initiator) {
			lose = append(lose, l.Initiator)
		}
	}
	if len(lose) > 0 {
		f.danger("yes", "These hosts are logged in, and would lose their access and get I/O errors: "+phrase.Some(lose)+".")
	}
}

func guardAccount(f *Form) {
	if f.posted != nil && f.value("user") == "" {
		f.danger("yes", "The user is empty, so the account is removed. If no account remains, hosts log in without authentication.")
	}
}
