package integration

import (
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/people/providertest"
	"petal/tools/testenv"
)

const firstPassword, secondPassword = "the first password", "the second password"

// TestPeople goes through the first run in Chromium: the link, the first user, the notifications, a new password and a
// login through an OpenID provider. It uses two nodes, to show that changes reach the logins at the other one.
func TestPeople(t *testing.T) {
	testenv.Long(t)
	axe := axeSource(t)
	d := startDemo(t, t.TempDir(), "--nodes", "2", "--size", "1MiB", "--scale", "5", "--set", `notify.gather="100ms"`)
	d.well("disk", "delete", "demo")
	provider := providertest.Start(t)
	b := startBrowser(t, d.dashboard(1), watched)
	at := func(node int, path string) {
		b.origin = "https://" + d.dashboard(node)
		b.open(path)
	}
	check := func(name string) {
		t.Helper()
		b.audit(axe, name+"-1280-light")
		if os.Getenv("PETAL_SHOTS") != "" {
			b.look(390, "dark")
			b.audit(axe, name+"-390-dark")
			b.look(1280, "light")
		}
	}
	refused := func(text string) {
		t.Helper()
		b.says("#refusal", text)
		b.complaints() // the status of the refusal
	}
	logIn := func(password string) {
		b.fill("Name", "Ops")
		b.fill("Password", password)
		b.choose("Log in")
	}

	// Only admins see users or redirect alerts.
	operator := tokenHolder{t, d.dashboard(1), d.well("access", "create", "operator", "--role", "operator")}
	for _, request := range []string{`GET /v1/users`, `POST /v1/users {}`, `PATCH /v1/users/a {}`, `DELETE /v1/users/a`, `GET /v1/oidc`, `PATCH /v1/oidc {}`,
		`DELETE /v1/oidc`, `PUT /v1/notify/webhook {}`, `DELETE /v1/notify/webhook`, `PATCH /v1/notify/mail {}`, `DELETE /v1/notify/mail`} {
		if _, refusal := operator.send(request, nil); refusal == nil || refusal.Kind != api.Forbidden {
			t.Errorf("%s: an operator gets %#v", request, refusal)
		}
	}

	// The link survives a preview, and works once in the cluster.
	link, err := url.Parse(strings.TrimSpace(d.at(1, "user", "link").stdout))
	if err != nil || link.Host != d.dashboard(1) {
		t.Fatal(link, err)
	}
	welcome := link.Path + "#" + link.Fragment
	at(2, welcome)
	at(1, welcome)
	b.until("location.hash == ''")
	check("welcome")
	b.choose("Log in")
	b.says("h1", "Create your user")
	check("first-user")
	b.fill("Name", "Ops")
	b.fill("Password", firstPassword)
	b.fill("The same again", firstPassword)
	b.choose("Create")
	b.says("#first-steps", "0 of 6 done")
	b.says("header", "user ops, admin")
	check("first-steps")

	// The webhook that is set in the dashboard is told when it is replaced.
	old, next := startHook(t), startHook(t)
	b.choose("Set up notifications")
	b.choose("Set up: The cluster's webhook")
	b.fill("URL", old.url)
	b.choose("Save")
	b.says("main", "The URL is secret")
	check("notifications")
	b.choose("Send a test message")
	b.choose("Send")
	old.await(t, "this is a test message")
	d.well("notify", "webhook", "--url-file", fileWith(t, next.url))
	old.await(t, "ATTENTION: the cluster's webhook settings were changed")
	next.await(t, "webhook settings were changed")
	at(1, "/ui/")
	b.says("#first-steps", "1 of 6 done")

	// A new password at one node ends the login at the other.
	at(2, welcome)
	b.choose("Log in")
	refused("this link has been used")
	at(2, "/ui/account")
	logIn(secondPassword)
	refused("the name or the password is wrong")
	logIn(firstPassword)
	b.says("h1", "Your account")
	check("account")
	b.fill("Current password", firstPassword)
	b.fill("New password", secondPassword)
	b.fill("The same again", secondPassword)
	b.choose("Change the password")
	b.says("main", "Your password was changed")

	if told, _ := operator.send(`GET /v1/events`, nil); !strings.Contains(string(told), "user (hidden)") || strings.Contains(string(told), "user ops") {
		t.Errorf("an operator gets the events %s", told)
	}

	// The provider works at each node, and its refusals are explained.
	d.well("oidc", "set", "--issuer", provider.URL, "--client-id", providertest.ClientID, "--client-secret-file", fileWith(t, providertest.ClientSecret),
		"--ca-file", fileWith(t, strings.Join(provider.CA(), "\n")), "--operator-groups", "Storage Staff")
	settings, err := d.clientOf(1).OIDC().Show(t.Context())
	if err != nil || len(settings.RedirectURLs) != 2 {
		t.Fatal(settings, err)
	}
	at(2, "/ui/users")
	check("users")
	b.open("/ui/do/set-oidc")
	check("set-oidc")
	b.choose("Log out")
	signIn := func(node int, group string) {
		provider.Behave(providertest.Behaviour{RedirectURLs: settings.RedirectURLs, Claims: object{"groups": []string{group}, "preferred_username": hostile}})
		at(node, "/ui/nodes")
		b.choose("Log in through 127.0.0.1")
		b.choose("Sign in")
	}
	signIn(1, hostile)
	refused("you have no role in petal: your groups are " + hostile)
	check("login")
	for node := 1; node <= 2; node++ {
		signIn(node, "Storage Staff")
		b.says("h1", "Nodes")
		b.says("header", "oidc "+hostile+", operator")
	}
	d.well("oidc", "set", "--operator-groups", "", "--viewer-groups", "Storage Staff")
	at(2, "/ui/account")
	b.says("header", ", viewer")
	d.well("cluster", "revoke", "--yes")
	at(2, "/ui/account")
	b.says("h1", "Log in")

	events := d.well("events")
	for _, want := range []string{"added user ops with the role admin (by login link from 127.", "changed the password of user ops (by user ops from 127."} {
		if !strings.Contains(events, want) {
			t.Errorf("the events lack %q:\n%s", want, events)
		}
	}
	for node := 1; node <= 2; node++ {
		diagnostics, err := d.clientOf(node).Diagnostics(t.Context())
		if err != nil || !strings.Contains(diagnostics.Log, "subject=42") {
			t.Errorf("node %d has not logged the login through the provider: %v", node, err)
		}
		for _, secret := range []string{link.Fragment, firstPassword, secondPassword, hookSecret, providertest.ClientSecret} {
			if strings.Contains(diagnostics.Log+events, secret) {
				t.Errorf("node %d shows the secret %q", node, secret)
			}
		}
	}
}

