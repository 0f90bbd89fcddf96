// Package providertest runs an OpenID provider on loopback, for tests. It checks what a real provider checks: the
// client, the redirect URL, PKCE, and that each code is used once.
package providertest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/coreos/go-oidc/v3/oidc/oidctest"
	"golang.org/x/oauth2"
)

// The credentials of the only client.
const (
	ClientID     = "petal"
	ClientSecret = "hush+client/secret"
)

// Behaviour determines the provider's answers.
type Behaviour struct {
	RedirectURLs []string       // those that the client has registered
	Claims       map[string]any // added to the ID token, or replacing its claims
	UserInfo     map[string]any
	Skew         time.Duration // how far the provider's clock is ahead
	WrongKey     bool          // sign with a key that is not published
}

// Provider is a running provider. It is safe for concurrent use.
type Provider struct {
	*httptest.Server
	key *ecdsa.PrivateKey

	mu        sync.Mutex
	behaviour Behaviour
	codes     map[string]url.Values // the query of each login
}

// Start starts a provider, which stops at the end of the test.
func Start(t *testing.T) *Provider {
	p := &Provider{key: newKey(), codes: map[string]url.Values{}}
	mux := http.NewServeMux()
	mux.Handle("/keys", &oidctest.Server{PublicKeys: []oidctest.PublicKey{{PublicKey: p.key.Public(), KeyID: "1", Algorithm: oidc.ES256}}})
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		answer(w, http.StatusOK, map[string]any{"issuer": p.URL, "authorization_endpoint": p.URL + "/auth", "token_endpoint": p.URL + "/token",
			"jwks_uri": p.URL + "/keys", "userinfo_endpoint": p.URL + "/userinfo", "id_token_signing_alg_values_supported": []string{oidc.ES256}})
	})
	mux.HandleFunc("GET /auth", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `<!doctype html><title>Provider</title><link rel="icon" href="data:,"><form method="post"><button>Sign in</button></form>`)
	})
	mux.HandleFunc("POST /auth", p.signIn)
	mux.HandleFunc("POST /token", p.issueToken)
	mux.HandleFunc("/userinfo", func(w http.ResponseWriter, _ *http.Request) {
		answer(w, http.StatusOK, with(map[string]any{"sub": "42"}, p.behaviour.UserInfo))
	})
	p.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.mu.Lock()
		defer p.mu.Unlock()
		w.Header().Set("Date", time.Now().Add(p.behaviour.Skew).UTC().Format(http.TimeFormat))
		mux.ServeHTTP(w, r)
	}))
	p.Config.ErrorLog = log.New(io.Discard, "", 0)
	p.StartTLS()
	t.Cleanup(p.Close)
	return p
}

// Behave changes the provider's answers.
func (p *Provider) Behave(b Behaviour) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.behaviour = b
}

// CA returns the lines of the certificate that verifies the provider.
func (p *Provider) CA() []string {
	return strings.Split(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.Certificate().Raw})), "\n")
}

func newKey() *ecdsa.PrivateKey {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader) // never fails
	return key
}

func answer(w http.ResponseWriter, status int, body map[string]any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(body)
}

func with(claims, more map[string]any) map[string]any {
	maps.Copy(claims, more)
	return claims
}

func (p *Provider) signIn(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	if q.Get("client_id") != ClientID || q.Get("response_type") != "code" || q.Get("code_challenge_method") != "S256" ||
		!slices.Contains(strings.Fields(q.Get("scope")), "openid") || !slices.Contains(p.behaviour.RedirectURLs, q.Get("redirect_uri")) {
		http.Error(w, "invalid request: "+q.Encode(), http.StatusBadRequest)
		return
	}
	code := rand.Text()
	p.codes[code] = q
	http.Redirect(w, r, q.Get("redirect_uri")+"?"+url.Values{"code": {code}, "state": {q.Get("state")}}.Encode(), http.StatusSeeOther)
}

func (p *Provider) issueToken(w http.ResponseWriter, r *http.Request) {
	if id, secret, _ := r.BasicAuth(); id != ClientID || secret != url.QueryEscape(ClientSecret) {
		answer(w, http.StatusUnauthorized, map[string]any{"error": "invalid_client", "error_description": "wrong secret " + secret})
		return
	}
	login := p.codes[r.PostFormValue("code")]
	delete(p.codes, r.PostFormValue("code"))
	if login == nil || login.Get("redirect_uri") != r.PostFormValue("redirect_uri") ||
		login.Get("code_challenge") != oauth2.S256ChallengeFromVerifier(r.PostFormValue("code_verifier")) {
		answer(w, http.StatusBadRequest, map[string]any{"error": "invalid_grant"})
		return
	}
	now, key := time.Now().Add(p.behaviour.Skew).Unix(), p.key
	if p.behaviour.WrongKey {
		key = newKey()
	}
	claims, _ := json.Marshal(with(map[string]any{"iss": p.URL, "aud": ClientID, "sub": "42", "iat": now, "nbf": now, "exp": now + 300,
		"nonce": login.Get("nonce"), "preferred_username": "visitor"}, p.behaviour.Claims))
	id := oidctest.SignIDToken(key, "1", oidc.ES256, string(claims))
	answer(w, http.StatusOK, map[string]any{"access_token": "a", "token_type": "Bearer", "id_token": id})
}
