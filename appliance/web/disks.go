package web

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/appliance/health"
)

// diskRow is a disk with its current load.
type diskRow struct {
	*api.Disk
	load  api.Load
	waits string
}

var diskTable = table[diskRow]{
	name: "disks", subject: "disk",
	csvOrder: []string{"name", "health", "scheme", "wwid", "exports", "size", "used", "snapshots", "created", "labels", "iops", "bandwidth", "latency",
		"last_backup", "policies"},
	rows: func(v *view) (rows []diskRow) {
		disks, activity := read(v, &v.d.lists.disks), v.activity()
		loads, waits := byName(activity.Disks), waitsByDisk(activity)
		for i := range disks {
			rows = append(rows, diskRow{&disks[i], loads[disks[i].Name], waits[disks[i].Name]})
		}
		return rows
	},
	columns: append([]column[diskRow]{
		textColumn("Disk", func(d diskRow) string { return d.Name }).called("name").linked("disk").adding(func(d diskRow) []piece {
			marks := []piece{pieceIf(d.Replica, tag("replica")), pieceIf(d.ReadOnly, tag("read-only")), pieceIf(d.Limits != nil, tag("limited"))}
			return append(append(marks, first(labelTags(d.Labels), namesInCell)...), hint(d.waits))
		}),
		stateColumn("Health", func(d diskRow) string { return health.Word(d.Health) }),
		namesColumn("Hosts", func(d diskRow) []string { return d.Hosts }).showing(func(d diskRow) []piece { return hostsOf(*d.Disk) }),
		textColumn("Open", func(d diskRow) string { return textIf(d.Open, "open") }).hidden(),
		textColumn("Scheme", func(d diskRow) string { return d.Scheme }).styled("word").minor(),
		textColumn("WWID", func(d diskRow) string { return d.WWID }).hidden(),
		namesColumn("Exports", func(d diskRow) []string { return exportsOf(*d.Disk) }).hidden(),
		sizeColumn("Size", func(d diskRow) uint64 { return d.Size }),
		sizeColumn("Used", func(d diskRow) uint64 { return d.Used }).hidden(),
		sizeColumn("Own space", func(d diskRow) uint64 { return d.Footprint }),
		countColumn("Snapshots", func(d diskRow) int { return d.Snapshots }).minor(),
		timeColumn("Created", func(d diskRow) time.Time { return d.Created }).hidden(),
		namesColumn("Labels", func(d diskRow) []string { return labelsOf(d.Labels) }).hidden(),
		timeColumn("Last backup", func(d diskRow) time.Time { return orZero(d.LastBackup) }).showing(lastBackup),
		namesColumn("Policies", func(d diskRow) []string { return d.Policies }).hidden(),
	}, loadColumns(func(d diskRow) api.Load { return d.load })...),
	several: []button{formButton("Snapshot", "create-snapshots"), formButton("Schedule", "set-schedule"), formButton("Back up", "set-backup-plan"),
		formButton("Replicate", "set-replication"), formButton("Limit", "limit-disk"), formButton("Delete", "delete-disk")},
}

func disksPage(v *view) page {
	return listPage("Disks", "", diskTable.list(v), formButton("Create a disk", "create-disk"), formButton("Import a disk", "import-disk"))
}

// hostsOf displays who can use a disk.
func hostsOf(d api.Disk) []piece {
	switch {
	case d.Open:
		return []piece{badge(warning, "open to all")}
	case len(d.Exports) == 0:
		return plain("none")
	}
	return plain(d.HostsText())
}

func exportsOf(d api.Disk) (out []string) {
	for _, x := range d.Exports {
		out = append(out, fmt.Sprintf("%s/%d", x.Target, x.LUN))
	}
	return out
}

// labelsOf returns labels as KEY=VALUE, sorted by key.
func labelsOf(labels map[string]string) (out []string) {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		out = append(out, key+"="+labels[key])
	}
	return out
}

func labelTags(labels map[string]string) (out []piece) {
	for _, label := range labelsOf(labels) {
		out = append(out, tag(label))
	}
	return out
}

var snapshotTable = table[api.Snapshot]{
	name: "snapshots", subject: "snapshot", csvOrder: []string{"snapshot", "labels", "clones", "created", "size", "own"},
	rows: func(v *view) []api.Snapshot { return v.snapshots(v.param("disk")) },
	columns: []column[api.Snapshot]{
		textColumn("Snapshot", api.Snapshot.String).showing(func(s api.Snapshot) []piece {
			return []piece{{Text: s.String(), Link: diskLink(s.Disk)}, pieceIf(s.Deleting, badge(neutral, "being deleted")),
				pieceIf(s.Health != api.DiskHealthy, badge(toneOf(s.Health), s.Health)),
				pieceIf(s.LockedUntil != nil, badge(neutral, "locked until "+when(orZero(s.LockedUntil)))),
				pieceIf(s.Expires != nil, hint("expires at "+when(orZero(s.Expires)))), hint(listed(labelsOf(s.Labels)...))}
		}),
		timeColumn("Taken", func(s api.Snapshot) time.Time { return s.Created }).called("created"),
		sizeColumn("Size", func(s api.Snapshot) uint64 { return s.Size }).hidden(),
		sizeColumn("Own space", func(s api.Snapshot) uint64 { return s.Own }).called("own"),
		namesColumn("Labels", func(s api.Snapshot) []string { return labelsOf(s.Labels) }).hidden(),
		namesColumn("Clones", func(s api.Snapshot) []string { return s.Clones }).linked("disk"),
	},
	each: func(s api.Snapshot) []button {
		buttons := []button{formButton("Clone", "clone-snapshot", "snapshot", s), formButton("Roll back", "roll-back", "snapshot", s),
			formButton("Lock", "lock-snapshot", "snapshot", s)}
		if s.LockedUntil == nil {
			buttons = append(buttons, formButton("Delete", "delete-snapshot", "snapshot", s))
		}
		return buttons
	},
	several: []button{formButton("Lock", "lock-snapshot"), formButton("Delete", "delete-snapshot")},
}

func snapshotsPage(v *view) page {
	title, disk := "Snapshots", v.param("disk")
	if disk != "" {
		title += " of " + disk
	}
	return listPage(title, "To get files back, clone a snapshot for a host. To return the whole disk to a snapshot, roll back.", snapshotTable.list(v),
		formButton("Take snapshots", "create-snapshots", "disk", disk))
}

// snapshots returns the snapshots of a disk, or of all disks if disk is empty, newest first.
func (v *view) snapshots(disk string) []api.Snapshot {
	if disk == "" {
		return read(v, &v.d.lists.snapshots)
	}
	list, err := v.d.Source.Snapshots(v.r.Context(), disk)
	v.note(err)
	return reversed(list)
}
