package integration

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// mouse clicks in a browser, and counts the clicks.
type mouse struct {
	*browser
	clicks int
}

// click clicks on the first link, button or label of the page's main part whose text begins with name.
func (m *mouse) click(name string) {
	m.t.Helper()
	const find = `[...document.querySelectorAll("main a, main button, main label")]
		.find((e) => e.checkVisibility() && e.innerText?.trim().startsWith(arguments[0]))` // a link in a drawing has no innerText
	m.until(find, name)
	var element map[string]string
	m.eval("return "+find, &element, name)
	for _, id := range element {
		m.call("POST", "/element/"+id+"/click", object{}, nil)
	}
	m.clicks++
}

// follow clicks, and waits for the next page.
func (m *mouse) follow(name string) {
	m.t.Helper()
	m.eval("window.old = true", nil)
	m.click(name)
	m.until("!window.old")
}

// runScript copies a script to the guest, and runs it in a shell without bash's extensions.
func (g *guest) runScript(t testing.TB, text string) (status int, output string) {
	t.Helper()
	g.copyScript(t, text)
	return g.run(t, "busybox sh /tmp/script.sh")
}

// copyScript writes /tmp/script.sh. It sends small pieces, because the guest's console can stop reading for good once its
// buffer of 4 KiB has been full.
func (g *guest) copyScript(t testing.TB, text string) {
	t.Helper()
	g.must(t, ": >/tmp/script.sh")
	for lines := range slices.Chunk(slices.Collect(strings.Lines(text)), 20) {
		g.must(t, "cat >>/tmp/script.sh <<'END OF FILE'\n"+strings.Join(lines, "")+"END OF FILE")
	}
}

// TestConnectHost does what a new administrator does with an empty cluster, in the browser alone: add a Linux host, create
// a disk for it with a schedule, and run the downloaded script there. Text fields are reached with the Tab key.
func TestConnectHost(t *testing.T) {
	testenv.Long(t)
	root := needGuests(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "1MiB", "--scale", "5")
	d.well("target", "delete", "iqn.2026-11.petal:demo")
	d.well("disk", "delete", "demo")
	g := startGuest(t, root, 1)
	g.run(t, "iscsiadm -m discovery -t sendtargets -p "+d.portal(3))           // finds nothing, but tells the cluster the host's name
	m, downloads := &mouse{browser: d.browse(watched), clicks: 1}, t.TempDir() // one click logs in
	m.devTools("Browser.setDownloadBehavior", object{"behavior": "allow", "downloadPath": downloads}, nil)

	began := time.Now()
	m.follow("Add a host")
	m.fill("Name", "web")
	m.click(g.name + " (from " + g.address.String() + ")")
	m.shoot("connect-host")
	m.follow("Add the host")
	m.follow("Create a disk for it")
	m.fill("Name", "data")
	m.fill("Size", "64 MiB")
	m.follow("Create")
	m.follow("Take snapshots on a schedule")
	m.follow("Save")
	m.follow("Script")
	m.says("#paths", "not logged in")
	m.click("Download petal-web.sh")
	var script []byte
	eventually(t, runLimit, "the script is downloaded", func() bool {
		script, _ = os.ReadFile(filepath.Join(downloads, "petal-web.sh")) // the browser renames the complete file
		return len(script) > 0
	})
	status, out := g.runScript(t, string(script))
	last := regexp.MustCompile(`\nDisk data is (/dev/mapper/\w+) \(paths: 3\)$`).FindStringSubmatch(out)
	if status != 0 || last == nil {
		t.Fatalf("the script ends with status %d:\n%s", status, out)
	}
	g.must(t, fmt.Sprintf("mkfs.ext4 -q %s && mkdir /tmp/data && mount %[1]s /tmp/data && echo kept >/tmp/data/file && sync", last[1]))
	m.until("document.querySelectorAll('#paths tbody tr').length == 3")
	if t.Logf("%d clicks and %v from the empty cluster to the mounted disk", m.clicks, time.Since(began).Round(time.Second)); m.clicks > 10 {
		t.Error("that is more than ten clicks")
	}

	if got := g.must(t, "for file in username recovery_tmo; do cat /sys/class/iscsi_session/*/$file | uniq; done"); got != "web\n25" { // 5 s at the scale 5
		t.Errorf("the sessions have the user and the timeout %q", got)
	}
	if schedules, err := d.client().Schedules(t.Context()); err != nil || len(schedules) != 1 || schedules[0].Disks[0] != "data" {
		t.Errorf("the schedules are %v: %v", schedules, err)
	}
	if h, err := d.clientOf(2).Hosts().Show(t.Context(), "web"); err != nil || h.State != api.HostOK || !h.Disks[0].CHAP {
		t.Errorf("the host is %+v: %v", h, err)
	}
	wantPathWarnings(d, g, m.browser)
	wantScriptRepeatable(d, g)
	wantScriptGuarded(d)
	wantHostPageUsable(m.browser, axeSource(t))
	wantMutualCHAPKept(d)
}

// wantMutualCHAPKept gives the host mutual CHAP by hand, and renews its secret.
func wantMutualCHAPKept(d *demo) {
	const target = "iqn.2026-11.petal:data"
	d.well("target", "chap", target, "--for", "web", "--user", "web", "--secret-file", fileWith(d.t, "TheHostsSecret1"),
		"--mutual-user", "petal", "--mutual-secret-file", fileWith(d.t, "TheTargetsSecret"))
	d.well("host", "set", "web", "--renew-chap")
	if o := d.petal("host", "script", "web"); strings.Contains(o.stdout, "TheHostsSecret1") || !strings.Contains(o.stderr, "has mutual CHAP") {
		d.t.Errorf("the script after a renewal: %+v", o)
	}
}

