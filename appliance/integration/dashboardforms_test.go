package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// send opens a form unless its label is empty, fills in pairs of a label and a value, and submits it.
func (b *browser) send(form, button, said string, fields ...string) {
	b.t.Helper()
	if form != "" {
		b.choose(form)
	}
	for pair := range slices.Chunk(fields, 2) {
		b.fill(pair[0], pair[1])
	}
	b.shoot("form-" + strings.ReplaceAll(button, " ", "-"))
	b.choose(button)
	b.says("main", said)
}

// TestDashboardForms takes a disk and a node through their life cycles using only the keyboard, and verifies the
// results through the API.
func TestDashboardForms(t *testing.T) {
	testenv.Long(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "64MiB", "--scale", "5", "--unsupervised")
	b, ctx, c := d.browse(watched), t.Context(), d.clientOf(2)
	d.lifeOfDisk(b)

	// The search field keeps its text and the focus while the page is refreshed.
	b.choose("Disks")
	b.fill("Search the disks", "we")
	b.says(".pager", "1 to 2 of 2")
	if _, err := c.CreateDisk(ctx, api.NewDisk{Name: "west", Size: 1 << 20, Open: true}); err != nil {
		t.Fatal(err)
	}
	b.says(".pager", "1 to 3 of 3")
	b.until("document.activeElement.value == 'we'")

	b.open("/ui/do/delete-disk?disk=web2&disk=web&disk=west")
	b.send("", "Delete", "2 done, 1 refused", "To confirm, type 3 disks", "3 disks") // web has a snapshot
	b.shoot("form-results")
	if disks, err := c.Disks(ctx); err != nil || len(disks) != 2 {
		t.Fatalf("%+v, %v", disks, err)
	}

	d.replaceNodeBySpare(b)
	if err := c.RemoveAccess(ctx, "tester"); err != nil {
		t.Fatal(err)
	}
	b.says("h1", "Log in")
	if log := d.log(); !strings.Contains(log, `who="token tester" what="delete disk"`) {
		t.Errorf("the log does not say who has deleted the disk:\n%s", ends(log))
	}
}

// lifeOfDisk creates the disk web and its clone web2, deletes the clone, and restores it.
func (d *demo) lifeOfDisk(b *browser) {
	t, ctx, c := d.t, d.t.Context(), d.clientOf(2)
	b.open("/ui/do/set-trash")
	b.send("", "Save", "The change of the trash", "Keep new entries for", "7 days")
	b.choose("Disks")
	b.choose("Create a disk")
	b.fill("Name", "web")
	b.fill("Size", "1 GiB")
	b.says("#command", "petal disk create web --size 1GiB")
	b.send("", "Create", "Disk web was created")
	b.shoot("form-created")
	if testenv.Full() {
		d.changeDiskByForms(b)
	}
	b.send("Snapshot", "Take the snapshot", "Taken: web@before", "Name", "before")
	b.open("/ui/do/clone-snapshot?snapshot=web@before")
	b.send("", "Clone", "Disk web2 is a clone of web@before", "Name", "web2")
	b.hasNoComplaints("forms that succeed")

	b.open("/ui/do/delete-disk?disk=web2")
	b.send("", "Delete", "Nothing was changed", "To confirm, type web2", "web")
	if disk, err := c.Disk(ctx, "web2"); err != nil || disk.From != "web@before" {
		t.Fatalf("after a wrong name: %+v, %v", disk, err)
	}
	b.send("", "Delete", "Disk web2 was deleted", "To confirm, type web2", "web2")
	entries, err := c.TrashEntries(ctx)
	if err != nil || len(entries) != 1 {
		t.Fatalf("%+v, %v", entries, err)
	}
	b.choose("Trash") // a tab of the list that follows a deletion
	b.send("Restore "+entries[0].Name, "Restore", "web2 was restored")
}

// changeDiskByForms schedules, resizes and maps the disk web, starting at the page that reports its creation.
func (d *demo) changeDiskByForms(b *browser) {
	t, ctx, c := d.t, d.t.Context(), d.clientOf(2)
	b.send("Take snapshots on a schedule", "Save", "Schedule web was saved", "Every", "1d")
	b.send("Resize", "Resize", "is now 2 GiB", "New size", "2g")
	const target = "iqn.2026-11.petal:servers"
	d.well("target", "create", target)
	d.well("target", "acl", target, "--add", hostName("server"))
	b.open("/ui/do/map-disk?disk=web")
	b.send("", "Map", "is mapped to", "Target", target, "LUN", "7")
	schedules, _ := c.Schedules(ctx)
	if disk, err := c.Disk(ctx, "web"); err != nil || disk.Size != 2<<30 || len(schedules) != 1 || schedules[0].Every != 86400 ||
		!slices.Contains(disk.Exports, api.Export{Target: target, LUN: 7}) {
		t.Fatalf("%+v, %+v, %v", disk, schedules, err)
	}
}

// replaceNodeBySpare adds the node n4, kills n3, and takes it out of the cluster by following the buttons of the alarm.
func (d *demo) replaceNodeBySpare(b *browser) {
	// The page waits for all planned moves. At this time scale, moves that only even out the nodes start 150 s after a join.
	d.well("cluster", "rebalance", "off")
	b.choose("Cluster")
	b.send("Add a node", "Show the command for the new machine", "petal setup --token -")
	b.says("#stages", "Waiting for the command")
	d.join(4)
	b.says("#stages", "has joined the cluster as n4")
	b.shoot("form-joined")

	d.play("kill", 3)
	b.choose("Status")
	b.says("#alarm", "Replace n3")
	b.shoot("form-fixes")
	b.choose("Replace n3")
	b.send("Rebuild on the other nodes", "Rebuild", "You can remove it now")
	b.shoot("form-rebuilt")
	b.send("Remove n3", "Remove", "Node n3 was removed", "To confirm, type n3", "n3")
	eventually(d.t, healLimit, "the nodes are n1, n2 and n4", func() bool { // n3 is listed until Raft has dropped it
		var names []string
		for _, n := range d.nodes(1) {
			names = append(names, n.Name)
		}
		return fmt.Sprint(names) == "[n1 n2 n4]"
	})
	d.awaitHealthy()
}
