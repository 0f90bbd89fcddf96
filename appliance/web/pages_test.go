package web

import (
	"encoding/csv"
	"errors"
	"fmt"
	"html"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petal/appliance/api"
)

const hostile = "=1+1\"'`><script>alert(1)</script>;@SUM(1)`,\n-x"

// fill gives every list one element, every number 1, and every text the hostile one.
func fill(v reflect.Value) {
	switch {
	case v.Type() == reflect.TypeFor[time.Time]():
	case v.Kind() == reflect.String:
		v.SetString(hostile)
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.Kind() == reflect.Map:
		v.Set(reflect.ValueOf(map[string]string{hostile: hostile}))
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			fill(v.Field(i))
		}
	default:
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
}

func allPages(name string) []string {
	var out []string
	for _, p := range places() {
		out = append(out, link(p.path, "name", name), link(p.path, "name", name, "q", name))
	}
	for _, t := range forms().Tasks {
		out = append(out, formLink(t.Name, "disk", name, "snapshot", name+"@"+name, "node", name, "target", name, "lun", 1, "brick", 1, "user", name,
			"host", name, "name", name))
	}
	return out
}

// TestNamesStayText checks that hostile text from the cluster or the URL is always escaped.
func TestNamesStayText(t *testing.T) {
	s := newSite(t).as(api.Admin)
	fill(reflect.ValueOf(&s.Lists).Elem())
	for _, target := range append(allPages(hostile), link("host", "name", "iqn."+hostile), link("login", "next", hostile)) {
		w := s.as(api.Admin).get(target)
		_, body, _ := strings.Cut(w.Body.String(), "<body")
		if w.Code != 200 || strings.Contains(body, "<script") || strings.Contains(body, `1"'`) || strings.Contains(body, "ZgotmplZ") ||
			!strings.Contains(html.UnescapeString(body), "<script>alert(1)") {
			t.Errorf("%s: %d\n%s", target, w.Code, w.Body)
		}
	}
	s.Lists.Disks[0].Health = api.Health{State: hostile} // the word for a loss would replace the state
	for _, name := range []string{"disks", "snapshots", "sessions", "events"} {
		rows, err := csv.NewReader(s.get(link(name + ".csv")).Body).ReadAll()
		if want := "'=1+1\"'`><script>alert(1)</script>;'@SUM(1)`,\n'-x"; err != nil || len(rows) != 2 ||
			!strings.HasPrefix(rows[1][0], want) || !strings.HasPrefix(rows[1][1], "'=") {
			t.Errorf("%s: %q, %v", name, rows, err)
		}
	}
}

func FuzzCellsStayText(f *testing.F) {
	f.Add(hostile)
	f.Add(" \t\"+1")
	f.Fuzz(func(t *testing.T, cell string) {
		for part := range strings.FieldsFuncSeq(asText(cell), func(r rune) bool { return strings.ContainsRune(";\t\r\n", r) }) {
			if strings.IndexAny(strings.TrimLeft(part, ` "`), "=+-@") == 0 {
				t.Errorf("%q of %q is a formula", part, cell)
			}
		}
	})
}

// TestEmptyCluster checks that a node without any cluster state can render all pages.
func TestEmptyCluster(t *testing.T) {
	s := newSite(t).as(api.Admin)
	reflect.ValueOf(&s.Lists).Elem().SetZero()
	for _, target := range allPages("") {
		if w := s.as(api.Admin).get(target); w.Code != 200 && w.Code != 404 || !strings.Contains(w.Body.String(), "cannot reach a majority") {
			t.Errorf("%s: %d %s", target, w.Code, w.Body)
		}
	}
}

func TestLongLists(t *testing.T) {
	s := newSite(t).as(api.Viewer)
	s.Lists.Disks = nil
	for i := range 1001 {
		s.Lists.Disks = append(s.Lists.Disks, api.Disk{Name: fmt.Sprint("vm-", i), Scheme: []string{"mirror", "stripe"}[i%2]})
	}
	for query, want := range map[string]string{"": "1 to 50 of 1,001", "page=2": "51 to 100 of", "page=99": "1,001 to 1,001 of", "page=x": "1 to 50 of",
		"q=VM-99+stripe": "1 to 6 of 6", "q=stripe&page=2": `href="/ui/disks?page=3&amp;q=stripe"`, "q=none": "No disks match"} {
		s.expect(s.get("/ui/disks?"+query), 200, want)
	}
	if lines := strings.Count(s.get("/ui/disks.csv?q=stripe").Body.String(), "\n"); lines != 501 {
		t.Errorf("%d lines of CSV", lines)
	}
}