// wantPathWarnings reduces the guest's paths, and expects a warning on the page that is open and in `petal host show`.
func wantPathWarnings(d *demo, g *guest, b *browser) {
	for _, step := range [][2]string{
		{fmt.Sprintf("iscsiadm -m node -p %s --logout && iscsiadm -m node -p %s --logout", d.portal(1), d.portal(2)), "has a single path, at node n3,"},
		{"iscsiadm -m session -r $(ls /sys/class/iscsi_session | tr -dc 0-9) -o new", "has paths only at node n3"},
	} {
		g.must(d.t, step[0])
		b.says("#problems", step[1])
		if out := d.well("host", "show", "web"); !strings.Contains(out, step[1]) {
			d.t.Errorf("the command does not say %q:\n%s", step[1], out)
		}
	}
	b.says("#script", "iscsiadm") // it has survived the refreshes, which do not request it
	if n := strings.Count(d.log(), "show host script"); n != 2 {
		d.t.Errorf("the page and the download are audited %d times", n)
	}
}

// wantScriptRepeatable runs a later script, with a second disk and a name that would be a command if it were not quoted.
func wantScriptRepeatable(d *demo, g *guest) {
	t, name := d.t, "iqn.2026-11.example:$(touch /tmp/hit)`touch /tmp/hit`'; touch /tmp/hit; '"+hostile
	_, err := d.client().CreateDisk(t.Context(), api.NewDisk{Name: "logs", Size: 1 << 20, Target: "iqn.2026-11.petal:data", Open: true})
	if err == nil {
		_, err = d.client().Hosts().Change(t.Context(), "web", api.HostChange{AddInitiators: []string{name}})
	}
	script, failed := d.client().Hosts().Script(t.Context(), "web")
	if err != nil || failed != nil {
		t.Fatal(err, failed)
	}
	want := regexp.MustCompile(`^Logging in.*\nDisk data .*\(paths: 4\)\nDisk logs .*\(paths: 4\)$`)
	if status, out := g.runScript(t, script.Text); status != 0 || !want.MatchString(out) {
		t.Errorf("the second run ends with status %d:\n%s", status, out)
	}
	g.must(t, `[ ! -e /tmp/hit ] && [ "$(cat /tmp/data/file)" = kept ] && umount /tmp/data`)
	foreign := strings.Replace(script.Text, g.name, "iqn.2026-11.example:other", 1)
	if status, out := g.runScript(t, foreign); status != 1 || !strings.Contains(out, "does not belong") {
		t.Errorf("the script of another machine ends with status %d:\n%s", status, out)
	}
	renewed := strings.ReplaceAll(script.Text, script.Secrets["iqn.2026-11.petal:data"], "AnotherSecret123")
	if status, out := g.runScript(t, renewed); status != 1 || !strings.Contains(out, "lacks the current CHAP secret") {
		t.Errorf("a script with a new secret ends with status %d:\n%s", status, out)
	}
}

// wantHostPageUsable checks the page of a host that has a script, paths and a warning.
func wantHostPageUsable(b *browser, axe string) {
	b.open("/ui/host?name=web&script=1")
	b.says("#problems", "has no path to disks data and logs")
	b.audit(axe, "host-wide")
	b.look(390, "dark")
	b.audit(axe, "host-narrow")
}

// wantScriptGuarded checks which tokens can see the host and its secret.
func wantScriptGuarded(d *demo) {
	t := d.t
	hostsAs := func(role api.Role, prefix string) api.HostClient {
		a, err := d.client().CreateAccess(t.Context(), api.NewAccess{Name: string(role) + prefix, Role: role, AccessLimits: api.AccessLimits{Prefix: prefix}})
		c, failed := api.NewRemoteClient(d.dashboard(2), a.Token)
		if err != nil || failed != nil {
			t.Fatal(err, failed)
		}
		return c.Hosts()
	}
	forbidden := func(what string, err error) {
		if e, ok := errors.AsType[*api.Error](err); !ok || e.Kind != api.Forbidden {
			t.Errorf("%s: %v", what, err)
		}
	}
	viewer, tenant := hostsAs(api.Viewer, ""), hostsAs(api.Operator, "we") // the prefix covers the host, but not its disks
	_, err := viewer.Script(t.Context(), "web")
	forbidden("a viewer reads the script", err)
	_, err = tenant.Script(t.Context(), "web")
	forbidden("a tenant reads the script", err)
	_, err = tenant.Attempts(t.Context())
	forbidden("a tenant lists the initiators", err)
	own := api.NewHost{Name: "we-1", System: api.ESXi, Initiators: []string{"iqn.2026-11.example:we"}, Disks: []string{"data"}}
	_, err = tenant.Add(t.Context(), own)
	forbidden("a tenant takes a foreign disk", err)
	own.Disks = []string{"we-disk"}
	if _, err = d.client().CreateDisk(t.Context(), api.NewDisk{Name: "we-disk", Size: 1 << 20, NoExport: true}); err == nil {
		_, err = tenant.Add(t.Context(), own)
	}
	if list, failed := tenant.List(t.Context()); err != nil || failed != nil || len(list) != 1 || list[0].Name != "we-1" {
		t.Errorf("the tenant sees %v: %v, %v", list, err, failed)
	}
	if script, err := tenant.Script(t.Context(), "we-1"); err != nil || !strings.Contains(script.Text, "'we-disk'") {
		t.Errorf("the tenant's own script: %v", err)
	}
}
