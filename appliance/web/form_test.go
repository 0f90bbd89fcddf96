package web

import (
	"html"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
)

func (s *site) changed(want ...string) {
	s.t.Helper()
	if !slices.Equal(s.changes, want) {
		s.t.Errorf("the cluster was asked for %q, want %q", s.changes, want)
	}
	s.changes = nil
}

// TestWhatDestroysNeedsItsName checks that a destructive form does nothing without the typed name, for a
// viewer, from another site, or through a plain link.
func TestWhatDestroysNeedsItsName(t *testing.T) {
	s := newSite(t)
	s.Lists.Target = api.Target{Name: "t", LUNs: []api.LUN{{Number: 3, Disk: "data"}}}
	for _, c := range []struct{ form, name, want string }{
		{"delete-disk?disk=data", "data", "delete data {false false false}"},
		{"delete-snapshot?snapshot=data@old", "data@old", "delete data old"},
		{"roll-back?snapshot=data@old", "data", "roll back data {old  false false}"},
		{"unmap-lun?target=t&lun=3", "data", "unmap t 3 false"},
		{"resize-disk?disk=data", "data", "resize data 1048576 true"},
	} {
		target := "/ui/do/" + c.form
		typed := func(name string) url.Values { return url.Values{"size": {"1M"}, "shrink": {"yes"}, "confirm": {name}} }
		s.expect(s.as(api.Viewer).send("POST", target, typed(c.name)), 403, "needs the role")
		s.as(api.Operator)
		for _, wrong := range []string{"", strings.ToUpper(c.name), c.name + "2"} {
			s.expect(s.send("POST", target+"&confirm="+c.name, typed(wrong)), 422, "name")
		}
		s.expect(s.send("POST", target, typed(c.name), "Sec-Fetch-Site", "same-site"), 403, "")
		s.expect(s.send("POST", target, typed(c.name), "Origin", "https://example.org"), 403, "")
		s.expect(s.get(target+"&"+typed(c.name).Encode()), 200, `name="confirm"`)
		s.expect(s.send("POST", "/ui/command/"+c.form, typed(c.name)), 200, "petal ")
		s.changed()
		s.expect(s.send("POST", target, typed(c.name+" "), "Sec-Fetch-Site", "same-origin"), 303, "/ui/")
		s.changed(c.want)
	}
	s.Lists.Target.LUNs[0].Disk = "other" // the confirmation was for the disk that the LUN had before
	s.expect(s.send("POST", "/ui/do/unmap-lun?target=t&lun=3", url.Values{"confirm": {"data"}}), 422, "is not other")
	s.changed()
}

var href = regexp.MustCompile(`href="(/ui/do/[^"]*)"`)

// formsOn returns the addresses of the forms that a page links to.
func (s *site) formsOn(page string) (all []string) {
	for _, m := range href.FindAllStringSubmatch(s.get(page).Body.String(), -1) {
		all = append(all, html.UnescapeString(m[1]))
	}
	return all
}

// TestRolesHoldOnEveryForm checks that each role finds a link to exactly the forms that it may use, and that the others
// refuse it.
func TestRolesHoldOnEveryForm(t *testing.T) {
	s := newSite(t)
	for _, role := range []api.Role{api.Viewer, api.Creator, api.Operator, api.Admin} {
		s.expect(s.as(role).get(root), 200, `href="/ui/tasks"`)
		linked := s.formsOn("/ui/tasks")
		for _, task := range forms().Tasks {
			address := formLink(task.Name)
			if slices.Contains(linked, address) != role.May(task.Role) {
				t.Errorf("%s needs the role %s, and %s has links to %q", task.Name, task.Role, role, linked)
			}
			if s.as(role); role.May(task.Role) { // a new login has its own limit of requests
				s.expect(s.get(address), 200, "<form")
				continue
			}
			s.expect(s.get(address), 403, "needs the role")
			s.expect(s.send("POST", address+"?disk=data&node=n1", url.Values{"confirm": {"data"}}), 403, "needs the role")
			s.expect(s.send("POST", "/ui/command/"+task.Name, nil), 403, "needs the role")
		}
	}
	s.changed()
	if role := forms().Task("drain-node").Role; role != api.Admin {
		t.Errorf("a drain needs the role %s", role)
	}
}

// TestFormsOfCreators checks that a creator gets the forms for daily work, without the inputs that the API would refuse.
func TestFormsOfCreators(t *testing.T) {
	var names []string
	for _, task := range forms().Tasks {
		if task.Role == api.Creator {
			names = append(names, task.Name)
		}
	}
	want := []string{"create-disk", "resize-disk", "copy-disk", "create-snapshots", "clone-snapshot", "copy-snapshot", "restore-disk", "restore-backup"}
	if !slices.Equal(names, want) {
		t.Errorf("the forms of creators are %q", names)
	}
	s := newSite(t)
	for address, input := range map[string]string{"resize-disk?disk=data": "shrink", "create-disk": "initiators", "copy-disk?disk=data": "open"} {
		for role, shown := range map[api.Role]bool{api.Creator: false, api.Operator: true} {
			if strings.Contains(s.as(role).get("/ui/do/"+address).Body.String(), `name="`+input+`"`) != shown {
				t.Errorf("%s for the role %s: want the input %s: %v", address, role, input, shown)
			}
		}
	}
	s.expect(s.as(api.Creator).send("POST", "/ui/do/resize-disk?disk=data", url.Values{"size": {"1M"}, "shrink": {"yes"}}), 303, "/ui/")
	s.changed("resize data 1048576 false")
}

