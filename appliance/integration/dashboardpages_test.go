package integration

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/target/initiator"
)

// hostile is a name that would run as a script, end an attribute or act as a formula if it were not escaped.
const hostile = `=1+1"'><script>hit=1</script><img/src=x>`

// furnish creates one of each object that pages show.
func (d *demo) furnish() {
	t, ctx, c := d.t, context.Background(), d.clientOf(1)
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const db1, db2, trial = "iqn.1991-05.com.microsoft:db1.example.com", "iqn.1991-05.com.microsoft:db2.example.com", "iqn.2026-11.petal:trial"
	must(c.ChangeDisk(ctx, "demo", api.DiskChange{Limits: &api.LimitsChange{IOPS: new(uint64(20))}})) // leaves CPU time for the browser
	must(c.CreateDisk(ctx, api.NewDisk{Name: "scratch", Size: 1 << 30, Scheme: "stripe", Labels: map[string]string{"team": "web"}}))
	must(c.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{"demo", "scratch"}, Name: "monday", Labels: map[string]string{"note": hostile}}))
	must(c.ChangeGroup(ctx, "databases", api.GroupChange{Add: []string{db1, db2}}))
	must(c.CreateDisk(ctx, api.NewDisk{Name: "trial", From: "demo@monday", Open: true}))
	must(c.SetCHAPUser(ctx, trial, db1, api.CHAPAccount{User: "db1", Secret: "a secret of db1"}))
	must(c.MaskLUN(ctx, trial, 0, []string{"databases"}))
	must(c.SetSchedule(ctx, api.Schedule{Name: "nightly", Disks: []string{"demo", "trial"}, Every: 86400, At: "02:00", Keep: api.Keep{Daily: 7, Weekly: 4}}))
	must(c.LockSnapshot(ctx, "scratch", "monday", api.Lock{For: 3600}))
	must(c.SetAutoLock(ctx, "demo", api.Lock{For: 86400}))
	must(c.Hosts().Add(ctx, api.NewHost{Name: "db2", System: api.Windows, Initiators: []string{db2}, Disks: []string{"scratch"}}))
	must(c.SetTrash(ctx, api.TrashChange{Keep: 7 * 86400}))
	must(c.CreateDisk(ctx, api.NewDisk{Name: "old", Size: 1 << 30}))
	must(nil, c.DeleteDisk(ctx, "old", api.DeleteDisk{}))
	d.well(newVault(t, nil).add("offsite")...)
	d.well("backup", "set", "trial", "--to", "offsite", "--every", "366d")
	sender, err := c.CreateAccess(ctx, api.NewAccess{Name: "sender", Role: api.Replica})
	must(nil, err)
	must(c.SetReplication(ctx, api.NewReplication{Disks: []string{"trial"}, Names: []string{"trial-copy"}, To: []string{d.dashboard(2)},
		Every: 86400, Keep: 3, Token: sender.Token}))
	s, err := initiator.Dial(ctx, initiator.URL{Host: d.portal(2), Target: "iqn.2026-11.petal:demo"}, initiator.Options{Name: "iqn.2026-11.example:" + hostile})
	must(nil, err)
	t.Cleanup(func() { s.Logout(ctx) })
}

// foundPage is a page that the links of the dashboard lead to.
type foundPage struct {
	Address, From string
	Status        int
	Heading       string
	Markup        bool   // a name has become an element
	Shape         string // the kinds of elements in the page's form, if it is one of those under /ui/do/
}

