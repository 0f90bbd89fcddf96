package integration

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/tools/testenv"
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
	must(c.Users().Add(ctx, api.NewUser{Name: "ops", Role: api.Operator, Password: "a long password"}))
	must(c.SetTrash(ctx, api.TrashChange{Keep: 7 * 86400}))
	must(c.CreateDisk(ctx, api.NewDisk{Name: "old", Size: 1 << 30, Open: true}))
	must(nil, c.DeleteDisk(ctx, "old", api.DeleteDisk{}))
	d.well(newVault(t, nil).add("offsite")...)
	d.well("backup", "set", "trial", "--to", "offsite", "--every", "366d")
	d.well("policy", "set", "guests", "--match", "pve-*,scratch", "--keep-daily", "7", "--backup", "offsite")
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
	Number        int // counts the pages that differ only in their parameters, from 1
	Status        int
	Heading, Text string
	Faults        []string
}

// layoutFaults is an expression that lists what is wrong with the current document in the present window.
const layoutFaults = `[
	...document.documentElement.scrollWidth > document.documentElement.clientWidth ? ["wider than the window"] : [],
	...window.hit || document.querySelector("img[src=x], body script:not([src^='/'])") ? ["a name has become an element"] : [],
	...[...document.querySelectorAll("[hidden]")].filter((e) => e.checkVisibility()).map((e) => "hidden, but shown: " + e.outerHTML.slice(0, 80)),
	...[...document.querySelectorAll("main :is(.card, .note, dt, dd, th, td, label, button, .button)")].filter((e) => e.scrollWidth > e.clientWidth + 1)
		.map((e) => "wider than its box: " + e.innerText.slice(0, 80)),
	...` + overlaps + `]`

// overlaps is an expression that lists the lines of text and the controls that cover each other. It leaves out what is
// meant to float, and the contents of drawings and of boxes that scroll.
const overlaps = `(() => {
	const solid = "button, .button, input, select, textarea, meter, progress, .badge, .tag, pre, .checklist, svg, [data-plot], [data-past]";
	const boxes = [], found = [], range = new Range();
	const visit = (node) => {
		const isText = node.nodeType == Node.TEXT_NODE;
		if (isText ? !node.data.trim() : !node.checkVisibility?.() || node.matches(".more ul, .selection")) return;
		if (!isText && !node.matches(solid)) return node.childNodes.forEach(visit);
		range.selectNode(node);
		for (const box of (isText ? range : node).getClientRects()) boxes.push({node, box});
	};
	visit(document.querySelector("main"));
	boxes.sort((a, b) => a.box.top - b.box.top).forEach((a, i) => {
		for (let b; (b = boxes[++i]) && b.box.top < a.box.bottom - 1; ) {
			if (a.node != b.node && Math.min(a.box.right, b.box.right) - Math.max(a.box.left, b.box.left) > 1) {
				found.push([a, b].map(({node}) => node.textContent.trim().slice(0, 40) || node.nodeName).join(" overlaps "));
			}
		}
	});
	return found;
})()`

// chartsFit is an expression that is true once all charts have adapted to the size of the window.
const chartsFit = "[...document.querySelectorAll('.uplot')].every((e) => e.firstChild.clientWidth == e.parentNode.clientWidth)"

// crawl follows all links and all buttons of selections. It fetches the page of each disk, node, target and host, and
// any other path with and without parameters, because a form without them first asks for its subject. If no link leads
// past that question, it chooses the first answer. It measures each page in place of the current one, which costs a
// small fraction of opening it. It finds at most the given number of pages with the same path.
//
// Each page has a call of its own, because a slow machine needs longer for all of them than the driver allows a script.
func (b *browser) crawl(most int) (pages []foundPage) {
	b.t.Helper()
	b.eval(crawler, nil, most)
	for {
		var next struct{ Value *foundPage }
		if b.eval("return crawler.next()", &next); next.Value == nil {
			return pages
		}
		pages = append(pages, *next.Value)
	}
}

