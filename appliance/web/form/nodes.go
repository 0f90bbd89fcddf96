package form

import (
	"fmt"
	"net/url"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

const (
	drainNode    = "PUT /v1/nodes/{name}/drain"
	drainBrick   = "PUT /v1/nodes/{name}/bricks/{brick}/drain"
	maintainNode = "PUT /v1/nodes/{name}/maintenance"

	aboutDrain   = " to other drives, and stores no new data there. Hosts keep working, and every disk keeps all its copies."
	aboutUndrain = "The remaining data stays there, and new data may be added."
	onMachine    = "A node runs without the right to format drives, so this is done on its machine. Run the command below as root on {node}."
)

var (
	on, off = map[string]string{"on": "yes"}, map[string]string{"on": "no"}

	tokenFields = []field{{key: "seconds", label: "The token expires after", flag: "expires", initial: "1h", required: true, rare: true},
		{key: "uses", label: "Machines that may join with the token", initial: "1", implied: true, required: true, rare: true}}
	driveField = field{key: "drive", label: "New drive", required: true,
		help: "An empty drive: a path such as /dev/sdb, or its serial number. `lsblk` lists them."}
)

var nodeRows = []row{
	{name: "add-node", route: "POST /v1/tokens", label: "Add a node", button: "Show the command for the new machine", command: "petal cluster token",
		about: "Install petal on the new machine. You then get one command to run there, which asks for a token, its drives and its addresses. " +
			"The node receives its share of the data while hosts keep working.",
		fields: tokenFields, explain: explainLocks, done: "The cluster is ready for a new node.", report: reporting(showJoin), next: "nodes"},
	{name: "replace-node", route: "POST /v1/tokens", label: "Replace", title: "Replace {node}", button: "Show the command for the new machine",
		primary: true, when: "since", command: "petal cluster token",
		about: "Use this if {node} or its system drive is permanently lost. A new or reinstalled machine takes its place and its name. " +
			"If you attach the remaining drives of {node} to that machine, only the writes that they have missed are copied.\n" +
			"Install petal on the machine. You then get one command to run there, which asks for a token, its drives and its addresses.",
		fields: append([]field{{key: "node", pick: "node", subject: true, place: nowhere}}, tokenFields...),
		explain: func(f *Form) {
			if portals := f.expand("{.portals}"); portals != "" {
				f.About = append(f.About, "Hosts know the node as "+portals+". If the machine gets the same address, they reconnect by themselves. "+
					"Otherwise each host must log in at the new one.")
			}
			f.About = append(f.About, "If the other nodes have enough room, you need no new machine: they can rebuild the copies. "+
				"But a cluster needs three members to survive the next failure.")
			f.Related = []Link{{"Rebuild on the other nodes", f.address("do/rebuild-node?node={node}")}}
			explainLocks(f)
		}, done: "The cluster is ready for the replacement of {node}.", report: reporting(showJoin)},
	{name: "maintain-node", route: maintainNode, label: "Maintenance", title: "Begin the maintenance of {node}", button: "Begin the maintenance",
		primary: true, when: "!maintenance", command: "petal node maintenance {node} on", fixed: on,
		about: "Use maintenance when the node will be off for a while and return with its data. " +
			"Its copies are then not rebuilt on other nodes. This does not stop the node.",
		explain: explainMaintenance, report: reporting(func(f *Form, m api.Maintenance, r *Result) {
			switch r.Done = f.expand("{node} is in maintenance. "); {
			case m.Needed:
				r.Done += "Stop it only if you are powering the cluster off: the other nodes would have no majority, and would serve no disks."
			case len(m.Stops) > 0:
				r.Done += "While " + m.WhoIsOff() + ", these disks are not served: " + phrase.Some(m.Stops) + "."
			default:
				r.Done += "All disks stay available without it."
			}
		})},
	{name: "end-maintenance", route: maintainNode, label: "End the maintenance", title: "End the maintenance of {node}", primary: true, when: "maintenance",
		command: "petal node maintenance {node} off", fixed: off,
		about: "If the node is then down for more than a few minutes, its copies are rebuilt on other nodes.", done: "The maintenance of {node} has ended."},
	{name: "drain-node", route: drainNode, label: "Drain", title: "Drain {node}", primary: true, when: "!draining",
		command: "petal node drain {node}", fixed: on,
		about: "A drain moves all data from {node}" + aboutDrain, done: "The drain of {node} has begun.",
		then: []Link{{"Follow the drain", "progress?leaving={node}"}}},
	{name: "undrain-node", route: drainNode, label: "End the drain", title: "End the drain of {node}", primary: true, when: "draining",
		command: "petal node drain {node} --off", fixed: off, about: aboutUndrain, done: "The drain of {node} has ended."},
	{name: "rebuild-node", route: drainNode, label: "Rebuild on the other nodes", title: "Rebuild the copies of {node} on the other nodes", button: "Rebuild",
		when: "since", command: "petal node drain {node}", fixed: on,
		about: "The other nodes, including a spare one, recreate the copies that {node} holds. This is refused if they are too few or too small. " +
			"When the data is whole, you can remove {node} from the cluster.",
		done: "The other nodes are rebuilding the copies of {node}.", next: "progress?leaving={node}"},
	{name: "remove-node", route: "DELETE /v1/nodes/{name}", label: "Remove", title: "Remove {node} from the cluster", command: "petal node remove {node}",
		confirm: "{node}",
		about: "The node must hold no data, so drain it first. The cluster gets new keys, and the node's drives no longer give access to it. " +
			"To return, the machine must be set up again.",
		done: "Node {node} was removed.", next: "nodes"},
	{name: "upgrade", label: "Upgrade the nodes",
		about: "Upgrade one node or witness at a time, in any order, while hosts keep working. The list of nodes shows their versions, " +
			"and what would stop without each. Begin when the page Status says that all is well.\n" +
			"On the node, install the new package, and run `systemctl restart petal`. It needs no maintenance for that.\n" +
			"Do not go on to the next node before `petal cluster wait` has succeeded. The node has to copy the writes that it has missed, " +
			"and the next one may have the only other copy.\n" +
			"Read the manual's page on upgrades first, because some versions need further steps.", next: "nodes"},
	{name: "power-cycle", label: "Power the cluster off and on",
		about: "First shut the hosts down, or unmount and detach their disks. Then run `petal node maintenance all on`, or begin the maintenance " +
			"of all nodes here, and expect warnings about unavailable disks.\n" +
			"Run `systemctl poweroff` on the nodes and witnesses in any order, and turn the switches off last.\n" +
			"To start again, start the network, and then all nodes and witnesses in any order. They serve nothing until a majority is up. " +
			"Do not accept a loss because a node is slow to boot.\n" +
			"Run `petal node maintenance all off`, which waits until all disks are available, or end the maintenance here when all nodes are up. " +
			"Then start the hosts.",
		explain: func(f *Form) {
			nodes := url.Values{}
			for _, o := range f.offered(field{pick: "node"}) {
				if o.object["kind"] != "witness" {
					nodes.Add("node", o.Value)
				}
			}
			f.Related = []Link{{"Begin the maintenance of all nodes", "do/maintain-node?" + nodes.Encode()},
				{"End the maintenance of all nodes", "do/end-maintenance?" + nodes.Encode()}}
		}, next: "nodes"},
	{name: "add-drive", label: "Add a drive", title: "Add a drive to {node}", command: "petal drive add",
		about: onMachine + " It formats the drive, and the node uses it without a restart.",
		fields: []field{{key: "node", pick: "node", subject: true}, driveField,
			{key: "class", label: "Class", pick: "class", open: true, rare: true, help: "A word such as ssd or hdd."}}},
	{name: "replace-drive", label: "Replace the drive", title: "Replace {brick} of {node}", command: "petal drive replace {.path}",
		about:  onMachine + " The node keeps running. If the old drive works, its data is moved; otherwise it is rebuilt from the other nodes.",
		fields: []field{{key: "node", pick: "node", subject: true}, {key: "brick", label: "Old drive", pick: "brick", subject: true}, driveField}},
	{name: "replace-brick", route: "POST /v1/bricks/replace", label: "Move a drive into another", button: "Take the next step", when: never,
		about: "This concerns the node that serves this page. A drive that is out of service is removed immediately. One that works is drained first: " +
			"submit the form again when it is empty.\n" +
			"To use a new drive, choose \"Replace the drive\" instead, which does all of this.",
		fields: []field{{key: "old", label: "Path of the old drive"}, {key: "new", label: "Path of the drive that replaces it"},
			{key: "accept_loss", label: "Give up the data that has no other copy", confirms: true, rare: true},
			{key: "check", label: "Only check", rare: true}},
		explain: func(f *Form) { f.Related = []Link{{"Replace the drive", "do/replace-drive"}} }, next: "space",
		report: reporting(func(f *Form, x api.BrickReplaced, r *Result) {
			switch {
			case f.value("check") != "":
				r.Done = "The replacement is possible. Nothing was changed."
			case x.Finished:
				r.Done = f.expand("Drive {old} was removed.")
			default:
				r.Done = f.expand("Drive {old} is being drained, and still holds ") + phrase.Count(x.Links, "link") + "."
			}
		})},
	{name: "drain-brick", route: drainBrick, label: "Drain", title: "Drain {brick} of {node}", command: "petal drive drain {node} {brick}", fixed: on,
		about: "Drive {brick} is {.path}.\nA drain moves all data from the drive" + aboutDrain, done: "The drain of drive {brick} of {node} has begun."},
	{name: "undrain-brick", route: drainBrick, label: "End the drain", title: "End the drain of {brick} of {node}",
		command: "petal drive drain {node} {brick} --off", fixed: off, about: aboutUndrain, done: "The drain of drive {brick} of {node} has ended."},
	{name: "remove-brick", route: "DELETE /v1/nodes/{name}/bricks/{brick}", label: "Remove", title: "Remove {brick} of {node}",
		command: "petal drive remove {node} {brick}", confirm: "{node}",
		about: "Drive {brick} is {.path}.\nThe drive must hold no data, so drain it first. It then stays out of use until you add it again. " +
			"If you run the command below on {node}, it also takes the drive out of petal.toml.",
		done: "Drive {.path} was removed."},
	{name: "set-brick-class", route: "PUT /v1/nodes/{name}/bricks/{brick}/class", label: "Class", title: "Change the class of {brick} of {node}",
		button: "Save", command: "petal drive set {node} {brick}", about: "Drive {brick} is {.path}.\nData of other classes then moves off the drive.",
		fields: []field{{key: "class", label: "Class", pick: "class", open: true, help: "A word such as ssd or hdd, or default."}},
		done:   "Drive {brick} of {node} is in the class {class}."},
	{name: "rename-class", route: "POST /v1/classes/{name}/rename", label: "Rename", title: "Rename {class}", command: "petal drive class rename {class} {new}",
		about: "All drives and disks of the class are put into the other class.", fields: []field{{key: "class", name: "new", label: "New name"}},
		done: "Class {class} is now called {new}."},
	{name: "default-class", route: "POST /v1/classes/{name}/default", label: "Use for new disks", title: "Use {class} for new disks",
		command: "petal drive class default {class}", about: "New disks get this class unless they name another. Existing disks stay where they are.",
		done: "New disks get the class {class}."},
	{name: "reload", route: "POST /v1/reload", label: "Reload petal.toml", command: "systemctl reload petal", next: "nodes",
		about: "The node that serves this page reads its configuration again. Hosts keep working.", done: "The node has reloaded its configuration."},
	{name: "set-resync-rate", route: "PUT /v1/throttle", label: "Limit the rate of catching up", button: "Save", command: "petal node throttle {rate}",
		about:  "This limits how fast the node that serves this page copies the data that it lacks, until it restarts.",
		fields: []field{{key: "rate", label: "Rate", help: "From 1 MiB/s to 1 TiB/s."}}, done: "The node copies at most {rate}.", next: "jobs"},
}

func explainMaintenance(f *Form) {
	if f.object["needed"] == true {
		f.About = append(f.About, "Without this node, the other nodes currently have no majority. No disks would be served while it is off.")
		return
	}
	disks, err := f.client.Disks(f.ctx)
	f.note(err)
	disks = slices.DeleteFunc(disks, func(d api.Disk) bool {
		return !slices.ContainsFunc(d.Health.Risks, func(r api.Risk) bool { return r.Node == f.value("node") })
	})
	if len(disks) > 0 {
		f.About = append(f.About, fmt.Sprintf("Currently, %s would not be served while it is off.", phrase.Count(len(disks), "disk")))
	}
}

// joinCommand returns the command with which a machine joins. It reads the token from the terminal, which works under
// sudo, and keeps the token out of the shell's history.
func (f *Form) joinCommand() string {
	command := "petal setup --token -"
	if f.object["kind"] == "witness" {
		command = "petal node witness --token -"
	}
	if node := f.value("node"); node != "" {
		command += " --replace " + phrase.ShellWord(node)
	}
	return command
}

// joinProgress returns the path of the page that follows a machine as it joins.
func (f *Form) joinProgress() string {
	if f.value("node") != "" {
		return f.address("progress?returning={node}")
	}
	nodes, err := f.client.Nodes(f.ctx)
	f.note(err)
	var newest uint32
	for _, n := range nodes {
		newest = max(newest, n.ID)
	}
	return fmt.Sprint("progress?after=", newest)
}

func showJoin(f *Form, t api.Token, r *Result) {
	paste := "Paste this token when it asks"
	if f.object["kind"] == "witness" {
		paste = "Paste this token, and press Enter and Ctrl-D"
	}
	r.Facts = []Fact{{"Run this on the new machine, as root or with sudo", f.joinCommand(), true}, {paste, t.Token, true},
		{"The token is a secret. It expires at", t.Expires.Local().Format(time.DateTime), false}}
	r.Follow = f.joinProgress()
}

// explainLocks says how to add a node if the API will refuse to create a join token.
func explainLocks(f *Form) {
	locks, err := f.client.Locks(f.ctx)
	f.note(err)
	schedules, err := f.client.Schedules(f.ctx)
	f.note(err)
	if len(locks.Disks) > 0 || slices.ContainsFunc(schedules, func(s api.Schedule) bool { return s.Lock > 0 }) {
		f.About = append(f.About, "This cluster uses locks. A new node is fully trusted and could destroy locked snapshots, so only root on a node can "+
			"admit one, and this page cannot. Run `petal cluster token` as root on any node. Then run `"+f.joinCommand()+
			"` as root on the new machine, and enter the token.")
		f.Related = append(f.Related, Link{"Follow the new machine", f.joinProgress()})
	}
}
