package web

import (
	"cmp"
	"context"
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"strings"
	"sync"

	"petal/appliance/api"
	"petal/appliance/people"
)

// Source is the subset of api.Service that pages read. All roles see the same data. Callers must not modify
// the results.
type Source interface {
	api.ActivityService
	api.ConditionService
	api.JobService
	Status(ctx context.Context) (api.Status, error)
	Nodes(ctx context.Context) ([]api.Node, error)
	Links(ctx context.Context) ([]api.Link, error)
	Moves(ctx context.Context) (api.Moves, error)
	Space(ctx context.Context) (api.Space, error)
	Disks(ctx context.Context) ([]api.Disk, error)
	Disk(ctx context.Context, name string) (api.Disk, error)
	Snapshots(ctx context.Context, disk string) ([]api.Snapshot, error)
	Target(ctx context.Context, name string) (api.Target, error)
	Targets(ctx context.Context) ([]api.Target, error)
	Groups(ctx context.Context) ([]api.Group, error)
	Locks(ctx context.Context) (api.Locks, error)
	Trash(ctx context.Context) (api.Trash, error)
	TrashEntries(ctx context.Context) ([]api.TrashEntry, error)
	Replications(ctx context.Context) ([]api.Replication, error)
	Events(ctx context.Context, after uint64) ([]api.Event, error)
}

// Config holds the dependencies of a dashboard.
type Config struct {
	Source Source
	// API is the node's server.RemoteHandler. It receives all changes, and all requests outside the
	// dashboard's paths.
	API http.Handler
	// Admit is server.Authenticator.Admit. It is called for each request, so that revoking a token ends the
	// logins that use it.
	Admit func(r *http.Request, token string) (api.Caller, error)
	// Current is server.Authenticator.Current, or nil. While it returns an error, pages show only that error
	// and the node's status.
	Current func(context.Context) error
	// People admits those who log in without a token. Admit must accept its tokens. If it is nil, only tokens log in.
	People *people.Gate
	Log    *slog.Logger
	// Audit records logins, logouts, and forms that are rejected before they reach the API. If it is nil, Log
	// is used.
	Audit *slog.Logger
}

type dashboard struct {
	Config
	logins  logins
	lists   *lists
	streams chan struct{} // semaphore that limits the number of open event streams
}

// root is the prefix of the dashboard's paths.
const root = "/ui/"

// policy is the Content-Security-Policy: resources come only from this node, and nothing may be inline.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// Size limits for requests and responses, in bytes. docs/api.md lists them.
const (
	maxForm    = 64 << 10
	maxAddress = 4096     // the path and the query
	maxTask    = 12 << 10 // the same for a form, which may name all rows of a list
	maxNext    = 1024     // the URL to return to after a login
	maxMessage = 2048     // an error message
)

// New returns the handler for a node's administration port, which serves the dashboard and the API. It does
// no work while no page is open.
func New(c Config) http.Handler {
	c.Audit = cmp.Or(c.Audit, c.Log)
	d := &dashboard{Config: c, logins: logins{people: c.People}, lists: newLists(c.Source), streams: make(chan struct{}, maxStreams)}
	own := http.NewCrossOriginProtection().Handler(d.routes())
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path := r.URL.Path; {
		case strings.HasPrefix(path, root):
			h := w.Header()
			h.Set("Content-Security-Policy", policy)
			h.Set("X-Content-Type-Options", "nosniff")
			h.Set("Referrer-Policy", "same-origin")
			h.Set("Cache-Control", "no-store")
			if limit := addressLimit(path); len(r.URL.RequestURI()) > limit {
				http.Error(w, fmt.Sprintf("the address is longer than %d bytes", limit), http.StatusRequestURITooLong)
				return
			}
			r.Body = http.MaxBytesReader(w, r.Body, maxForm)
			own.ServeHTTP(w, r)
		case (path == "/" || path+"/" == root) && strings.Contains(r.Header.Get("Accept"), "text/html"):
			http.Redirect(w, r, root, http.StatusSeeOther)
		default:
			c.API.ServeHTTP(w, r)
		}
	})
}

func addressLimit(path string) int {
	if strings.HasPrefix(path, root+"do/") {
		return maxTask
	}
	return maxAddress
}

func (d *dashboard) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+root+"static/", serveStatic)
	mux.HandleFunc("GET "+root+"login", d.showLogin)
	mux.HandleFunc("POST "+root+"login", d.logIn)
	mux.HandleFunc("POST "+root+"logout", d.logOut)
	if d.People != nil {
		d.peopleRoutes(mux)
	}
	mux.HandleFunc("GET "+root+"live", d.stream)
	mux.Handle("GET "+root+"history.json", d.loggedIn(serveHistory))
	mux.Handle("GET "+root, d.page(missingPage))
	for _, p := range places() {
		p.register(d, mux)
	}
	mux.Handle("GET "+root+"host-script", d.loggedIn(downloadScript))
	mux.Handle("GET "+root+"do/{form}", d.loggedIn(showForm))
	mux.Handle("POST "+root+"do/{form}", d.loggedIn(submitForm))
	mux.Handle("POST "+root+"command/{form}", d.loggedIn(previewCommand))
	return mux
}

//go:embed templates static/*.* static/lib/*.js static/lib/*.css
var files embed.FS

// staticVersion is part of the URLs of static files, so that browsers can cache them indefinitely.
var staticVersion = sync.OnceValue(func() string {
	sum := sha256.New()
	fs.WalkDir(files, "static", func(path string, _ fs.DirEntry, _ error) error {
		text, _ := files.ReadFile(path) // empty for a directory
		sum.Write(text)
		return nil
	})
	return fmt.Sprintf("%.6x", sum.Sum(nil))
})

func serveStatic(w http.ResponseWriter, r *http.Request) {
	name := strings.TrimPrefix(r.URL.Path, root)
	if info, err := fs.Stat(files, name); err != nil || info.IsDir() {
		http.NotFound(w, r)
		return
	}
	if r.FormValue("v") == staticVersion() {
		w.Header().Set("Cache-Control", "max-age=31536000, immutable")
	}
	http.ServeFileFS(w, r, files, name)
}