func TestRefusedFormKeepsItsInput(t *testing.T) {
	s := newSite(t).as(api.Operator)
	create := func(size string) url.Values {
		return url.Values{"name": {" web "}, "size": {size}, "block_size": {"4096"}, "initiators": {"iqn.a, iqn.b"}}
	}
	w := s.send("POST", "/ui/do/create-disk", create("1,5 GB"))
	s.expect(w, 422, "use a decimal point")
	s.expect(w, 422, `value="iqn.a, iqn.b`)
	s.expect(s.send("POST", "/ui/do/create-disk", create(strings.Repeat("1", maxForm))), 422, "longer than 64")
	w = s.send("POST", "/ui/do/set-discovery-chap", url.Values{"user": {"host"}, "secret": {"never-shown-again"}})
	if s.expect(w, 422, `value="host"`); strings.Contains(w.Body.String(), "never-shown-again") {
		t.Error("the page contains the secret")
	}
	s.changed()
	s.expect(s.send("POST", "/ui/do/create-disk", create("1.5\u00a0GB")), 303, "/ui/disk?name=web")
	s.changed("create web 1500000256 [iqn.a iqn.b]")
	w = s.get("/ui/disks")
	s.expect(w, 200, "Disk web was created")
	s.expect(w, 200, `href="/ui/do/set-schedule?name=web&amp;disk=web"`)
	if strings.Contains(s.get("/ui/disks").Body.String(), "was created") {
		t.Error("the message is shown twice")
	}
	s.expect(s.send("POST", "/ui/do/create-disk?back=/ui/space", create("1G")), 303, "/ui/space")
	s.expect(s.send("POST", "/ui/do/create-disk?back=//example.org", create("1G")), 303, "/ui/disk?name=web")
}

func TestResultForEachRow(t *testing.T) {
	s := newSite(t).as(api.Operator)
	w := s.send("POST", "/ui/do/delete-disk?disk=gone&disk=data", url.Values{"confirm": {"2 disks"}})
	for _, text := range []string{"Delete 2 disks: 1 done, 1 refused", "There is no disk", "Disk data was deleted."} {
		s.expect(w, 200, text)
	}
	s.changed("delete data {false false false}")
}

// TestFormsKnowTheTrash checks that the forms say that data is lost only if the trash is off.
func TestFormsKnowTheTrash(t *testing.T) {
	for _, form := range []string{"delete-disk?disk=data", "roll-back?snapshot=data@old", "resize-disk?disk=data"} {
		for _, trash := range []*api.Trash{nil, {Entries: 1}, {Keep: 7200}} {
			s := newSite(t).as(api.Operator)
			s.Lists.Space.Trash = trash
			page, on := s.get("/ui/do/"+form).Body.String(), trash != nil && trash.Keep > 0
			if strings.Contains(page, "kept in the trash for 2h") != on || strings.Contains(page, "permanently lost") == on {
				t.Errorf("%s with the trash %+v:\n%s", form, trash, page)
			}
		}
	}
}

func TestFixesAreButtons(t *testing.T) {
	s := newSite(t)
	s.Lists.Status.Conditions = []api.Condition{{Code: "drain-stuck", Fixes: []api.Fix{
		{Description: "stop the drain", Command: "petal node drain n1 --off"}, {Description: "start it", Command: "systemctl start petal", Node: "n1"}}}}
	for role, button := range map[api.Role]bool{api.Operator: false, api.Admin: true} {
		page := s.as(role).get("/ui/jobs").Body.String()
		if strings.Contains(page, `href="/ui/do/undrain-node?node=n1">End the drain of n1<`) != button ||
			strings.Contains(page, "<code>petal node drain n1 --off</code>") == button || !strings.Contains(page, "<code>systemctl start petal</code>") {
			t.Errorf("%s sees\n%s", role, page)
		}
	}
}

func TestProgressOfANode(t *testing.T) {
	n2 := func(state string, links int) []api.Node {
		return []api.Node{{ID: 1, Name: "n1", State: api.NodeUp}, {ID: 2, Name: "n2", State: state, Links: links, Draining: true}}
	}
	for _, c := range []struct {
		query    string
		nodes    []api.Node
		degraded bool
		done     int
	}{
		{"after=2", n2(api.NodeUp, 0), false, 0}, {"after=1", n2(api.NodeNew, 0), false, 1}, {"after=1", n2(api.NodeUp, 0), true, 2},
		{"after=1", n2(api.NodeUp, 0), false, 4}, {"returning=n2", n2(api.NodeDown, 5), false, 0}, {"returning=n2", n2(api.NodeUp, 5), true, 1},
		{"leaving=n2", n2(api.NodeDown, 5), true, 0}, {"leaving=n2", n2(api.NodeDown, 0), false, 2}, {"leaving=n2", n2("", 0)[:1], false, 4},
	} {
		s := newSite(t)
		if s.Lists.Nodes = c.nodes; c.degraded {
			s.Lists.Status.Unhealthy = []api.Unwell{{Disk: "data"}}
		}
		page := s.as(api.Admin).get("/ui/progress?" + c.query).Body.String()
		removable := c.query == "leaving=n2" && c.done == 2
		if strings.Count(page, ">done<") != c.done || strings.Contains(page, "do/remove-node?node=n2") != removable {
			t.Errorf("%+v:\n%s", c, page)
		}
	}
}
