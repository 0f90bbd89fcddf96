package web

import (
	"bytes"
	"html/template"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// view is one request of a login.
type view struct {
	d      *dashboard
	w      http.ResponseWriter
	r      *http.Request
	login  *login
	who    api.Caller
	unread []string // why lists are missing from the page
}

// read returns a list, or nothing and a note on the page: the rest is still worth showing.
func read[T any](v *view, k *kept[T]) T {
	value, err := k.get(v.r.Context())
	v.note(err)
	return value
}

func (v *view) note(err error) {
	if err != nil && !slices.Contains(v.unread, err.Error()) {
		v.unread = append(v.unread, err.Error())
	}
}

// activity returns the present load. The first page may come before it.
func (v *view) activity() api.Activity {
	a, err := v.d.lists.activity.peek()
	v.note(err)
	return a
}

// param returns a value of the address.
func (v *view) param(key string) string { return v.r.URL.Query().Get(key) }

// page is what differs from one page to the next.
type page struct {
	Title    string
	template string
	status   int    // 0: OK
	Section  string // of the navigation
	Of       subject
	Data     any
	still    bool // it does not follow the cluster
}

// frame is what templates get.
type frame struct {
	page
	Who      string
	role     api.Role
	Status   api.Status
	Alarm    alarm
	Others   []api.NodeActivity // the other nodes that have a dashboard
	Unread   []string
	Untold   string // the nodes that may be up, and have not told of their hosts
	Said     *outcome
	Refresh  string // the address of the page without what its filter adds; empty if it is still
	Sections []string
	Now      time.Time
}

// May reports whether the login's role includes that one.
func (f frame) May(role api.Role) bool { return f.role.May(role) }

// With returns the frame with other data, for templates that need both.
func (f frame) With(data any) frame {
	f.Data = data
	return f
}

var sections = []string{"Overview", "Disks", "Snapshots", "Nodes", "Hosts", "Space", "Jobs", "Events"}

// isRefresh reports whether htmx asks for a page that is shown already.
func isRefresh(r *http.Request) bool { return r.Header.Get("HX-Request") != "" }

func (d *dashboard) page(fill func(*view) page) http.Handler {
	return d.loggedIn(func(v *view) { v.show(fill(v)) })
}

// show answers with a page, in the frame that all have.
func (v *view) show(p page) {
	f := frame{page: p, Who: strings.TrimPrefix(v.who.Name, "token ") + ", " + string(v.who.Role), role: v.who.Role, Sections: sections, Now: time.Now()}
	f.Status = read(v, &v.d.lists.status)
	nodes, activity := read(v, &v.d.lists.nodes), v.activity()
	f.Alarm = alarmOf(f.Status)
	f.Untold = phrase.Some(slices.DeleteFunc(slices.Clone(activity.Silent), func(name string) bool {
		n, _ := find(nodes, named(name))
		return stateOf(n).Away && f.Status.Cluster.Quorum
	}))
	for _, n := range nodes {
		if address, ok := v.d.lists.addresses.Load(n.Name); ok && !n.Self {
			f.Others = append(f.Others, api.NodeActivity{Name: n.Name, Listen: address.(string)})
		}
	}
	if f.Unread = v.unread; !p.still {
		query := v.r.URL.Query()
		delete(query, "q")
		f.Refresh = (&url.URL{Path: v.r.URL.Path, RawQuery: query.Encode()}).String()
	}
	if isRefresh(v.r) {
		v.d.render(v.w, http.StatusOK, p.template, "live", f)
		return
	}
	f.Said = v.d.logins.swapOutcome(v.login, nil)
	v.d.render(v.w, max(p.status, http.StatusOK), p.template, "layout", f)
}

// templates has a set for each file of templates/pages, with all that they share. They are parsed
// when the first page is asked for, since most runs of the program show none.
var templates = sync.OnceValue(func() map[string]*template.Template {
	shared := template.Must(template.New("").Funcs(functions).ParseFS(files, "templates/*.html"))
	pages, _ := files.ReadDir("templates/pages")
	sets := map[string]*template.Template{}
	for _, p := range pages {
		sets[strings.TrimSuffix(p.Name(), ".html")] = template.Must(template.Must(shared.Clone()).ParseFS(files, path.Join("templates/pages", p.Name())))
	}
	return sets
})

// render answers with the template called part of a set: with all of it, or with an error.
func (d *dashboard) render(w http.ResponseWriter, status int, set, part string, f frame) {
	var text bytes.Buffer
	if err := templates()[set].ExecuteTemplate(&text, part, f); err != nil {
		d.Log.Error("a page of the dashboard could not be made", "page", set, "err", err)
		http.Error(w, "this page could not be made; the node's log says why", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(status)
	text.WriteTo(w)
}

// refused is the page for a request that can't be served.
func refused(title string, err error) page {
	e := asError(err)
	return page{Title: title, template: "refused", status: e.GetStatus(), Data: e}
}

func notFound(what, name string) error {
	return &api.Error{Kind: api.NotFound, Message: "There is no " + what + " \"" + name + "\".", Advice: "It may have been deleted or renamed."}
}

func missingPage(v *view) page {
	p := refused("Not found", &api.Error{Kind: api.NotFound, Message: "There is no page " + v.r.URL.Path + "."})
	p.still = true
	return p
}