// crawl follows all links and all buttons of selections, and fetches each path at most twice: with and without
// parameters, because a form without them first asks for its subject.
const crawl = `return (async () => {
	const queue = [{address: "/ui/"}], seen = new Set(["/ui/"]);
	for (const page of queue) {
		let answer;
		while ((answer = await fetch(page.address)).status == 429) await new Promise((go) => setTimeout(go, 1000 * answer.headers.get("Retry-After")));
		const doc = new DOMParser().parseFromString(await answer.text(), "text/html");
		const parts = page.address.startsWith("/ui/do/") ? [...doc.querySelectorAll("main .form *")] : [];
		Object.assign(page, {status: answer.status, heading: doc.querySelector("h1")?.textContent, markup: !!doc.querySelector("img[src=x], body script"),
			shape: [...new Set(parts.map((e) => [e.localName, e.type, e.className].join("/")))].join("\n")});
		for (const e of doc.querySelectorAll("a[href]:not([download]), [formaction]:not([formmethod=post])")) {
			const to = new URL(e.getAttribute("href") ?? e.getAttribute("formaction"), location.origin + page.address);
			const key = to.pathname + (to.search && "?");
			if (to.origin != location.origin || seen.has(key) || to.search && to.pathname == page.address) continue;
			seen.add(key);
			queue.push({address: to.pathname + to.search, from: page.address});
		}
	}
	return queue;
})()`

// name returns a file name for a picture of the page.
func (p foundPage) name() string {
	path, _, parameters := strings.Cut(strings.TrimPrefix(p.Address, "/ui/"), "?")
	if parameters {
		path += "+"
	}
	return strings.ReplaceAll(cmp.Or(path, "overview"), "/", "-")
}

// look is a width of the window, and a colour scheme.
type look struct {
	width   int
	colours string
}

var allLooks = []look{{1280, "light"}, {390, "dark"}, {1280, "dark"}, {390, "light"}}

// inspector checks pages in a browser.
type inspector struct {
	*browser
	axe      string // the source of axe-core
	thorough bool
	turn     int // selects the look of the next sample
}

// axeSource returns the source of axe-core, or skips the test.
func axeSource(t *testing.T) string {
	o := run(t, runLimit, "../../packaging/axe.sh")
	axe, err := os.ReadFile(strings.TrimSpace(o.stdout))
	if err != nil {
		t.Skip("SKIPPED: ", o.stderr)
	}
	return string(axe)
}

// audit checks the current page in its present look, for tests that reach a page by other means than links.
func (b *browser) audit(axe, name string) {
	b.t.Helper()
	in := &inspector{browser: b, axe: axe}
	b.shoot(name)
	if found := append(in.layoutFaults(), in.violations()...); len(found) > 0 {
		b.t.Errorf("%s: %s", name, strings.Join(found[:min(len(found), 5)], "\n"))
	}
	b.hasNoComplaints(name)
}

// inspect checks the current page. A thorough inspector uses all looks. Otherwise the pages take turns with the looks,
// because axe is expensive, and each page is only measured at the other width.
func (in *inspector) inspect(name string) {
	in.t.Helper()
	looks := allLooks
	if !in.thorough {
		looks = []look{allLooks[(in.turn+1)%len(allLooks)], allLooks[in.turn%len(allLooks)]}
		in.turn++
	}
	for i, l := range looks {
		name := fmt.Sprintf("%s-%d-%s", name, l.width, l.colours)
		in.look(l.width, l.colours)
		in.until("[...document.querySelectorAll('.uplot')].every((e) => e.firstChild.clientWidth == e.parentNode.clientWidth)")
		in.shoot(name)
		in.eval(`window.folded = [...document.querySelectorAll("details:not([open])")]; folded.forEach((e) => e.open = true)`, nil)
		found := in.layoutFaults()
		if in.thorough || i == 1 {
			found = append(found, in.violations()...)
		}
		if in.thorough && i < 2 || i == 1 {
			found = append(found, in.keyboardFaults()...)
		}
		in.eval(`folded.forEach((e) => e.open = false); document.activeElement.blur(); scrollTo(0, 0)`, nil)
		if len(found) > 0 {
			in.t.Errorf("%s: %s", name, strings.Join(found[:min(len(found), 5)], "\n"))
		}
	}
	in.hasNoComplaints(name)
}

func (in *inspector) layoutFaults() (found []string) {
	in.eval(`const root = document.documentElement;
		return [...root.scrollWidth > root.clientWidth ? ["wider than the window"] : [], ...window.hit ? ["a name has run as a script"] : [],
			...[...document.querySelectorAll(".card")].filter((e) => e.scrollWidth > e.clientWidth)
				.map((e) => "wider than its card: " + e.innerText.slice(0, 80))]`,
		&found)
	return found
}