const crawler = `window.crawler = (async function* (most) {
	const queue = [{address: "/ui/"}], seen = new Set(["/ui/"]), answers = [];
	const add = (to, from, key) => {
		if (seen.has(key)) return;
		seen.add(key);
		const number = queue.filter((p) => p.address.startsWith(to.pathname + "?")).length + 1;
		if (number <= most) queue.push({address: to.pathname + to.search, from, number});
	};
	for (const page of queue) {
		let answer;
		while ((answer = await fetch(page.address)).status == 429) await new Promise((go) => setTimeout(go, 1000 * answer.headers.get("Retry-After")));
		const doc = new DOMParser().parseFromString(await answer.text(), "text/html");
		Object.assign(page, {status: answer.status, heading: doc.querySelector("h1")?.textContent,
			text: doc.querySelector("main")?.textContent.replace(/\s+/g, " ")});
		for (const e of doc.querySelectorAll("a[href]:not([download]), [formaction]:not([formmethod=post])")) {
			const to = new URL(e.getAttribute("href") ?? e.getAttribute("formaction"), location.origin + page.address);
			if (to.origin != location.origin || to.search && to.pathname == page.address) continue;
			const object = /^.ui.(disk|node|target|host)$/.test(to.pathname) ? to.searchParams.get("name") + to.searchParams.has("script") : "";
			add(to, page.address, to.pathname + (to.search && "?") + object);
		}
		const first = doc.querySelector("form.form:not([method]) option:not([value=''])");
		if (first) {
			const to = new URL(page.address, location);
			to.searchParams.set(first.parentNode.name, first.value);
			answers.push([to, page.address, page.address.includes("?") ? to.href : to.pathname + "?"]);
		}
		if (page == queue.at(-1)) answers.splice(0).forEach((answer) => add(...answer));
		const current = document.body;
		doc.querySelectorAll("details").forEach((e) => e.open = true);
		document.body = doc.body;
		page.faults = ` + layoutFaults + `;
		document.body = current;
		yield page;
	}
})(arguments[0])`

