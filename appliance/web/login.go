package web

import (
	"crypto/rand"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"petal/appliance/api"
	"petal/appliance/people"
)

// These are the limits on logins. A login expires after loginIdle without a request. If a token or a person has more
// than loginsOfToken logins on a node, the least recently used one ends. Each login may send a burst of
// requestsAtOnce requests, and then requestsASecond each second.
const (
	loginIdle       = 12 * time.Hour
	loginsOfToken   = 32
	requestsAtOnce  = 100
	requestsASecond = 20
)

// cookieName has the prefix that makes browsers restrict the cookie to this host and to TLS.
const cookieName = "__Host-petal"

// login is a browser session. Its token is the one that the visitor has presented, or one from package people. The
// browser stores only a random key, which is useless for the API and on other nodes.
type login struct {
	token    string
	who      string // api.Caller.Name
	requests *rate.Limiter

	// logins.mu guards the fields below.
	used   time.Time
	result *outcome // result of the last form, until a page has shown it
}

// logins holds this node's logins in memory. The zero value is empty.
type logins struct {
	people *people.Gate // is told when a login ends; may be nil

	mu  sync.Mutex
	all map[string]*login // by the cookie's value
}

// add creates a login, with an outcome or nil for its first page, and returns the value of its cookie.
func (l *logins) add(token, who string, result *outcome) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.all == nil {
		l.all = map[string]*login{}
	}
	same, oldest := 0, ""
	for key, x := range l.all {
		switch {
		case time.Since(x.used) > loginIdle:
			l.end(key)
		case x.who == who:
			if same++; oldest == "" || x.used.Before(l.all[oldest].used) {
				oldest = key
			}
		}
	}
	if same >= loginsOfToken {
		l.end(oldest)
	}
	key := rand.Text()
	l.all[key] = &login{token: token, who: who, result: result, requests: rate.NewLimiter(requestsASecond, requestsAtOnce), used: time.Now()}
	return key
}

// of returns the login that a request belongs to, or nil.
func (l *logins) of(r *http.Request) *login {
	l.mu.Lock()
	defer l.mu.Unlock()
	x := l.all[cookieOf(r, cookieName)]
	if x == nil || time.Since(x.used) > loginIdle {
		return nil
	}
	x.used = time.Now()
	return x
}

func (l *logins) remove(r *http.Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.end(cookieOf(r, cookieName))
}

// end deletes a login, if it exists. The caller holds l.mu.
func (l *logins) end(key string) {
	if x := l.all[key]; x != nil && l.people != nil {
		l.people.End(x.token)
	}
	delete(l.all, key)
}

// swapOutcome stores an outcome, or nil, for the login's next page, and returns the previous one.
func (l *logins) swapOutcome(x *login, result *outcome) *outcome {
	l.mu.Lock()
	defer l.mu.Unlock()
	result, x.result = x.result, result
	return result
}

func cookieOf(r *http.Request, name string) string {
	if c, err := r.Cookie(name); err == nil {
		return c.Value
	}
	return ""
}

// setCookie uses SameSite=Lax, because a stricter cookie would not be sent when the OpenID provider returns the browser.
func setCookie(w http.ResponseWriter, name, value string, maxAge int) {
	http.SetCookie(w, &http.Cookie{Name: name, Value: value, Path: "/", MaxAge: maxAge, Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode})
}

var errLoggedOut = errors.New("not logged in")

// identify returns the login and the caller of a request. The error is errLoggedOut if the user must log in.
// Any other error is temporary, such as too many wrong tokens from the same address.
func (d *dashboard) identify(r *http.Request) (*login, api.Caller, error) {
	x := d.logins.of(r)
	if x == nil {
		return nil, api.Caller{}, errLoggedOut
	}
	who, err := d.Admit(r, x.token)
	if err != nil && asError(err).Kind == api.Unauthorized {
		d.logins.remove(r)
		err = errLoggedOut
	}
	return x, who, err
}

// loggedIn calls f for logged-in requests, and redirects others to the login page.
func (d *dashboard) loggedIn(f func(*view)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		x, who, err := d.identify(r)
		switch {
		case err == errLoggedOut && isRefresh(r):
			w.Header().Set("HX-Refresh", "true")
		case err == errLoggedOut:
			http.Redirect(w, r, root+"login?"+url.Values{"next": {nextOf(r.URL.RequestURI())}}.Encode(), http.StatusSeeOther)
		case err != nil:
			tooMany(w, err.Error())
		case !x.requests.Allow():
			tooMany(w, "this login has sent too many requests")
		default:
			(&view{d: d, w: w, r: r, login: x, who: who}).ifCurrent(f)
		}
	})
}

// ifCurrent calls f, unless the node cannot verify that the login is still valid. In that case the page shows
// only the error and the node's status.
func (v *view) ifCurrent(f func(*view)) {
	if v.d.Current != nil {
		if err := v.d.Current(v.r.Context()); err != nil {
			v.auditRefusal(err)
			v.show(refused("No quorum", err))
			return
		}
	}
	f(v)
}

