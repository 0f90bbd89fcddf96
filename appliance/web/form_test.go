package web

import (
	"net/url"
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
	for _, c := range []struct{ form, name, want string }{
		{"delete?disk=data", "data", "delete data {false false}"},
		{"delete-snapshot?disk=data&snapshot=old", "data@old", "delete data old"},
		{"roll-back?disk=data&snapshot=old", "data", "roll back data {old  false}"},
		{"unmap?disk=data&target=t&lun=3", "data", "unmap t 3 false"},
		{"resize?disk=data", "data", "resize data 1048576 true"},
	} {
		target := "/ui/do/" + c.form
		typed := func(name string) url.Values { return url.Values{"size": {"1M"}, "confirm": {name}} }
		s.expect(s.as(api.Viewer).send("POST", target, typed(c.name)), 403, "needs the role operator")
		s.as(api.Operator)
		for _, wrong := range []string{"", strings.ToUpper(c.name), c.name + "2"} {
			s.expect(s.send("POST", target+"&confirm="+c.name, typed(wrong)), 422, "name")
		}
		s.expect(s.send("POST", target, typed(c.name), "Sec-Fetch-Site", "same-site"), 403, "")
		s.expect(s.send("POST", target, typed(c.name), "Origin", "https://example.org"), 403, "")
		s.expect(s.get(target+"&"+typed(c.name).Encode()), 200, `name="confirm"`)
		s.changed()
		s.expect(s.send("POST", target, typed(c.name+" "), "Sec-Fetch-Site", "same-origin"), 303, "/ui/disk")
		s.changed(c.want)
	}
	s.expect(s.send("POST", "/ui/do/unmap?disk=data&target=t&lun=4", url.Values{"confirm": {"data"}}), 404, "not LUN 4")
	s.expect(s.send("POST", "/ui/do/drain?node=n1", nil), 403, "needs the role admin")
	s.changed()
	s.expect(s.as(api.Admin).send("POST", "/ui/do/drain?node=n1&off=1", nil), 303, "/ui/node?name=n1")
	s.changed("drain n1 false")
}

func TestFormsTakeWhatPeopleType(t *testing.T) {
	s := newSite(t).as(api.Operator)
	create := func(size string) url.Values {
		return url.Values{"name": {" web "}, "size": {size}, "block": {"4096"}, "hosts": {"iqn.a, iqn.b\tgroup"}}
	}
	w := s.send("POST", "/ui/do/create", create("1,5 GB"))
	s.expect(w, 422, "use a decimal point")
	s.expect(w, 422, `value="iqn.a, iqn.b`)
	s.expect(s.send("POST", "/ui/do/create", create(strings.Repeat("1", maxForm))), 422, "longer than 64")
	s.expect(s.send("POST", "/ui/do/resize?disk=data", url.Values{"size": {"500"}, "confirm": {"data"}}), 422, "500 has no unit")
	s.expect(s.send("POST", "/ui/do/map?disk=data", url.Values{"target": {"t"}, "lun": {"256"}}), 422, "0 to 255")
	s.changed()
	s.expect(s.send("POST", "/ui/do/create", create("1.5\u00a0GB")), 303, "/ui/disk?name=web")
	s.changed("create web 1500000256 [iqn.a iqn.b group]")
	s.expect(s.get("/ui/disks"), 200, "Disk web was created")
	if strings.Contains(s.get("/ui/disks").Body.String(), "was created") {
		t.Error("the message is shown twice")
	}
}

// TestFormsKnowTheTrash checks that the forms say that data is lost only if the trash is off.
func TestFormsKnowTheTrash(t *testing.T) {
	for _, form := range []string{"delete?disk=data", "roll-back?disk=data&snapshot=old", "resize?disk=data"} {
		for _, trash := range []*api.Trash{nil, {Entries: 1}, {Keep: 7200}} {
			s := newSite(t).as(api.Operator)
			s.Lists.Space.Trash = trash
			page, on := s.get("/ui/do/"+form).Body.String(), trash != nil && trash.Keep > 0
			if strings.Contains(page, "kept in the trash for 2h") != on || strings.Contains(page, " lost") == on {
				t.Errorf("%s with the trash %+v:\n%s", form, trash, page)
			}
		}
	}
}