// name returns the page's name in PETAL_PAGES and in pictures, such as do-create-disk. A + stands for the parameters.
// Further pages with the same path are numbered, such as disk+2.
func (p foundPage) name() string {
	path, _, parameters := strings.Cut(strings.TrimPrefix(p.Address, "/ui/"), "?")
	if parameters {
		path += "+"
	}
	if parameters && p.Number > 1 {
		path += fmt.Sprint(p.Number)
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
	turn     int // selects the next look
}

// axeSource returns the source of axe-core, or skips the test.
func axeSource(t *testing.T) string {
	axe, err := os.ReadFile(testenv.Need(t, testenv.Axe))
	if err != nil {
		t.Fatal(err)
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

// part runs a subtest, so that a page which never shows what is expected does not hide the faults of the others.
func (in *inspector) part(name string, f func()) {
	whole := in.t.(*testing.T)
	defer func() { in.t = whole }()
	whole.Run(name, func(t *testing.T) {
		in.t = t
		f()
	})
}

// pause waits until a live page has been refreshed, and then stops its refreshes, which would disturb the checks.
func (in *inspector) pause() {
	in.t.Helper()
	in.until(`!window.htmx || document.body.matches(".paused") || !document.body.matches(".lost, .stale") &&
		performance.getEntriesByType("resource").some((r) => r.initiatorType == "xmlhttprequest") && document.getElementById("pause").click()`)
}

// inspect checks the current page. A thorough inspector uses all looks. Otherwise the pages take turns with the looks.
func (in *inspector) inspect(name string) {
	in.t.Helper()
	in.pause()
	looks := allLooks
	if !in.thorough {
		looks = []look{allLooks[in.turn%len(allLooks)]}
		in.turn++
	}
	for i, l := range looks {
		name := fmt.Sprintf("%s-%d-%s", name, l.width, l.colours)
		in.look(l.width, l.colours)
		in.until(chartsFit)
		in.eval(`window.folded = [...document.querySelectorAll("details:not([open])")]; folded.forEach((e) => e.open = true)`, nil)
		in.shoot(name)
		found := append(in.layoutFaults(), in.violations()...)
		if i < 2 { // the colours don't affect the keyboard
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
	in.eval("return "+layoutFaults, &found)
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

// TestDashboardPages finds all pages and forms by following links, and checks their text and their width on a phone.
// It then inspects a few of them in Chromium, each in one look. In full, it inspects them in all looks.
// PETAL_PAGES=NAMES selects the pages to inspect, and PETAL_SHOTS=DIR leaves pictures there.
func TestDashboardPages(t *testing.T) {
	testenv.CI(t)
	inspectPages(t, strings.Fields(cmp.Or(os.Getenv("PETAL_PAGES"), "disk+ do-create-disk")))
}

// TestEveryDashboardPage is TestDashboardPages for all pages and forms.
func TestEveryDashboardPage(t *testing.T) {
	testenv.Soak(t)
	inspectPages(t, nil)
}

// inspectPages visits all pages, and inspects the chosen ones. If none is chosen, it inspects all.
func inspectPages(t *testing.T, chosen []string) {
	axe := axeSource(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "256MiB", "--scale", "5")
	d.furnish()
	d.loadOn(1, 2, lightLoad)
	in := &inspector{browser: d.browse(watched), axe: axe, thorough: testenv.Full()}
	in.choose("Load")
	in.until("Number(document.querySelector('.flows tbody td').innerText) > 0 && points.some((p) => p.write.p99_seconds > 0)")
	in.hasNoComplaints("the login")

	in.open("/ui/login") // it is not refreshed, so only the crawl counts against the limit of requests
	if in.thorough {
		in.part("login", func() { in.inspect("login") })
	}
	in.look(390, "light")
	pages := in.crawl(math.MaxInt32)
	in.complaints() // of the requests that exceeded that limit
	says := map[string]string{"/ui/": "3 of 3 up", "/ui/disks": "team=web", "/ui/disk": "20 IOPS", "/ui/snapshots": "scratch@monday",
		"/ui/nodes": "1 disk would lose data", "/ui/node": "Still served", "/ui/sessions": hostile, "/ui/space": "mirror3", "/ui/jobs": "Background jobs",
		"/ui/targets": "Only iqn.1991-05.com.microsoft:db1.example.com, with CHAP", "/ui/groups": "databases", "/ui/schedules": "7 daily, 4 weekly",
		"/ui/replications": "trial-copy", "/ui/backups": "offsite", "/ui/locks": "still learning", "/ui/trash": "old~", "/ui/tokens": "sender",
		"/ui/settings": "0 of 3 drives encrypted", "/ui/events": "scratch", "/ui/do/create-disk": "Size", "/ui/policies": "pve-*"}
	all, inspected := len(chosen) == 0, 0
	for _, p := range pages {
		if p.Status != 200 || p.Heading == "" || len(p.Faults) > 0 {
			t.Errorf("%s, linked from %s: status %d, heading %q; at 390 pixels: %q", p.Address, p.From, p.Status, p.Heading, p.Faults)
		}
		address, _ := url.Parse(p.Address)
		text := says[address.Path]
		delete(says, address.Path)
		// If the text is missing, a node may have been slow to answer. A refresh then adds it.
		if p.Status == 200 && (all || slices.Contains(chosen, p.name()) || !strings.Contains(p.Text, text)) {
			in.part(p.name(), func() {
				in.look(1280, "light")
				in.open(p.Address)
				in.says("main", text)
				in.inspect(p.name())
			})
			inspected++
		}
		chosen = slices.DeleteFunc(chosen, func(name string) bool { return name == p.name() })
	}
	if t.Logf("found %d pages and forms, and inspected %d", len(pages), inspected); len(says)+len(chosen) > 0 {
		t.Errorf("no link leads to %v, %v", says, chosen)
	}
	in.part("selection", func() { in.selectWhileRefreshed(d.clientOf(1)) })
	in.part("confirmation", in.confirmWhenTicked)
	in.part("no-script", func() { in.selectWithoutScripts(d.clientOf(1)) })
	in.inspectStates(d)
}

func (b *browser) tick(rows ...string) {
	b.t.Helper()
	for _, row := range rows {
		b.tabTo("Select " + row)
		b.press(" ")
	}
}

// selectWhileRefreshed sorts and selects disks with the keyboard, and takes their snapshots named both.
func (b *browser) selectWhileRefreshed(c *api.Client) {
	t, ctx := b.t, b.t.Context()
	b.look(1280, "light")
	b.open("/ui/disks")
	b.choose("Size")
	b.says("tbody tr", "scratch")
	b.tick("scratch", "demo")
	if _, err := c.CreateDisk(ctx, api.NewDisk{Name: "largest", Size: 2 << 30, Open: true}); err != nil {
		t.Fatal(err)
	}
	b.says("tbody tr", "largest")
	b.until("[...document.querySelectorAll('tbody :checked')].map((e) => e.value).join() == 'scratch,demo' && document.activeElement.value == 'demo'")
	b.choose("Snapshot")
	b.send("", "Take the snapshot", "demo@both", "Name", "both")
	b.hasNoComplaints("the selection")
}

// selectWithoutScripts searches for the snapshots named both, and deletes them.
func (b *browser) selectWithoutScripts(c *api.Client) {
	b.devTools("Emulation.setScriptExecutionDisabled", object{"value": true}, nil)
	defer b.devTools("Emulation.setScriptExecutionDisabled", object{"value": false}, nil)
	b.open("/ui/snapshots")
	b.fill("Search the snapshots", "@both"+enterKey)
	b.says(".pager", "1 to 2 of 2")
	b.until("!window.htmx")
	b.tick("scratch@both", "demo@both")
	b.choose("Delete")
	b.send("", "Delete", "2 done", "To confirm, type 2 snapshots", "2 snapshots")
	eventually(b.t, healLimit, "the selected snapshots are gone", func() bool {
		left, err := c.FindSnapshots(b.t.Context(), api.SnapshotSearch{Name: "both"})
		return err == nil && len(left) == 0
	})
}

// confirmWhenTicked checks that a form asks for a confirmation only while the checkbox that needs it is ticked.
func (in *inspector) confirmWhenTicked() {
	in.open("/ui/do/resize-disk?disk=demo")
	in.until("!document.getElementById('confirm').checkVisibility()")
	in.tabTo("Allow a smaller size")
	in.press(" ")
	in.says("[for=confirm]", "To confirm, type demo")
	in.says("#command", "--shrink")
	in.audit(in.axe, "confirmation")
}

// inspectStates inspects what no link leads to.
func (in *inspector) inspectStates(d *demo) {
	in.part("menu", func() {
		in.look(1280, "light")
		in.open("/ui/disks")
		in.tick("demo")
		in.says(".selection", "1 selected")
		in.inspect("selection")

		in.look(390, "light")
		in.tabTo("Menu")
		in.press(enterKey)
		in.says("#menu", "Hosts")
		in.audit(in.axe, "menu")
	})
	alarmed := []string{""}
	if in.thorough {
		alarmed = append(alarmed, "doctor")
		in.part("findings", func() {
			in.press(tabKey) // an open menu follows its button, whereas tabTo counts in the order of the document
			in.choose("Status")
			in.choose("Doctor")
			in.send("Run the checks", "Run the checks", "n1, n2, n3")
			in.inspect("findings")
		})
	}
	d.play("kill", 3)
	for _, page := range alarmed {
		name := "alarm-" + cmp.Or(page, "overview")
		in.part(name, func() {
			in.open("/ui/" + page)
			in.says("#alarm", "Partly or completely unavailable: scratch")
			in.inspect(name)
		})
	}
}