func (g *guarded) changePeople() {
	provider := providertest.Start(g.t)
	g.allowed(`POST /v1/users {"name": "other", "role": "admin", "password": %q}`, firstPassword)
	g.allowed(`PATCH /v1/users/other {"role": "viewer"}`)
	g.allowed(`DELETE /v1/users/other`)
	g.allowed(`PATCH /v1/oidc {"issuer": %q, "client_id": "c", "public": true, "admin_groups": ["g"], "ca": ["%s"]}`,
		provider.URL, strings.Join(provider.CA(), `", "`))
	g.allowed(`DELETE /v1/oidc`)
}

// redirectAlerts checks that the webhook of petal.toml remains, whatever a token does to the cluster's receivers.
func (g *guarded) redirectAlerts() {
	g.allowed(`PUT /v1/notify/webhook {"secret_url": %q}`, startHook(g.t).url)
	g.allowed(`DELETE /v1/notify/webhook`)
	g.allowed(`PATCH /v1/notify/mail {"to": ["a@example.com"], "from": "b@example.com", "server": %q}`, fmt.Sprint("127.0.0.1:", freePort(g.t)))
	g.allowed(`DELETE /v1/notify/mail`)
	if got, err := g.first.client().TestNotify(g.t.Context()); err != nil || len(got) != 1 || got[0] != (api.Notified{Receiver: "webhook"}) {
		g.t.Errorf("the receivers are %v: %v", got, err)
	}
}