// TestListThatFails checks that a page reports a list that fails to load, and does not conclude that no disks
// are at risk.
func TestListThatFails(t *testing.T) {
	s := newSite(t).as(api.Viewer)
	s.broken = errors.New("out of order")
	s.expect(s.get("/ui/disks"), 200, "out of order")
	s.expect(s.get("/ui/disks.csv"), 503, "out of order")
	s.expect(s.get("/ui/node?name=n1"), 200, "t be known")
}

func TestFate(t *testing.T) {
	disk := func(name, state string, risks ...api.Risk) api.Disk {
		return api.Disk{Name: name, Health: api.Health{State: state, Served: 70, Risks: risks}}
	}
	at := func(node, host, target string) api.NodeSession {
		return api.NodeSession{Node: node, Session: api.Session{Initiator: host, Target: target}}
	}
	got := fateOf(api.Node{Name: "a"}, []api.Disk{
		disk("mirror", "healthy"), disk("elsewhere", "degraded", api.Risk{Node: "b", Percent: 50, Lost: true}),
		disk("stripe", "healthy", api.Risk{Node: "a", Percent: 33, Lost: true}),
		disk("behind", "degraded", api.Risk{Node: "a", Percent: 20}), disk("broken", "unavailable"),
	}, []api.NodeSession{at("a", "both", "t"), at("b", "both", "t"), at("a", "half", "t"), at("a", "half", "u"),
		at("b", "half", "u"), at("b", "far", "t"), at("a", "looks", "")})
	want := fate{Lost: diskGroup{1, []diskShare{{"stripe", 33}}}, Stops: diskGroup{1, []diskShare{{"behind", 20}}},
		Runs:   diskGroup{2, []diskShare{{"mirror", 0}, {"elsewhere", 0}}},
		Unsure: true, Unserved: diskGroup{1, []diskShare{{"broken", 30}}}, CutOff: []string{"half"}, Rerouted: []string{"both"}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

// TestAlarm checks the banner, and that it shows no fix that can lose data.
func TestAlarm(t *testing.T) {
	st := api.Status{Node: "a", Cluster: api.Cluster{Quorum: true}}
	if a := alarmOf(st); a.Headline != "" {
		t.Errorf("%+v", a)
	}
	b := api.Subject{Kind: "node", Name: "b"}
	st.Conditions = []api.Condition{{Code: "node-silent", Subject: b, Fixes: []api.Fix{{Description: "look"}}}}
	if a := alarmOf(st); a.Headline != "b does not answer." || a.Tone != bad || len(a.Fix) != 1 {
		t.Errorf("%+v", a)
	}
	off := api.Condition{Code: "node-in-maintenance", Subject: b, Message: "b is down"}
	half := api.Condition{Code: "disk-unavailable", Subject: api.Subject{Kind: "disk"}, Message: "half of y is gone",
		Fixes: []api.Fix{{Description: "start b"}, {Description: "give up", LosesData: true}}}
	st.Conditions = []api.Condition{off}
	st.Unhealthy = []api.Unwell{{Disk: "x", Health: api.Health{State: "degraded", Conditions: []api.Condition{off}}},
		{Disk: "y", Health: api.Health{State: "unavailable", Conditions: []api.Condition{off, half}}}}
	want := alarm{Tone: bad, Headline: "b is in maintenance. Partly or completely unavailable: y. Served, but with too few copies: x.",
		Why: []string{"[node-in-maintenance] b is down", "[disk-unavailable] half of y is gone"},
		Fix: []api.Fix{{Description: "start b"}, {Description: "for details, open a disk's page or run `petal status --cluster`"}}}
	if a := alarmOf(st); !reflect.DeepEqual(a, want) {
		t.Errorf("%+v", a)
	}
}

// TestAlarmOfLostRanges checks that a disk with lost ranges is not described as one that only lacks copies.
func TestAlarmOfLostRanges(t *testing.T) {
	lost := api.Health{State: api.DiskDegraded, DataLost: true, Conditions: []api.Condition{{Code: "ranges-lost", Severity: api.SeverityCritical}}}
	st := api.Status{Cluster: api.Cluster{Quorum: true, Lease: true}, Unhealthy: []api.Unwell{{Disk: "x", Health: lost}}}
	if a := alarmOf(st); a.Headline != "Data is permanently lost: x." || a.Tone != bad {
		t.Errorf("%+v", a)
	}
}

// TestRingOfAnySize checks that nodes never overlap and that all coordinates are finite.
func TestRingOfAnySize(t *testing.T) {
	for n := 1; n <= 64; n++ {
		p := picture{}
		for i := range n {
			name, next := fmt.Sprint("n", i), fmt.Sprint("n", (i+1)%n)
			p.nodes = append(p.nodes, api.Node{Name: name, Bricks: make([]api.NodeBrick, i%13)})
			p.links = append(p.links, api.Link{Nodes: appendNew([]string{name}, next, "removed"), State: "healthy"})
			p.moves = append(p.moves, api.Move{From: name, To: next}, api.Move{To: name})
		}
		r := p.draw()
		lines, arrows := n, 2*n
		if n < 3 {
			lines, arrows = n-1, 3*n-2
		}
		if text := fmt.Sprint(r); strings.Contains(text, "NaN") || strings.Contains(text, "Inf") || len(r.Lines) != lines || len(r.Arrows) != arrows {
			t.Errorf("%d nodes: %d lines, %d arrows: %s", n, len(r.Lines), len(r.Arrows), text)
		}
		if a, b := r.Nodes[0], r.Nodes[n-1]; n > 1 && (a.At.X-b.At.X)*(a.At.X-b.At.X)+(a.At.Y-b.At.Y)*(a.At.Y-b.At.Y) < 4*a.Radius*a.Radius {
			t.Errorf("%d nodes touch", n)
		}
	}
}

// TestNoFalseComfort checks that a page reports safety or idleness only when it has the data to show it.
func TestNoFalseComfort(t *testing.T) {
	for _, c := range []struct {
		page, comfort string
		spoil         func(*site)
	}{
		{"node?name=n1", "No data is lost", func(s *site) { s.Lists.Disks[0].Health.State = "unavailable" }},
		{"node?name=n1", "No data is lost", func(s *site) { s.Lists.Disks[0].Earlier = []api.Health{{Risks: []api.Risk{{Node: "n1", Lost: true}}}} }},
		{"node?name=n1", "No data is lost", func(s *site) { s.Lists.Status.Cluster.Quorum = false }},
		{"", "All is well", func(s *site) { s.Lists.Status.Conditions = []api.Condition{{Code: "brick-failed"}} }},
		{"", "All is well", func(s *site) { s.Lists.Status.Conditions = []api.Condition{{Code: "job-failing"}} }},
		{"disk?name=data", "Every host", func(s *site) { s.Lists.Target.LUNs = []api.LUN{{Number: 3, Initiators: []string{"db"}}} }},
		{"disk?name=data", "No host is logged in", func(s *site) { s.Lists.Activity.Silent = []string{"n1"} }},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newSite(t).as(api.Viewer)
			s.expect(s.get(root+c.page), 200, c.comfort)
			c.spoil(s)
			<-time.After(freshLong)
			if w := s.get(root + c.page); w.Code != 200 || strings.Contains(w.Body.String(), c.comfort) {
				t.Errorf("%d, %q with %+v", w.Code, c.comfort, s.Lists)
			}
		})
	}
}

