package web

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/people"
)

var userTable = table[api.User]{
	name: "users", subject: "user", empty: "There are no users.",
	rows: func(v *view) []api.User { return ask(v, v.client().Users().List) },
	columns: []column[api.User]{
		textColumn("User", func(u api.User) string { return u.Name }),
		textColumn("Role", func(u api.User) string { return string(u.Role) }).styled("word"),
		timeColumn("Added", func(u api.User) time.Time { return u.Created }).minor(),
		timeColumn("Password set", func(u api.User) time.Time { return u.Changed }),
	},
	each: func(u api.User) []button {
		return []button{formButton("Role", "change-user", "user", u.Name), formButton("Password", "set-password", "user", u.Name),
			formButton("Remove", "remove-user", "user", u.Name)}
	},
	several: []button{formButton("Remove", "remove-user")},
}

// usersPage is not refreshed, because the audit log records each of its requests.
func usersPage(v *view) page {
	p := cardsPage("Users", "People log in with a name and a password, or through an OpenID provider. Programs use access tokens.",
		[]card{userTable.list(v), providerFacts(v)}, formButton("Add a user", "add-user"))
	p.static = true
	return p
}

func providerFacts(v *view) *facts {
	p, f := ask(v, v.client().OIDC().Show), factsOf(v, "OpenID Connect")
	if p.Issuer == "" {
		f.add("Provider", "none", formButton("Set up", "set-oidc"))
	} else {
		f.show("Provider", plain(p.Issuer), formButton("Change", "set-oidc"), formButton("Remove", "remove-oidc"))
		f.show("Client", plain(listed(p.ClientID, pick(p.Confidential, "with a secret", "without a secret"))))
		f.show("Admins", plain(listed(p.AdminGroups...))).show("Operators", plain(listed(p.OperatorGroups...)))
		f.show("Creators", plain(listed(p.CreatorGroups...))).show("Viewers", plain(listed(p.ViewerGroups...)))
	}
	if here := people.RedirectURL(v.r.Host); !slices.Contains(p.RedirectURLs, here) {
		p.RedirectURLs = append(p.RedirectURLs, here)
	}
	var urls []piece
	for _, address := range p.RedirectURLs {
		urls = append(urls, message("`"+address+"`"))
	}
	return f.show("Redirect URLs", append(urls, hint("Register each of them at the provider.")))
}

// passwordForm is the data of the templates "account" and "first-user".
type passwordForm struct {
	Name    string // of the user; empty if the login has no password
	Refusal *api.Error
}

func (f passwordForm) page(title, template string) page {
	p := page{Title: title, template: template, static: true, Data: f}
	if f.Refusal != nil {
		p.status = f.Refusal.GetStatus()
	}
	return p
}

// newPassword returns the password that the person has typed twice.
func (v *view) newPassword() (string, error) {
	password := v.r.PostFormValue("password")
	if password != v.r.PostFormValue("again") {
		return "", &api.Error{Kind: api.Invalid, Message: "The two passwords differ.", Advice: "Nothing was changed."}
	}
	return password, nil
}

// userName returns the name of the user who is logged in, or "" for any other kind of login.
func (v *view) userName() string {
	name, isUser := strings.CutPrefix(v.who.Name, people.UserPrefix)
	return textIf(isUser, name)
}

func accountPage(v *view) page {
	return passwordForm{Name: v.userName()}.page("Your account", "account")
}

// changePassword changes the password of the user who is logged in. The API has no such operation, because a
// user can log in only here.
func changePassword(v *view) {
	password, err := v.newPassword()
	if err == nil && v.userName() == "" {
		err = &api.Error{Kind: api.Forbidden, Message: "This login has no password."}
	}
	var token string
	if err == nil {
		token, err = v.d.People.ChangePassword(v.r.Context(), addressOf(v.r), v.userName(), v.r.PostFormValue("current"), password)
	}
	if err != nil {
		v.auditRefusal(err)
		v.show(passwordForm{v.userName(), asError(err)}.page("Your account", "account"))
		return
	}
	v.d.Audit.Info("asked for a change", "who", v.who.Name, "what", "change own password", "outcome", "done", "from", v.r.RemoteAddr, "via", "dashboard")
	v.continueAs(token, "Your password was changed, and your other logins have ended.")
}

// continueAs replaces the login, and shows the overview with a message.
func (v *view) continueAs(token, done string) {
	if err := v.d.begin(v.w, v.r, token, &outcome{Done: done}); err != nil {
		v.d.refuseLogin(v.w, loginForm{}, err)
		return
	}
	http.Redirect(v.w, v.r, root, http.StatusSeeOther)
}

func firstUserPage(*view) page { return passwordForm{}.page("Create your user", "first-user") }

// addFirstUser adds an admin, and logs the browser in as that user.
func addFirstUser(v *view) {
	name := v.r.PostFormValue("username")
	password, err := v.newPassword()
	if err != nil {
		v.auditRefusal(err)
	} else {
		_, err = v.client().Users().Add(v.r.Context(), api.NewUser{Name: name, Role: api.Admin, Password: password})
	}
	if err != nil {
		v.show(passwordForm{api.Excerpt(name, maxNext), asError(err)}.page("Create your user", "first-user"))
		return
	}
	token, err := v.d.People.LogIn(v.r.Context(), addressOf(v.r), name, password)
	if err != nil {
		v.d.refuseLogin(v.w, loginForm{}, err)
		return
	}
	v.continueAs(token, "You are logged in as "+people.UserName(name)+". The name and the password work at every node.")
}