// auditRefusal records a submitted form that was rejected before it reached the API.
func (v *view) auditRefusal(err error) {
	if v.r.Method == http.MethodPost {
		request := slog.Group("request", "query", api.Excerpt(v.r.URL.RawQuery, maxNext))
		v.d.Audit.Info("asked for a change", "who", v.who.Name, "what", "form "+path.Base(v.r.URL.Path), request, "outcome", asError(err).Message,
			"from", v.r.RemoteAddr, "via", "dashboard")
	}
}

func tooMany(w http.ResponseWriter, why string) {
	w.Header().Set("Retry-After", "1")
	http.Error(w, why+"; wait a moment", http.StatusTooManyRequests)
}

// loginForm is the data of the templates "login" and "welcome".
type loginForm struct {
	Next     string
	Name     string // as the visitor has typed it
	Link     string // a login link that can be tried again
	Provider string // host name of the OpenID provider
	Refusal  *api.Error
}

func (d *dashboard) showLogin(w http.ResponseWriter, r *http.Request) {
	d.renderLogin(w, http.StatusOK, loginForm{Next: nextOf(r.FormValue("next"))})
}

func (d *dashboard) refuseLogin(w http.ResponseWriter, form loginForm, err error) {
	form.Refusal = asError(err)
	d.renderLogin(w, statusOfLogin(form.Refusal), form)
}

func statusOfLogin(refusal *api.Error) int {
	if refusal.Kind == api.Unavailable {
		return http.StatusTooManyRequests
	}
	return http.StatusForbidden
}

func (d *dashboard) renderLogin(w http.ResponseWriter, status int, form loginForm) {
	if d.People != nil {
		form.Provider = d.People.Provider()
	}
	d.render(w, status, "login", "bare", frame{page: page{Title: "Log in", Data: form}})
}

// ownPage matches the URLs that a login may redirect to.
var ownPage = regexp.MustCompile(`^` + root + `[a-z/-]*(\.csv)?(\?[!-~]*)?$`)

// nextOf checks the length of the URL to show after a login. It returns the URL unchanged, or the dashboard's root
// path if the URL is too long.
func nextOf(next string) string {
	if len(next) > maxNext {
		return root
	}
	return next
}

func (d *dashboard) logIn(w http.ResponseWriter, r *http.Request) {
	token, form := strings.TrimSpace(r.PostFormValue("token")), loginForm{Next: nextOf(r.PostFormValue("next"))}
	var err error
	password := r.PostFormValue("password")
	if _, notToken := api.ParseAccessToken(password); notToken == nil { // a password manager has filled a token into the wrong field
		token = strings.TrimSpace(password)
	} else if r.PostForm.Has("password") && d.People != nil {
		form.Name = api.Excerpt(r.PostFormValue("username"), maxNext)
		token, err = d.People.LogIn(r.Context(), addressOf(r), form.Name, password)
	}
	if err == nil {
		err = d.begin(w, r, token, nil)
	}
	if err != nil {
		d.refuseLogin(w, form, err)
		return
	}
	redirectToOwn(w, r, form.Next)
}

// begin logs the browser in with a token, in place of any login that it has. The attributes are added to the audit record.
func (d *dashboard) begin(w http.ResponseWriter, r *http.Request, token string, result *outcome, attrs ...any) error {
	who, err := d.Admit(r, token)
	if err == nil && who.Narrow() { // pages read the whole cluster from the Source, not through the API
		err = &api.Error{Kind: api.Forbidden, Message: "the dashboard shows the whole cluster, but " + who.Name + " is limited to a part of it",
			Advice: "use the petal command, or a token that has no prefix, no host and not the role replica"}
	}
	if err != nil {
		if d.People != nil {
			d.People.End(token)
		}
		return err
	}
	d.logins.remove(r)
	setCookie(w, cookieName, d.logins.add(strings.Clone(token), who.Name, result), 0)
	d.Audit.Info("logged in at the dashboard", append([]any{"who", who.Name, "role", who.Role, "from", r.RemoteAddr}, attrs...)...)
	return nil
}

// redirectToOwn redirects to next if that is a page of the dashboard, and otherwise to the overview.
func redirectToOwn(w http.ResponseWriter, r *http.Request, next string) {
	if !ownPage.MatchString(next) {
		next = root
	}
	http.Redirect(w, r, next, http.StatusSeeOther)
}

func (d *dashboard) logOut(w http.ResponseWriter, r *http.Request) {
	if _, who, err := d.identify(r); err == nil {
		d.Audit.Info("logged out of the dashboard", "who", who.Name, "from", r.RemoteAddr)
	}
	d.logins.remove(r)
	setCookie(w, cookieName, "", -1)
	http.Redirect(w, r, root+"login", http.StatusSeeOther)
}

// asError returns a copy of err with its texts shortened for display.
func asError(err error) *api.Error {
	e, ok := errors.AsType[*api.Error](err)
	if !ok {
		e = &api.Error{Kind: api.Internal, Message: err.Error()}
	}
	return &api.Error{Kind: e.Kind, Code: e.Code, Message: api.Excerpt(e.Message, maxMessage), Advice: api.Excerpt(e.Advice, maxMessage)}
}

// client returns a client of the API that has the rights of the person who is logged in.
func (v *view) client() *api.Client {
	return api.NewHandlerClient(v.d.API, v.login.token, v.r.RemoteAddr)
}