// TestJobsPage checks that the page shows the API's list of jobs, and names the nodes that have not answered.
func TestJobsPage(t *testing.T) {
	s := newSite(t).as(api.Viewer)
	s.Lists.Jobs = api.Jobs{Silent: []string{"n2", "n3"}, Jobs: []api.Job{{
		Name: "merge", Node: "n1", State: "failing", Done: 2, Total: 5, LastFailure: new(time.Now()), LastError: "<b>broken",
		Items: []api.JobItem{{Name: "the merge of data", State: "running", Percent: 40}},
	}}}
	for _, want := range []string{">merge<", `bad">failing`, "2 of 5", "&lt;b&gt;broken", "the merge of data is running (40", "No answer from n2, n3"} {
		s.expect(s.get("/ui/jobs"), 200, want)
	}
}

// TestWaitsOnPages checks that the pages with a disk's load also tell where its commands wait, as text.
func TestWaitsOnPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t).as(api.Viewer)
		w := api.Waits{Disk: "data", Summary: "commands wait for brick /<b>"}
		s.Lists.Disks[0].Waits = &w
		s.Lists.Activity.Disks, s.Lists.Activity.Waits = []api.NamedLoad{{Name: "data"}}, []api.Waits{w}
		for _, page := range []string{"", "load", "disks", "disk?name=data"} {
			s.expect(s.get(root+page), 200, "commands wait for brick /&lt;b&gt;")
		}
	})
}

