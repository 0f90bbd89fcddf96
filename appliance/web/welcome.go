package web

import (
	"encoding/base64"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/people"
)

// peopleRoutes adds the handlers for people who log in without a token.
func (d *dashboard) peopleRoutes(mux *http.ServeMux) {
	mux.HandleFunc("GET "+people.LinkPath, d.showWelcome)
	mux.HandleFunc("POST "+people.LinkPath, d.useLink)
	mux.HandleFunc("GET "+root+"oidc/login", d.beginOIDC)
	mux.HandleFunc("GET "+people.RedirectPath, d.finishOIDC)
	mux.Handle("POST "+root+"account", d.loggedIn(changePassword))
	mux.Handle("POST "+root+"first-user", d.loggedIn(addFirstUser))
}

func addressOf(r *http.Request) netip.Addr {
	at, _ := netip.ParseAddrPort(r.RemoteAddr)
	return at.Addr().Unmap().WithZone("")
}

// showWelcome shows the page of a login link. The link is used up only when the visitor presses the button, so a
// program that fetches a preview does no harm.
func (d *dashboard) showWelcome(w http.ResponseWriter, _ *http.Request) {
	d.render(w, http.StatusOK, "welcome", "bare", frame{page: page{Title: "Welcome", Data: loginForm{}}})
}

func (d *dashboard) useLink(w http.ResponseWriter, r *http.Request) {
	link := r.PostFormValue("link")
	token, err := d.People.UseLink(r.Context(), addressOf(r), link)
	if err == nil {
		err = d.begin(w, r, token, nil)
	}
	if err != nil {
		form := loginForm{Refusal: asError(err)}
		if form.Refusal.Kind == api.Unavailable { // the link may still work
			form.Link = api.Excerpt(link, maxNext)
		}
		d.render(w, statusOfLogin(form.Refusal), "welcome", "bare", frame{page: page{Title: "Welcome", Data: form}})
		return
	}
	next := root + "users"
	if users, err := api.NewHandlerClient(d.API, token, r.RemoteAddr).Users().List(r.Context()); err == nil && len(users) == 0 {
		next = root + "first-user"
	}
	http.Redirect(w, r, next, http.StatusSeeOther)
}

// The cookie attemptCookie holds a login through the OpenID provider while the person is there: the people.Attempt, a
// dot, and the page to show afterwards in base64.
const (
	attemptCookie = "__Host-petal-oidc"
	attemptLife   = 15 * time.Minute
)

// beginOIDC sends the browser to the provider. A link leads here instead of a form, because the policy form-action also
// applies to the redirects that follow a form.
func (d *dashboard) beginOIDC(w http.ResponseWriter, r *http.Request) {
	next := nextOf(r.FormValue("next"))
	address, attempt, err := d.People.BeginOIDC(r.Context(), addressOf(r), r.Host)
	if err != nil {
		d.refuseLogin(w, loginForm{Next: next}, err)
		return
	}
	setCookie(w, attemptCookie, string(attempt)+"."+base64.RawURLEncoding.EncodeToString([]byte(next)), int(attemptLife/time.Second))
	http.Redirect(w, r, address, http.StatusSeeOther)
}

func (d *dashboard) finishOIDC(w http.ResponseWriter, r *http.Request) {
	attempt, encoded, _ := strings.Cut(cookieOf(r, attemptCookie), ".")
	decoded, _ := base64.RawURLEncoding.DecodeString(encoded)
	next := nextOf(string(decoded))
	setCookie(w, attemptCookie, "", -1)
	token, subject, err := d.People.FinishOIDC(r.Context(), addressOf(r), r.Host, people.Attempt(attempt), r.URL.Query())
	if err == nil {
		err = d.begin(w, r, token, nil, "subject", subject)
	}
	if err != nil {
		d.refuseLogin(w, loginForm{Next: next}, err)
		return
	}
	redirectToOwn(w, r, next)
}