func (in *inspector) violations() (found []string) {
	loaded := false
	if in.eval("return Boolean(window.axe)", &loaded); !loaded {
		in.eval(in.axe, nil)
	}
	in.eval(`return axe.run({preload: false, resultTypes: ["violations"]}).then((r) => r.violations
		.flatMap((v) => v.nodes.map((n) => v.id + ": " + n.html + " " + n.failureSummary)))`, &found)
	return found
}

// keyboardFaults presses Tab through the content of the page, and reports the controls that it does not reach, or on
// which the focus cannot be seen. A sample tries only the first few.
func (in *inspector) keyboardFaults() (found []string) {
	most, presses := 10, 0
	if in.thorough {
		most = 150
	}
	in.eval(`const main = document.querySelector("main");
		const all = [...main.querySelectorAll("a[href], button, input, select, textarea, summary")].filter((e) => e.checkVisibility() && !e.disabled);
		const stops = all.filter((e, i) => e.type != "radio" || all.findIndex((x) => x.name == e.name) == i).slice(0, arguments[0]);
		const id = (e) => e.type == "radio" ? e.name : e; // Tab stops once in a group
		window.unreached = new Map(stops.map((e) => [id(e), e]));
		document.onkeyup = () => ((e) => getComputedStyle(e).outlineStyle != "none" && unreached.delete(id(e)))(document.activeElement);
		main.tabIndex = -1;
		main.focus();
		return stops.length`, &presses, most)
	if presses > 0 {
		in.press(strings.Repeat(tabKey, presses))
	}
	// A refresh may add controls meanwhile, and Chromium also stops at boxes that scroll.
	for range 5 {
		if in.eval(`return [...unreached.values()].filter((e) => e.isConnected && e.checkVisibility())
			.map((e) => "Tab does not reach, or the focus is invisible: " + e.outerHTML.slice(0, 200))`, &found); len(found) == 0 {
			break
		}
		in.press(strings.Repeat(tabKey, len(found)))
	}
	return found
}

// TestDashboardPages finds all pages and forms by following links, and checks them in Chromium. By default it inspects
// each page in one look, and of the forms those that have a kind of element that no earlier form had. With PETAL_SOAK
// it inspects everything in all looks. PETAL_SHOTS=DIR leaves pictures there, and PETAL_PAGES=TEXT limits the
// inspection to the pages whose address contains one of the words of TEXT.
func TestDashboardPages(t *testing.T) {
	axe := axeSource(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "256MiB", "--scale", "5")
	d.furnish()
	d.loadOn(1, 2, "--time", "2h")
	in := &inspector{browser: d.browse(watched), axe: axe, thorough: os.Getenv("PETAL_SOAK") != ""}
	in.until("Number(document.querySelector('.flows tbody td').innerText) > 0 && points.some((p) => p.write.p99_seconds > 0)")
	in.hasNoComplaints("the login")

	var pages []foundPage
	in.open("/ui/login") // it is not refreshed, so only the crawl counts against the limit of requests
	in.inspect("login")
	in.eval(crawl, &pages)
	in.complaints() // of the requests that exceeded that limit
	says := map[string]string{"/ui/": "3 of 3 up", "/ui/disks": "team=web", "/ui/disk": "20 IOPS", "/ui/snapshots": "scratch@monday",
		"/ui/nodes": "1 disk would lose data", "/ui/node": "Still served", "/ui/sessions": hostile, "/ui/space": "mirror3", "/ui/jobs": "Background jobs",
		"/ui/targets": "Only iqn.1991-05.com.microsoft:db1.example.com, with CHAP", "/ui/groups": "databases", "/ui/schedules": "7 daily, 4 weekly",
		"/ui/replications": "trial-copy", "/ui/backups": "offsite", "/ui/locks": "still learning", "/ui/trash": "old~", "/ui/tokens": "sender",
		"/ui/settings": "0 of 3 bricks encrypted", "/ui/events": "scratch", "/ui/do/create-disk": "Size"}
	elements, inspected, only := map[string]bool{}, 0, strings.Fields(os.Getenv("PETAL_PAGES"))
	for _, p := range pages {
		if p.Status != 200 || p.Heading == "" || p.Markup {
			t.Errorf("a link leads to %+v", p)
			continue
		}
		address, _ := url.Parse(p.Address)
		text, known := says[address.Path], len(elements)
		delete(says, address.Path)
		for element := range strings.Lines(p.Shape + "\n") {
			elements[element] = true
		}
		wanted := in.thorough || p.Shape == "" || len(elements) > known
		if len(only) > 0 {
			wanted = slices.ContainsFunc(only, func(word string) bool { return strings.Contains(p.Address, word) })
		}
		if wanted {
			in.open(p.Address)
			in.says("main", text)
			in.inspect(p.name())
			inspected++
		}
	}
	if t.Logf("found %d pages and forms, and inspected %d", len(pages), inspected); len(says) > 0 {
		t.Errorf("no link leads to %v", says)
	}
	d.useSelections(in.browser)
	in.inspectStates(d)
}

