package people

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/people/providertest"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	"petal/tools/testenv"
)

const dashboard = "192.0.2.7:3261"

type claims = map[string]any

func withProvider(t *testing.T) (*testNode, *providertest.Provider) {
	n, p := newNode(t), providertest.Start(t)
	n.setProvider(api.OIDCChange{Issuer: p.URL, ClientID: providertest.ClientID, ClientSecret: providertest.ClientSecret, CA: p.CA(),
		AdminGroups: &[]string{"Storage Admins"}, ViewerGroups: &[]string{"staff"}})
	return n, p
}

func (n *testNode) changedProvider(c api.OIDCChange) (logins.OpenID, error) {
	var old logins.OpenID
	if x := n.State().People().OpenID; x != nil {
		old = *x
	}
	return ChangedProvider(old, c, func(secret []byte) []byte { return n.Encrypt(logins.OpenIDOwner, secret) })
}

func (n *testNode) setProvider(c api.OIDCChange) {
	n.t.Helper()
	x, err := n.changedProvider(c)
	if err != nil {
		n.t.Fatal(err)
	}
	n.do(&metapb.SetOpenID{Provider: x.Encode()})
}

// visit begins a login, signs in at the provider, and returns what the browser brings back.
func (n *testNode) visit(p *providertest.Provider, b providertest.Behaviour) (Attempt, url.Values) {
	n.t.Helper()
	n.throttle, b.RedirectURLs = newThrottle(), []string{RedirectURL(dashboard)}
	p.Behave(b)
	address, attempt, err := n.BeginOIDC(n.t.Context(), here, dashboard)
	if err != nil {
		n.t.Fatal(err)
	}
	request, _ := http.NewRequest("POST", address, nil)
	resp, err := p.Client().Transport.RoundTrip(request)
	if err != nil {
		n.t.Fatal(err)
	}
	resp.Body.Close()
	back, err := resp.Location()
	if err != nil {
		n.t.Fatal(resp.Status, address)
	}
	return attempt, back.Query()
}

func (n *testNode) finish(a Attempt, answer url.Values) (string, error) {
	token, _, err := n.FinishOIDC(n.t.Context(), here, dashboard, a, answer)
	return token, err
}

func TestProviderAnswers(t *testing.T) {
	n, p := withProvider(t)
	staff := claims{"groups": []string{"staff"}}
	for want, b := range map[string]providertest.Behaviour{
		"oidc visitor, admin":        {Claims: claims{"groups": []string{"staff", "Storage Admins"}}},
		"oidc a@example.com, viewer": {Claims: claims{"groups": "staff", "preferred_username": nil, "email": "a@example.com"}},
		`oidc a\nb, viewer`:          {Claims: claims{"preferred_username": "a\nb"}, UserInfo: staff},
	} {
		token, err := n.finish(n.visit(p, b))
		if err != nil {
			t.Errorf("%s: %v", want, err)
		}
		n.is(token, want)
	}
	for _, c := range []struct {
		providertest.Behaviour
		want string
	}{
		{providertest.Behaviour{Claims: claims{"groups": []string{"guests", "Staff"}}}, "no role in petal: your groups are guests and Staff"},
		{providertest.Behaviour{}, `no groups in the claim "groups"`},
		{providertest.Behaviour{UserInfo: claims{"groups": "staff", "sub": "43"}}, "no groups in the claim"},
		{providertest.Behaviour{Claims: claims{"_claim_names": claims{"groups": "s"}, "_claim_sources": claims{"s": claims{}}}}, "you have too many"},
		{providertest.Behaviour{Claims: claims{"groups": "staff", "nonce": "other"}}, "belongs to another login"},
		{providertest.Behaviour{Claims: claims{"groups": "staff", "azp": "other"}}, "belongs to another login"},
		{providertest.Behaviour{Claims: claims{"groups": "staff", "aud": "other"}}, "expected audience"},
		{providertest.Behaviour{Claims: claims{"groups": "staff", "iss": "https://example.com"}}, "different provider"},
		{providertest.Behaviour{Claims: claims{"groups": "staff", "exp": 1}}, "expired at 1970"},
		{providertest.Behaviour{Claims: staff, WrongKey: true}, "signature"},
		{providertest.Behaviour{Claims: staff, Skew: -3 * time.Hour}, "ahead of the provider's"},
		{providertest.Behaviour{Claims: staff, Skew: 3 * time.Hour}, "behind the provider's"},
	} {
		_, err := n.finish(n.visit(p, c.Behaviour))
		wantError(t, err, c.want)
	}
}

