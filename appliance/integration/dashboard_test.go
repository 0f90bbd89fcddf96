package integration

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
)

func (d *demo) dashboard(node int) string { return fmt.Sprintf("127.0.2.%d:%d", node, d.port) }

// browse starts a browser and logs in as an admin at the first node, as a person does.
func (d *demo) browse(logs object) *browser {
	d.t.Helper()
	b := startBrowser(d.t, d.dashboard(1), logs)
	b.open("/")
	b.fill("Access token", d.token("tester"))
	b.choose("Log in with the token")
	b.says("h1", "Overview")
	return b
}

func (d *demo) token(name string) string {
	d.t.Helper()
	a, err := d.clientOf(1).CreateAccess(context.Background(), api.NewAccess{Name: name, Role: api.Admin})
	if err != nil {
		d.t.Fatal(err)
	}
	return a.Token
}

func (b *browser) hasNoComplaints(where string) {
	b.t.Helper()
	if list := b.complaints(); len(list) > 0 {
		b.t.Errorf("%s: %q", where, list)
	}
}

// TestDashboardForms takes a disk through its life cycle using only the keyboard, and verifies the results
// through the API.
func TestDashboardForms(t *testing.T) {
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "64MiB", "--scale", "5")
	b, ctx, c := d.browse(watched), context.Background(), d.clientOf(2)
	send := func(form, button, said string, fields ...string) {
		t.Helper()
		if form != "" {
			b.choose(form)
		}
		for pair := range slices.Chunk(fields, 2) {
			b.fill(pair[0], pair[1])
		}
		b.choose(button)
		b.says("main", said)
	}
	send("Create a disk", "Create", "Disk web was created", "Name", "web", "Size", "1 GiB")
	b.open("/ui/disk?name=web")
	send("Resize", "Resize", "is now 2 GiB", "New size", "2g")
	send("Snapshot", "Take the snapshot", "Taken: web@before", "Name", "before")
	b.open("/ui/disk?name=web")
	send("Map", "Map", "is mapped to", "Target", "iqn.2026-11.petal:demo", "LUN", "7")
	if disk, err := c.Disk(ctx, "web"); err != nil || disk.Size != 2<<30 || disk.Snapshots != 1 ||
		!slices.Contains(disk.Exports, api.Export{Target: "iqn.2026-11.petal:demo", LUN: 7}) {
		t.Fatalf("%+v, %v", disk, err)
	}
	b.open("/ui/disk?name=web")
	send("Clone web@before", "Clone", "Disk web2 is a clone of web@before", "Name", "web2")
	b.hasNoComplaints("forms that succeed")

	b.open("/ui/disk?name=web2")
	send("Delete", "Delete", "Nothing was changed", "To confirm, type web2", "web")
	if disk, err := c.Disk(ctx, "web2"); err != nil || disk.From != "web@before" {
		t.Fatalf("after a wrong name: %+v, %v", disk, err)
	}
	send("", "Delete", "Disk web2 was deleted", "To confirm, type web2", "web2")
	if disks, err := c.Disks(ctx); err != nil || len(disks) != 2 {
		t.Fatalf("%+v, %v", disks, err)
	}

	// The search field keeps its text and the focus while the page is refreshed.
	b.fill("Search the disks", "we")
	b.says(".pager", "1 to 1 of 1")
	if _, err := c.CreateDisk(ctx, api.NewDisk{Name: "west", Size: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	b.says(".pager", "1 to 2 of 2")
	b.until("document.activeElement.value == 'we'")

	// A selection stays with its rows when a refresh puts a new row in front of them.
	b.choose("Size")
	b.says("tbody tr", "web")
	for _, name := range []string{"web", "west"} {
		b.tabTo("Select " + name)
		b.press(" ")
	}
	if _, err := c.CreateDisk(ctx, api.NewDisk{Name: "wealth", Size: 1 << 40}); err != nil {
		t.Fatal(err)
	}
	b.says("tbody tr", "wealth")
	b.until("[...document.querySelectorAll('tbody :checked')].map((e) => e.value).join() == 'web,west' && document.activeElement.value == 'west'")
	b.choose("Snapshot")
	send("", "Take the snapshot", "Taken: web@both and west@both", "Name", "both")

	// The same works without scripts.
	b.devTools("Emulation.setScriptExecutionDisabled", object{"value": true}, nil)
	b.open("/ui/snapshots")
	b.fill("Search the snapshots", "both"+enterKey)
	b.says(".pager", "1 to 2 of 2")
	b.until("!window.htmx")
	for _, name := range []string{"web@both", "west@both"} {
		b.tabTo("Select " + name)
		b.press(" ")
	}
	b.choose("Delete")
	var word string
	b.eval("return document.querySelector('label[for=confirm] code').textContent", &word)
	b.fill("To confirm, type "+word, word)
	b.choose("Delete")
	if left, err := c.FindSnapshots(ctx, api.SnapshotSearch{Name: "both"}); err != nil || len(left) > 0 {
		t.Fatalf("after deleting the selection: %+v, %v", left, err)
	}
	b.devTools("Emulation.setScriptExecutionDisabled", object{"value": false}, nil)

	b.choose("Nodes")
	b.choose("n3")
	send("Drain", "Drain", "The drain of n3 has begun")
	b.choose("Jobs")
	b.says("main", "it is empty: petal node remove n3")
	if err := c.RemoveAccess(ctx, "tester"); err != nil {
		t.Fatal(err)
	}
	b.says("h1", "Log in")
	if log := d.log(); !strings.Contains(log, `who="token tester" what="delete disk"`) {
		t.Errorf("the log does not say who has deleted the disk:\n%s", ends(log))
	}
}

// TestDashboardTellsOfDeath checks that an open page reports a dead or hung node and what to do, even if that
// node serves the page. The delay is checked only with PETAL_SOAK, on an idle machine.
func TestDashboardTellsOfDeath(t *testing.T) {
	scale, soak := "2", os.Getenv("PETAL_SOAK") != ""
	if soak {
		scale = "1"
	}
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "64MiB", "--unsupervised", "--scale", scale)
	b := d.browse(watched)
	for _, c := range []struct {
		what, undo  string
		node        int
		where, says string
	}{{"kill", "start", 3, "#alarm", "network of n3"}, {"pause", "resume", 2, "#alarm", "network of n2"},
		{"pause", "resume", 1, "#lost", "n1, which serves this page"}, {"kill", "", 1, "#lost", "n1, which serves this page"}} {
		if !soak && c.what == "pause" {
			continue
		}
		b.says(".title", "All is well")
		b.until("!document.body.classList.contains('lost') && document.querySelectorAll('#lost a').length == 2")
		began := time.Now()
		d.play(c.what, c.node)
		b.says(c.where, c.says)
		took := time.Since(began)
		b.says(c.where, "systemctl start petal")
		b.shoot(fmt.Sprintf("%s-%d", c.what, c.node))
		if t.Logf("%s %d: told after %v", c.what, c.node, took.Round(time.Millisecond)); soak && took > 2*time.Second {
			t.Errorf("%s %d: that is more than 2 s", c.what, c.node)
		}
		if c.undo != "" {
			d.play(c.undo, c.node)
		}
	}
	b.until("document.querySelector('#lost a').href == arguments[0]", "https://"+d.dashboard(2)+"/ui/")
}