func TestHeadlineNamesTheProblem(t *testing.T) {
	late := api.Condition{Code: "backup-late", Severity: api.SeverityWarning, Message: "the backup of data is late: the last one is from 02:00; it is slow"}
	damaged := api.Condition{Code: "backup-damaged", Severity: api.SeverityCritical, Message: "n1: a backup is damaged; two files are missing"}
	off := api.Condition{Code: "node-in-maintenance", Severity: api.SeverityInfo, Subject: api.Subject{Name: "b"}}
	for want, conditions := range map[string][]api.Condition{
		"Warning: the backup of data is late.":                    {late},
		"Critical: n1: a backup is damaged (and 1 more problem).": {late, damaged},
		"b is in maintenance. Critical: n1: a backup is damaged.": {off, damaged},
	} {
		if got := alarmOf(api.Status{Cluster: api.Cluster{Quorum: true}, Conditions: conditions}).Headline; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// TestNavigation checks that the menu stays short, and that it and its tabs lead to each page that a role may see.
func TestNavigation(t *testing.T) {
	for _, role := range []api.Role{api.Viewer, api.Admin} {
		menu, _ := navigationOf(role, "")
		s, reached := newSite(t).as(role), ""
		for _, entry := range menu {
			w := s.get(entry.URL)
			s.expect(w, 200, `aria-current="true">`+entry.Label+"<")
			navigation, _, _ := strings.Cut(w.Body.String(), `id="live"`)
			reached += navigation
		}
		for _, p := range places() {
			if linked := strings.Contains(reached, `href="`+link(p.path)+`"`); linked != (!p.detail && p.admits(role)) || len(menu) > 10 {
				t.Errorf("%s has %d entries, and a link to %q: %v", role, len(menu), p.path, linked)
			}
		}
	}
}

// TestDisksShowHostsAndOwnSpace lists two clones, whose families are equally large.
func TestDisksShowHostsAndOwnSpace(t *testing.T) {
	s, exports := newSite(t).as(api.Viewer), []api.Export{{}}
	s.Lists.Disks = []api.Disk{{Name: "idle", Used: 44 << 20, Exports: exports, Open: true},
		{Name: "busy", Used: 44 << 20, Footprint: 40 << 20, Exports: exports, Hosts: []string{"web1"}, CHAP: true}}
	for path, want := range map[string]string{"disks": `>idle<.*open to all.*>0.B<.*>busy<.*>web1<.*>40.MiB<`, "space": `>busy<.*>40.MiB<.*>idle<.*>0.B<`} {
		if page := s.get(root + path).Body.String(); !regexp.MustCompile("(?s)"+want).MatchString(page) || strings.Contains(page, "44\u00a0MiB") {
			t.Errorf("%s: %s", path, page)
		}
	}
	s.expect(s.get(root), 200, "1 disk open to all")
	s.expect(s.get("/ui/disks.csv"), 200, "name,health,scheme,wwid,exports,size,used,")
	s.expect(s.get("/ui/space.csv?table=bricks"), 200, "brick,used,")
}

// TestStorePageIsCurrent deletes a disk just before the page of a store is opened, which is never refreshed.
func TestStorePageIsCurrent(t *testing.T) {
	s := newSite(t).as(api.Admin)
	s.Lists.Stores, s.Lists.Backups = []api.BackupStore{{Name: "nas"}}, []api.StoredBackup{{Disk: "data"}}
	for _, deleted := range []bool{false, true} {
		if page := s.get("/ui/store?name=nas").Body.String(); strings.Contains(page, ">deleted<") != deleted {
			t.Errorf("the disk is deleted: %t, but the page says:\n%s", deleted, page)
		}
		s.Lists.Disks = nil
	}
}