// useSelections sorts, searches and selects rows with the keyboard, first while the page is refreshed and then without scripts.
func (d *demo) useSelections(b *browser) {
	t, ctx, c := d.t, d.t.Context(), d.clientOf(1)
	tick := func(rows ...string) {
		for _, row := range rows {
			b.tabTo("Select " + row)
			b.press(" ")
		}
	}
	b.look(1280, "light")
	b.open("/ui/disks")
	b.choose("Size")
	b.says("tbody tr", "scratch")
	tick("scratch", "demo")
	if _, err := c.CreateDisk(ctx, api.NewDisk{Name: "largest", Size: 2 << 30}); err != nil {
		t.Fatal(err)
	}
	b.says("tbody tr", "largest")
	b.until("[...document.querySelectorAll('tbody :checked')].map((e) => e.value).join() == 'scratch,demo' && document.activeElement.value == 'demo'")
	b.choose("Snapshot")
	b.send("", "Take the snapshot", "demo@both", "Name", "both")

	b.devTools("Emulation.setScriptExecutionDisabled", object{"value": true}, nil)
	defer b.devTools("Emulation.setScriptExecutionDisabled", object{"value": false}, nil)
	b.open("/ui/snapshots")
	b.fill("Search the snapshots", "@both"+enterKey)
	b.says(".pager", "1 to 2 of 2")
	b.until("!window.htmx")
	tick("scratch@both", "demo@both")
	b.choose("Delete")
	b.send("", "Delete", "2 done", "To confirm, type 2 snapshots", "2 snapshots")
	if left, err := c.FindSnapshots(ctx, api.SnapshotSearch{Name: "both"}); err != nil || len(left) > 0 {
		t.Fatalf("after deleting the selection: %+v, %v", left, err)
	}
}

// inspectStates inspects what no link leads to.
func (in *inspector) inspectStates(d *demo) {
	in.look(1280, "light")
	in.open("/ui/disks")
	in.tabTo("Select demo")
	in.press(" ")
	in.says(".selection", "1 selected")
	in.inspect("selection")

	in.look(390, "light")
	in.tabTo("Menu")
	in.press(enterKey)
	in.says("#menu", "Targets")
	in.shoot("menu")
	if found := in.violations(); len(found) > 0 {
		in.t.Errorf("the menu: %q", found)
	}
	in.choose("Doctor")
	in.choose("Run the checks")
	in.choose("Run the checks")
	in.says("main", "n1, n2, n3")
	in.inspect("findings")

	d.play("kill", 3)
	for _, page := range []string{"", "doctor"} {
		in.open("/ui/" + page)
		in.says("#alarm", "Partly or completely unavailable: scratch")
		in.inspect("alarm-" + cmp.Or(page, "overview"))
	}
}
