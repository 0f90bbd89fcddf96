package web

import (
	"html"
	"net/http"
	"strings"
	"testing"

	"petal/appliance/api"
)

func (c *cluster) ListHosts(ctx) ([]api.Host, error)             { return c.Lists.Hosts, nil }
func (c *cluster) LoginAttempts(ctx) ([]api.LoginAttempt, error) { return c.Lists.Attempts, nil }

func (c *cluster) Host(_ ctx, name string) (api.Host, error) {
	if h, ok := find(c.Lists.Hosts, func(h api.Host) bool { return h.Name == name }); ok {
		return h, nil
	}
	return api.Host{}, notFound("host", name)
}

func (c *cluster) HostScript(_ ctx, name string, portals []string) (api.HostScript, error) {
	return api.HostScript{FileName: "petal-web.sh", Text: "the secret " + hostile}, c.note("script", name, portals)
}

// TestHostScript checks that only operators get a script, that they get it unchanged, and only when they ask for it.
func TestHostScript(t *testing.T) {
	s := newSite(t)
	s.Lists.Hosts = []api.Host{{Name: "web"}}
	page, download := link("host", "name", "web", "script", 1), link("host-script", "name", "web", "portal", "a, b")
	for _, target := range []string{page, download} {
		if body := s.as(api.Viewer).get(target).Body.String(); strings.Contains(body, "the secret") || !strings.Contains(body, "needs the role operator") {
			t.Errorf("a viewer gets at %s:\n%s", target, body)
		}
	}
	if s.as(api.Operator).get(link("host", "name", "web")); len(s.changes) > 0 {
		t.Errorf("nobody has asked for the script, but the node got %q", s.changes)
	}
	if body := s.get(page).Body.String(); strings.Contains(body, "<script>") || !strings.Contains(html.UnescapeString(body), "the secret "+hostile) {
		t.Errorf("the page is:\n%s", body)
	}
	w := s.get(download)
	if w.Code != http.StatusOK || w.Body.String() != "the secret "+hostile || w.Header().Get("Content-Disposition") != "attachment; filename=petal-web.sh" ||
		w.Header().Get("Cache-Control") != "no-store" || s.changes[len(s.changes)-1] != "script web [a b]" {
		t.Errorf("the download is %d %v %q, after %q", w.Code, w.Header(), w.Body, s.changes)
	}
}

// TestHostWithoutANewNode checks that the last step of a replacement leads to the scripts of the hosts that need them.
func TestHostWithoutANewNode(t *testing.T) {
	s := newSite(t).as(api.Admin)
	s.Lists.Hosts = []api.Host{{Name: "web", MissingNodes: []string{"n1"}}, {Name: "db"}}
	page := html.UnescapeString(s.get("/ui/progress?returning=n1").Body.String())
	if strings.Count(page, ">not yet<") != 1 || !strings.Contains(page, link("host", "name", "web", "script", 1)) || strings.Contains(page, "Script of db") {
		t.Errorf("the page is:\n%s", page)
	}
	s.expect(s.get(link("host", "name", "web")), http.StatusOK, "has no path to")
}