func TestUnverifiedEmailGivesNoRole(t *testing.T) {
	testenv.PastLoss(t)
	const boss = "boss@example.com"
	n, p := withProvider(t)
	n.setProvider(api.OIDCChange{GroupsClaim: "email", AdminGroups: &[]string{boss}})
	for _, b := range []providertest.Behaviour{
		{Claims: claims{"email": boss, "email_verified": false}},
		{Claims: claims{"email": boss, "email_verified": "false"}},
		{Claims: claims{"email": boss}},
		{UserInfo: claims{"email": boss, "email_verified": false}},
		{Claims: claims{"email_verified": true}, UserInfo: claims{"email": boss}},
		{Claims: claims{"email": boss}, UserInfo: claims{"email_verified": true}},
	} {
		if _, err := n.finish(n.visit(p, b)); err == nil || !strings.Contains(err.Error(), "has not verified your email") {
			t.Errorf("%+v: %v", b, err)
		}
	}
	for _, b := range []providertest.Behaviour{
		{Claims: claims{"email": boss, "email_verified": true}},
		{Claims: claims{"email": boss, "email_verified": "true"}},
		{Claims: claims{"email": boss}, UserInfo: claims{"email": boss, "email_verified": true}},
	} {
		token, err := n.finish(n.visit(p, b))
		if err != nil {
			t.Fatalf("%+v: %v", b, err)
		}
		n.is(token, "oidc visitor, admin")
	}
}

// TestAnswerIsBoundToTheBrowser checks that the answer of one login is useless in another, and works once.
func TestAnswerIsBoundToTheBrowser(t *testing.T) {
	n, p := withProvider(t)
	b := providertest.Behaviour{Claims: claims{"groups": "staff"}}
	mine, answer := n.visit(p, b)
	other, otherAnswer := n.visit(p, b)
	_, err := n.finish(mine, otherAnswer)
	wantError(t, err, "has not begun in this browser")
	_, err = n.finish("", answer)
	wantError(t, err, "has not begun in this browser")
	_, err = n.finish(mine, url.Values{"state": answer["state"], "code": otherAnswer["code"]})
	wantError(t, err, "invalid_grant")
	_, err = n.finish(other, url.Values{"state": otherAnswer["state"], "error": {"access_denied"}})
	wantError(t, err, "refused the login: access_denied")
	if _, err = n.finish(mine, answer); err != nil {
		t.Error(err)
	}
	_, err = n.finish(mine, answer)
	wantError(t, err, "invalid_grant")
}

func TestProviderLoginsFollowTheState(t *testing.T) {
	n, p := withProvider(t)
	n.setProvider(api.OIDCChange{GroupsClaim: "realm_access.roles"})
	b := providertest.Behaviour{Claims: claims{"realm_access": claims{"roles": []string{"staff", "Storage Admins"}}}}
	token, _ := n.finish(n.visit(p, b))
	n.is(token, "oidc visitor, admin")
	n.setProvider(api.OIDCChange{AdminGroups: &[]string{}, CreatorGroups: &[]string{"staff"}})
	n.is(token, "oidc visitor, creator")
	n.setProvider(api.OIDCChange{CreatorGroups: &[]string{}})
	n.is(token, "oidc visitor, viewer")
	n.setProvider(api.OIDCChange{ViewerGroups: &[]string{"others"}})
	n.is(token, ended)
	n.setProvider(api.OIDCChange{ViewerGroups: &[]string{"staff"}, ClientID: "other"})
	n.is(token, ended)

	n.setProvider(api.OIDCChange{ClientID: providertest.ClientID, ClientSecret: "hush"})
	_, err := n.finish(n.visit(p, b))
	if wantError(t, err, "invalid_client"); strings.Contains(err.Error(), "hush") {
		t.Errorf("the secret is shown: %v", err)
	}
}

func TestRolesOfZitadel(t *testing.T) {
	n, p := withProvider(t)
	n.setProvider(api.OIDCChange{GroupsClaim: zitadel})
	token, _ := n.finish(n.visit(p, providertest.Behaviour{UserInfo: claims{zitadel: claims{"staff": claims{"1": "example.com"}}}}))
	n.is(token, "oidc visitor, viewer")
}

func TestProviderSettings(t *testing.T) {
	n, p := withProvider(t)
	for want, c := range map[string]api.OIDCChange{
		"the client secret is missing":  {Issuer: p.URL + "/other"},
		"does not send a stored secret": {CA: []string{}},
		"not an HTTPS address":          {Issuer: strings.Replace(p.URL, "https", "http", 1), Public: true},
		"nobody could log in":           {AdminGroups: &[]string{""}, ViewerGroups: &[]string{}},
		"no certificate in PEM":         {CA: []string{"x"}, Public: true},
	} {
		_, err := n.changedProvider(c)
		wantError(t, err, want)
	}
	check := func(c api.OIDCChange) (string, error) {
		c.Public = true
		x, _ := n.changedProvider(c)
		err := CheckProvider(t.Context(), &x)
		return x.Issuer, err
	}
	for _, typed := range []string{p.URL + "/", " " + p.URL + "/.well-known/openid-configuration"} {
		if issuer, err := check(api.OIDCChange{Issuer: typed}); issuer != p.URL || err != nil {
			t.Errorf("%q becomes %q: %v", typed, issuer, err)
		}
	}
	_, err := check(api.OIDCChange{CA: []string{}})
	wantError(t, err, "does not trust")
	_, err = check(api.OIDCChange{Issuer: p.URL + "/other"})
	if wantError(t, err, "with 404 Not Found"); strings.Contains(err.Error(), "page not found") {
		t.Errorf("the body of the response is shown: %v", err)
	}
	p.Close()
	_, _, err = n.BeginOIDC(t.Context(), here, dashboard)
	wantError(t, err, "cannot be reached from this node: connection refused")
}
