package form

import (
	"strings"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// Fields that several forms share.
var (
	nameField   = field{key: "name", label: "Name"}
	forceField  = field{key: "force", label: "Even if hosts use it"}
	disksField  = field{key: "disks", label: "Disks", pick: "disk"}
	schemeField = field{key: "scheme", label: "Scheme", pick: "scheme", options: []string{},
		help: "stripe keeps one copy, mirror two and mirror3 three. parity:K+M survives the loss of M nodes in less space. " +
			"The default is mirror with two or more nodes, and mirror3 with three or more and over 30 drives."}
	homeField = field{key: "home", label: "Home node", pick: "node", options: []string{api.AutoHome, api.FollowHome, api.NoHome}, rare: true,
		help: "The home holds a whole copy and coordinates all writes, which is faster. With follow, it is the node on which the host runs. " +
			"With none, the disk is spread over all nodes."}
	labelsField = field{key: "labels", label: "Labels", help: "One KEY=VALUE in each line.", rare: true}
	classField  = field{key: "class", label: "Class of drives", pick: "class", none: "as usual", rare: true,
		help: "The data is kept on the drives of this class, such as ssd."}
	sealedField = field{key: "sealed_class", label: "Class for sealed data", pick: "class", none: "the same", rare: true,
		help: "For a disk with parity: sealing moves the data to the drives of this class."}
	lunField  = field{key: "lun", label: "LUN", help: "0 to 255. If empty, the lowest free number is used."}
	atField   = field{key: "at", label: "At the time of day", help: "Such as 02:00. The intervals are counted from this time, or else from midnight."}
	zoneField = field{key: "zone", label: "Time zone", help: "Such as Europe/Berlin. If empty, UTC is used."}
)

// hostField returns the field that gives a new disk to a host. none says who can use the disk otherwise.
func hostField(none string) field {
	return field{key: "host", label: "Host", pick: "host", none: "None: " + none,
		help: "If you choose a host, only that host can use the disk, with its CHAP secret."}
}

// initiatorsField is the alternative to hostField.
var initiatorsField = field{key: "initiators", label: "Initiators or groups, instead of a host", flag: "allow", rare: true,
	help: "They are admitted by their names alone, without CHAP."}

// offerNewHost leads to the form for a host if there is none to choose.
func offerNewHost(f *Form) {
	if len(f.offered(field{pick: "host"})) == 0 {
		f.About = append(f.About, "No host has been added yet. Add it first, so that you can choose it here.")
		f.Related = append(f.Related, Link{"Add a host", "do/connect-host"})
	}
}

// afterNewDisk suggests how to reach a new disk.
func afterNewDisk(f *Form, d api.Disk, r *Result) {
	r.Then = append(toHost(f, d.Open || len(d.Exports) == 0 && d.Copy == nil), r.Then...)
}

// toHost returns the next step towards the host of the disk in the field name. needsHost means that nobody was given the disk.
func toHost(f *Form, needsHost bool) []Link {
	switch {
	case f.value("host") != "":
		return []Link{{f.expand("Connect {host} to it"), f.address(withScript)}}
	case !needsHost:
		return nil
	case len(f.offered(field{pick: "host"})) == 0:
		return []Link{{"Add a host", f.address("do/connect-host?disk={name}")}}
	}
	return []Link{{"Give it to a host", f.address("do/give-disks?add_disks={name}")}}
}

// newDiskFields returns the fields that say how a new disk is exported. none is as for hostField.
func newDiskFields(none string, own ...field) []field {
	return append(own, hostField(none), initiatorsField, openField,
		field{key: "target", label: "Target", pick: "target", open: true, rare: true,
			help: "It is created if necessary. If empty, the disk gets a target of its own."},
		field{key: "lun", label: lunField.label, help: lunField.help, rare: true},
		labelsField,
		noExportField,
		field{key: "read_only", label: "Read-only", rare: true},
		field{key: "write_back", label: "Acknowledge writes before they are durable", rare: true,
			help: "Only for the scheme stripe. A crash loses the writes that hosts have not flushed."})
}

// throughTrash leaves out the field that bypasses the trash, which the API accepts only on the admin socket.
var throughTrash = map[string]string{"permanently": ""}

var (
	noExportField = field{key: "no_export", label: "Do not export it yet", rare: true}
	openField     = field{key: "open", label: "Open to every host", rare: true}
	afterADisk    = []Link{{"Take snapshots on a schedule", "do/set-schedule?name={name}&disk={name}"}}
)

const (
	changeDisk = "PATCH /v1/disks/{name}"
	likeSource = "it gets the access rules and CHAP of its source"
)

var diskRows = []row{
	{name: "create-disk", route: "POST /v1/disks", label: "Create a disk", button: "Create", primary: true, command: "petal disk create {name}",
		about: "The disk uses space only for the data that hosts write.",
		fields: newDiskFields("nobody can use the disk yet", nameField,
			field{key: "size", label: "Size", help: "Such as 100 GiB or 2 TB.", required: true, blocks: true}, schemeField,
			field{key: "block_size", label: "Block size", options: []string{"512", "4096"}, initial: "512", implied: true, rare: true,
				help: "In bytes. Choose 512 for VMware ESXi. It cannot be changed later."}, homeField, classField, sealedField),
		done: "Disk {name} was created.", next: "disk?name={name}", then: afterADisk, explain: offerNewHost, report: reporting(afterNewDisk)},
	{name: "import-disk", label: "Import a disk", title: "Import a disk from another array or an image", command: "petal disk import {source} {name}",
		about: "Run the command below as root on a node that can read the source. The source must not change meanwhile, so stop its host first. " +
			"If the command is interrupted, run it again.\nIf the other array needs CHAP or an initiator name, see `petal disk import --help`.",
		fields: []field{{key: "source", label: "Source", required: true, help: "iscsi://ADDRESS/TARGET/LUN, a block device, or an image such as vm.qcow2."},
			{key: "name", label: "Name", required: true}, hostField("nobody can use the disk yet")},
		explain: offerNewHost, next: "disks"},
	{name: "resize-disk", route: changeDisk, label: "Resize", title: "Resize {disk}", primary: true, command: "petal disk resize {disk} {size}",
		about: "The current size is {.size}.\nHosts are notified of the new size; you must grow the file system on the host.",
		fields: []field{{key: "size", label: "New size", help: "Such as 200 GiB.", required: true, blocks: true},
			{key: "shrink", label: "Allow a smaller size", help: "All data beyond the new size is {fate}.", confirms: true},
			{key: "force", label: "Shrink it even if hosts use it", rare: true}},
		fixed: throughTrash,
		report: reporting(func(f *Form, d api.Disk, r *Result) {
			r.Done = f.expand("The size of disk {disk} is now ") + phrase.Size(d.Size) + "."
			if f.value("shrink") == "" {
				r.Done += " On the host, rescan the disk, and grow its partition and its file system."
			}
		})},
	{name: "rename-disk", route: changeDisk, label: "Rename", title: "Rename {disk}", command: "petal disk rename {disk} {name}",
		about:  "The disk keeps its identity, its LUNs and its targets, so hosts notice nothing.",
		fields: []field{{key: "name", label: "New name", required: true}}, done: "Disk {disk} is now called {name}.", next: "disk?name={name}"},
	{name: "change-disk", route: changeDisk, label: "Settings", title: "Change the settings of {disk}", button: "Save", command: "petal disk set {disk}",
		adopts: true,
		fields: []field{{key: "read_only", label: "Read-only"},
			{key: "write_back", label: "Write mode", flag: "write", spelling: [2]string{"through", "back"},
				captions: map[string]string{"through": "write-through", "back": "write-back"},
				help: "Write-through acknowledges writes when they are durable. Write-back is faster, " +
					"but a crash loses the writes that hosts have not flushed. In a cluster, it affects only a stripe with a home."},
			{key: "offload_by_map", label: "Copies that hosts offload", flag: "offload", spelling: [2]string{"data", "map"}, rare: true,
				captions: map[string]string{"data": "copy the blocks", "map": "share the blocks"},
				help:     "This concerns ODX in Windows and XCOPY in VMware. Sharing uses a snapshot, and must be set on both disks."},
			{key: "sender", label: "Token that may update this replica", pick: "token", open: true, rare: true}},
		done: "The settings of {disk} were changed."},
	{name: "label-disk", route: changeDisk, label: "Labels", title: "Change the labels of {disk}", button: "Save", command: "petal disk set {disk}",
		fields: []field{{key: "labels.set", label: "Labels to add or replace", flag: "label", help: "One KEY=VALUE in each line."},
			{key: "labels.remove", label: "Labels to remove", flag: "unlabel", help: "Their keys, separated by commas."}},
		explain: func(f *Form) {
			if labels := (field{kind: pairs}).format(f.object["labels"]); labels != nil {
				f.About = append(f.About, "Its present labels are: "+strings.Join(labels, ", "))
			}
		}, done: "The labels of {disk} were changed."},
	{name: "limit-disk", route: changeDisk, label: "Limits", title: "Limit the I/O of {disk}", button: "Save", command: "petal disk set {disk}",
		about: "The limits apply to all hosts together. Commands above a limit wait; they do not fail.",
		fields: []field{{key: "limits.iops", label: "Reads and writes per second (IOPS)", flag: "iops", zero: "none", help: "At least 10."},
			{key: "limits.bandwidth", label: "Bandwidth", flag: "bandwidth", zero: "none", help: "Such as 100 MiB/s."},
			{key: "limits.burst", label: "Burst", flag: "burst", zero: "none", help: "Unused allowance accumulates for this time, such as 30s."}},
		done: "The limits of {disk} were changed."},
	{name: "convert-disk", route: changeDisk, label: "Scheme, home and class", title: "Change the scheme, home or class of {disk}", button: "Convert",
		command: "petal disk set {disk} [--no-wait]",
		about:   "The data and the snapshots are copied in the background, while hosts use the disk. Until the end, they take space twice.",
		fields: []field{schemeField,
			{key: "home", label: homeField.label, help: homeField.help, pick: "node", options: homeField.options, zero: api.NoHome},
			{key: "class", label: classField.label, help: classField.help, pick: "class", zero: api.DefaultClass}, sealedField},
		done: "The conversion of {disk} has begun."},
	{name: "copy-disk", route: "POST /v1/disks", label: "Copy", title: "Copy {disk}", button: "Create the copy",
		command: "petal disk copy {disk} {name} [--no-wait]",
		about:   "The copy is an independent disk. It is filled in the background, and hosts see it when it is complete.",
		fields: newDiskFields(likeSource,
			field{key: "from", name: "disk", pick: "disk", subject: true, label: "Disk"}, nameField,
			schemeField, homeField, classField, sealedField),
		fixed: map[string]string{"copy": "yes"}, done: "Disk {name} is being copied from {disk}.", next: "disk?name={name}",
		explain: offerNewHost, report: reporting(afterNewDisk)},
	{name: "flatten-disk", route: changeDisk, label: "Make independent", title: "Make {disk} independent of its origin", when: "clone",
		command: "petal disk flatten {disk} [--no-wait]", fixed: map[string]string{"flatten": "yes"},
		about: "The clone gets its own copy of the data that it shares, while hosts use it.", done: "The data of {disk} is being copied."},
	{name: "seal-disk", route: "POST /v1/disks/{name}/seal", label: "Seal", title: "Seal {disk}", when: "parity", command: "petal disk seal {disk} [--no-wait]",
		about: "A parity disk first stores new data as mirrored copies. Sealing converts them to shards now, which take less space. Hosts keep working.",
		done:  "The sealing of {disk} has begun."},
	{name: "clear-loss", route: changeDisk, label: "Clear the loss", title: "Stop reporting the lost data of {disk}", when: "health.lost_links",
		command: "petal disk set {disk} --clear-loss", fixed: map[string]string{"clear_loss": "yes"}, confirm: "{disk}",
		about: "Lost blocks are filled from a drive that has returned. Blocks that a recovery has not found then read as zeros.",
		done:  "The loss of {disk} was cleared."},
	{name: "force-clear-loss", route: changeDisk, label: "Serve older data", title: "Serve older data in the lost blocks of {disk}", when: never,
		command: "petal disk set {disk} --clear-loss --force", fixed: map[string]string{"clear_loss": "yes", "force": "yes"}, confirm: "{disk}",
		about: "Hosts may then read zeros, or data that was overwritten or discarded, without an error.", done: "The loss of {disk} was cleared."},
	{name: "delete-disk", route: "DELETE /v1/disks/{name}", label: "Delete", title: "Delete {disk}", primary: true,
		command: "petal disk delete {disk}", confirm: "{disk}", about: "This deletes {disk} ({.size}).\nAll data is {fate}. Clones keep their data.",
		fields: []field{{key: "snapshots", label: "With its snapshots", help: "A disk that has snapshots is deleted only if this is ticked."}, forceField},
		fixed:  throughTrash, done: "Disk {disk} was deleted.", next: "disks"},
}

var snapshotRows = []row{
	{name: "create-snapshots", route: "POST /v1/snapshots", label: "Snapshot", title: "Take a snapshot", button: "Take the snapshot", primary: true,
		command: "petal snapshot create {disks}",
		about: "A snapshot captures a disk as a power failure would leave it. It takes space only as hosts overwrite data on the disk. " +
			"The snapshots of several disks are taken at the same instant.",
		fields: []field{{key: "name", label: "Name", help: "If empty, the current time in UTC is used."}, disksField, labelsField},
		report: reporting(func(_ *Form, made []api.Snapshot, r *Result) {
			var names []string
			for _, s := range made {
				names = append(names, s.String())
			}
			r.Done = "Taken: " + phrase.Some(names) + "."
		})},
	{name: "clone-snapshot", route: "POST /v1/disks", label: "Clone", title: "Clone {snapshot}", primary: true,
		command: "petal snapshot clone {snapshot} {name}",
		about: "The clone is a new disk, which shares the snapshot's data until hosts overwrite that data.\n" +
			"To get files back, give the clone to a host, copy the files there, and delete the clone.",
		fields: newDiskFields(likeSource,
			field{key: "from", name: "snapshot", pick: "snapshot", subject: true, label: "Snapshot"}, nameField),
		done: "Disk {name} is a clone of {snapshot}.", next: "disk?name={name}", then: afterADisk, explain: offerNewHost, report: reporting(afterNewDisk)},
	{name: "copy-snapshot", route: "POST /v1/disks", label: "Copy", title: "Copy {snapshot}", button: "Create the copy",
		command: "petal disk copy {snapshot} {name} [--no-wait]",
		about:   "The copy is an independent disk. It is filled in the background, and hosts see it when it is complete.",
		fields: newDiskFields(likeSource,
			field{key: "from", name: "snapshot", pick: "snapshot", subject: true, label: "Snapshot"}, nameField,
			schemeField, homeField, classField, sealedField),
		fixed: map[string]string{"copy": "yes"}, done: "Disk {name} is being copied from {snapshot}.", next: "disk?name={name}",
		explain: offerNewHost, report: reporting(afterNewDisk)},
	{name: "roll-back", route: "POST /v1/disks/{name}/rollback", label: "Roll back", title: "Roll back to {snapshot}", primary: true,
		command: "petal snapshot rollback {snapshot}", confirm: "{.disk}",
		about: "{.disk} returns to its contents at {.created}, with a size of {.size}.\nAll snapshots are kept, including later ones. " +
			"Data that is not in any snapshot is {fate}, unless you enter a name below to save the present contents as a new snapshot.\n" +
			"No host may have the disk mounted, not even one that has lost its connection.",
		fields: []field{{key: "keep_as", label: "Name for a snapshot of the present contents",
			help: "If empty, the present contents are {fate}."}, forceField},
		fixed: throughTrash, done: "Disk {.disk} was rolled back to {.name}."},
	{name: "lock-snapshot", route: "PUT /v1/disks/{name}/snapshots/{snapshot}/lock", label: "Lock", title: "Lock {snapshot}",
		command: "petal snapshot lock {snapshot}", confirm: "{snapshot}",
		about:  "Until the lock ends, nobody can delete the snapshot or shorten the lock, not even an admin, and its space stays in use.",
		fields: []field{{key: "for_seconds", label: "Lock for", help: "Such as 12h or 14d."}}, done: "Snapshot {snapshot} is locked for {for_seconds}."},
	{name: "delete-snapshot", route: "DELETE /v1/disks/{name}/snapshots/{snapshot}", label: "Delete", title: "Delete {snapshot}", primary: true,
		command: "petal snapshot delete {snapshot}", confirm: "{snapshot}",
		about: "You will not be able to return {.disk} to its contents at {.created}.\nThe disk and all clones keep their data.",
		done:  "Snapshot {snapshot} was deleted."},
	{name: "set-schedule", route: "PUT /v1/schedules", label: "Schedule snapshots", button: "Save", command: "petal snapshot schedule set {name} {disks}",
		identity: []string{"name"}, fixed: map[string]string{"delete_now": ""},
		about: "The cluster takes snapshots of these disks at the same instant, and deletes those that none of the rules keeps. " +
			"If the name exists, the fields that you do not change keep their present values. A shorter retention takes effect after 24 hours.",
		fields: []field{nameField, disksField, {key: "every_seconds", label: "Every", initial: "1h", help: "Such as 15m, 1h or 1d."},
			{key: "keep.hourly", label: "Hourly snapshots to keep", initial: "24", optional: true},
			{key: "keep.daily", label: "Daily snapshots to keep", initial: "7", optional: true},
			{key: "keep.weekly", label: "Weekly snapshots to keep", optional: true},
			{key: "keep.monthly", label: "Monthly snapshots to keep", optional: true},
			{key: "keep.last", label: "Newest snapshots to keep in any case", optional: true, rare: true}, rarely(atField), rarely(zoneField),
			{key: "lock_seconds", label: "Lock each snapshot for", rare: true,
				help: "Such as 2d. Nobody can delete a locked snapshot, and a change that weakens such a schedule takes effect after 24 hours."}},
		done: "Schedule {name} was saved.",
		report: reporting(func(f *Form, _ api.Schedule, r *Result) {
			if len(f.values["disks"]) > 1 {
				r.Next = "schedules"
			}
		})},
	{name: "delete-schedule", route: "DELETE /v1/schedules/{name}", label: "Delete", title: "Delete {schedule}",
		command: "petal snapshot schedule delete {schedule}",
		about:   "No more snapshots are taken, and the existing ones remain. A schedule that locks its snapshots is deleted after 24 hours.",
		done:    "The deletion of schedule {schedule} was accepted."},
	{name: "set-auto-lock", route: "PUT /v1/disks/{name}/auto-lock", label: "Automatic lock", title: "Protect {disk} against ransomware", button: "Save",
		command: "petal snapshot lock auto {disk}",
		about: "If hosts overwrite much more of the disk than usual, the cluster raises an alarm and locks the disk's snapshots. " +
			"Turning this off or shortening it takes effect after 24 hours.",
		fields: []field{{key: "for_seconds", label: "After an alarm, lock the snapshots for", initial: "7d", zero: "--off",
			help: "Such as 7d. If empty, the automatic lock is turned off."}},
		current: func(f *Form) any {
			locks, err := f.client.Locks(f.ctx)
			f.note(err)
			for _, d := range locks.Disks {
				if d.Disk == f.value("disk") {
					return d.Auto
				}
			}
			return nil
		}, done: "The change of the automatic lock of {disk} was accepted."},
	{name: "dismiss-alarm", route: "POST /v1/disks/{name}/auto-lock/dismiss", label: "Dismiss the alarm", title: "Dismiss the alarm of {disk}", when: never,
		command: "petal snapshot lock dismiss {disk}", about: "The snapshots stay locked.",
		fields: []field{{key: "forget", label: "The alarm was a real attack", help: "The cluster then forgets what is usual for the disk."}},
		done:   "The alarm of {disk} has ended."},
	{name: "set-lock-limit", route: "PUT /v1/locks/limit", label: "Limit the length of locks", button: "Save",
		command: "petal snapshot lock limit {for_seconds}",
		about:   "Existing locks, schedules and automatic locks are not affected.",
		fields:  []field{{key: "for_seconds", label: "Longest lock that may be requested", help: "Such as 90d."}},
		current: func(f *Form) any {
			locks, err := f.client.Locks(f.ctx)
			f.note(err)
			return api.Lock{For: locks.Limit}
		}, done: "The longest lock that may be requested is {for_seconds}.", next: "locks"},
}

func rarely(f field) field {
	f.rare = true
	return f
}

var trashRows = []row{
	{name: "restore-disk", route: "POST /v1/trash/entries/{name}/restore", label: "Restore", title: "Restore {entry}", primary: true,
		command: "petal disk trash restore {entry}",
		about: "A deleted disk returns with its data, its snapshots and its plans. " +
			"The contents before a rollback or a shrink return as a snapshot of their disk, unless you enter a name.",
		fields: []field{{key: "as", label: "Name of the restored disk", help: "If empty, it gets its former name."},
			hostField("a deleted disk returns to the hosts that it had"), {key: "no_export", label: "Do not return it to its hosts", rare: true}},
		report: reporting(func(f *Form, x api.Restored, r *Result) {
			f.values["name"] = []string{x.Disk}
			r.Done, r.Next = strings.TrimSuffix(x.Disk+"@"+x.Snapshot, "@")+" was restored.", f.address("disk?name={name}")
			if x.Snapshot == "" {
				r.Then = toHost(f, len(x.Exports) == 0)
			}
		})},
	{name: "delete-trash-entry", route: "DELETE /v1/trash/entries/{name}", label: "Delete permanently", title: "Delete {entry} permanently", primary: true,
		command: "petal disk trash empty {entry}", confirm: "{entry}", about: "This cannot be undone.", done: "{entry} was deleted permanently."},
	{name: "empty-trash", route: "DELETE /v1/trash/entries", label: "Empty the trash", command: "petal disk trash empty --all", confirm: "all", next: "trash",
		about: "All entries that have no locked snapshot are deleted. This cannot be undone.",
		report: reporting(func(_ *Form, x api.Emptied, r *Result) {
			r.Done = "Deleted permanently: " + phrase.Count(len(x.Deleted), "entry") + "."
		})},
	{name: "set-trash", route: "PUT /v1/trash", label: "Change the trash", button: "Save", command: "petal disk trash set", next: "trash",
		about: "The trash keeps deleted disks, and the contents of disks before a rollback or a shrink. " +
			"A longer time takes effect immediately. A shorter one takes effect after 24 hours.",
		fields: []field{{key: "keep_seconds", label: "Keep new entries for", zero: "off", help: "Such as 24h or 7d. If empty, the trash is turned off."}},
		done:   "The change of the trash was accepted."},
}
