package form

import (
	"slices"

	"petal/appliance/api"
)

const (
	changeHost      = "PATCH /v1/hosts/{name}"
	scriptParameter = "&script=1"
	withScript      = "host?name={host}" + scriptParameter
)

// SystemNames has the display name of each value of api.Host.System.
var SystemNames = map[string]string{api.Linux: "Linux", api.Windows: "Windows", api.ESXi: "VMware ESXi", api.Proxmox: "Proxmox VE"}

var (
	systemField   = field{key: "system", label: "System", options: []string{api.Linux, api.Windows, api.ESXi, api.Proxmox}, captions: SystemNames}
	sharedField   = field{key: "shared", label: "Share them with their other hosts", rare: true, help: "The hosts need a cluster file system."}
	takeOverField = field{key: "force", label: "Even if other initiators are using an open disk", rare: true}
)

const (
	initiatorsHelp = "One for each machine. The list has the initiators that recently tried to log in and belong to no host; check their addresses. " +
		"Linux has the name in /etc/iscsi/initiatorname.iscsi, Windows shows it with `Get-InitiatorPort`, and ESXi at its iSCSI adapter."
	hostDisksHelp = "If a disk is open to every host, only this host can use it afterwards."
)

var hostRows = []row{
	{name: "connect-host", route: "POST /v1/hosts", label: "Add a host", button: "Add the host", command: "petal host add {name}",
		about: "Add each host once, and then choose it wherever you create or restore a disk. " +
			"Petal makes its CHAP secret, and a script that connects the host to its disks.",
		fields: []field{{key: "name", label: "Name", help: "Such as web-1, or the name of a cluster of machines."},
			{key: "system", label: systemField.label, captions: SystemNames, initial: api.Linux},
			{key: "initiators", label: "Initiators", flag: "initiator", pick: "newcomer", open: true, help: initiatorsHelp},
			{key: "disks", label: "Disks", flag: "disk", pick: "disk", help: hostDisksHelp}, sharedField, takeOverField},
		done: "Host {name} was added.",
		report: reporting(func(_ *Form, h api.Host, r *Result) {
			if r.Next = "host?name=" + h.Name; len(h.Disks) > 0 {
				r.Next += "&script=1"
			} else {
				r.Then = []Link{{"Create a disk for it", "do/create-disk?host=" + h.Name}}
			}
		})},
	{name: "give-disks", route: changeHost, label: "Give disks", title: "Give disks to {host}", button: "Give", primary: true, command: "petal host set {host}",
		fields: []field{{key: "add_disks", label: "Disks", flag: "add-disk", pick: "disk", required: true, help: hostDisksHelp}, sharedField, takeOverField},
		done:   "Host {host} now has {add_disks}. Run its script again.", next: withScript},
	{name: "take-disks", route: changeHost, label: "Take disks away", title: "Take disks from {host}", button: "Take away", command: "petal host set {host}",
		about: "The disks keep their data. A disk that no other host may use is no longer exported.", when: "disks",
		fields: []field{{key: "remove_disks", label: "Disks", flag: "remove-disk", pick: "held", required: true},
			{key: "force", label: "Even if the host is logged in", confirms: true}},
		done: "Host {host} no longer has {remove_disks}."},
	{name: "add-initiators", route: changeHost, label: "Add machines", title: "Add machines to {host}", button: "Add", command: "petal host set {host}",
		about: "The machines get all disks of the host. Machines that use a disk at the same time need a cluster file system.",
		fields: []field{{key: "add_initiators", label: "Initiators", flag: "add-initiator", pick: "newcomer", open: true, required: true,
			help: initiatorsHelp}},
		done: "Host {host} was changed. Run its script on the new machines.", next: withScript},
	{name: "remove-initiators", route: changeHost, label: "Remove machines", title: "Remove machines from {host}", button: "Remove",
		command: "petal host set {host}",
		about:   "The machines still know the host's CHAP secret, until you replace it.",
		fields: []field{{key: "remove_initiators", label: "Initiators", flag: "remove-initiator", pick: "member", required: true},
			{key: "force", label: "Even if they are logged in", confirms: true}},
		done: "Host {host} was changed."},
	{name: "change-host", route: changeHost, label: "System", title: "Change the system of {host}", button: "Save",
		command: "petal host set {host}", adopts: true, fixed: map[string]string{"require_chap": ""},
		about: "The system determines the host's script.", fields: []field{systemField}, done: "Host {host} was changed."},
	{name: "renew-host-chap", route: changeHost, label: "New secret", title: "Replace the CHAP secret of {host}", button: "Replace",
		command: "petal host set {host} --renew-chap", fixed: map[string]string{"renew_chap": "yes"}, confirm: "{host}",
		about: "Sessions continue, but the host cannot log in again, even after a lost connection, until it has logged out and run its new script.",
		done:  "Host {host} has a new secret.", next: withScript},
	{name: "remove-host", route: "DELETE /v1/hosts/{name}", label: "Remove", title: "Remove {host}", command: "petal host remove {host}", confirm: "{host}",
		about:  "The host loses all its disks, which keep their data. A disk that no other host may use is no longer exported.",
		fields: []field{{key: "force", label: "Even if it is logged in"}}, done: "Host {host} was removed.", next: "hosts"},
}

// newcomers returns the initiators that have recently tried to log in and belong to no host, latest first.
func (f *Form) newcomers() (all []Option) {
	attempts, err := f.client.Hosts().Attempts(f.ctx)
	f.note(err)
	for _, x := range slices.DeleteFunc(attempts, func(x api.LoginAttempt) bool { return x.Host != "" }) {
		all = append(all, Option{Value: x.Initiator, Label: x.Initiator + " (from " + x.Address + ")"})
	}
	return all
}
