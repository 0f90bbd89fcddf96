package server

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// remote is a node that serves the API over TLS to holders of one of its tokens.
type remote struct {
	recorder
	address string
	tokens  map[api.Role]api.AccessToken
	changes []Change
	refused []string
}

func (r *remote) Audited(c Change) { r.changes = append(r.changes, c) }

func serveRemote(t *testing.T) *remote {
	t.Helper()
	cert, authority := certificate(t)
	r := &remote{tokens: map[api.Role]api.AccessToken{}}
	callers := map[[32]byte]api.Caller{}
	for i, role := range []api.Role{api.Viewer, api.Operator, api.Admin} {
		r.tokens[role] = api.AccessToken{Authority: authority, Secret: [32]byte{byte(i + 1)}}
		secret := r.tokens[role].Secret
		callers[sha256.Sum256(secret[:])] = api.Caller{Name: "token " + string(role), Role: role}
	}
	g := &Authenticator{Refused: func(_ netip.Addr, why string) { r.refused = append(r.refused, why) }, Known: func(hash [32]byte) (api.Caller, error) {
		if who, ok := callers[hash]; ok {
			return who, nil
		}
		return api.Caller{}, &api.Error{Kind: api.Unauthorized, Message: "unknown", Advice: "x"}
	}}
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{cert}, NextProtos: []string{"http/1.1"}})
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: RemoteHandler(r, "test", http.NotFoundHandler(), g)}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	r.address = l.Addr().String()
	return r
}

// certificate returns a certificate as a node shows it, with its authority's certificate, and the
// fingerprint of the latter.
func certificate(t *testing.T) (c tls.Certificate, authority [32]byte) {
	t.Helper()
	ca := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	leaf := &x509.Certificate{SerialNumber: big.NewInt(2), NotAfter: time.Now().Add(time.Hour), ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
	caKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	root, err := x509.CreateCertificate(rand.Reader, ca, ca, caKey.Public(), caKey)
	if err != nil {
		t.Fatal(err)
	}
	if ca, err = x509.ParseCertificate(root); err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificate(rand.Reader, leaf, ca, key.Public(), caKey)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der, root}, PrivateKey: key}, sha256.Sum256(root)
}

func (r *remote) client(t *testing.T, role api.Role) *api.Client {
	t.Helper()
	c, err := api.NewRemoteClient(r.address, " "+r.tokens[role].String()+"\n")
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestRoles checks that each operation is allowed for exactly the roles that should have it. A
// new operation must be added here, unless every role may use it.
func TestRoles(t *testing.T) {
	testenv.SlowRace(t)
	r := serveRemote(t)
	changes := map[api.Role][]string{
		api.Creator: {"CreateDisk", "ChangeDisk", "CreateSnapshots", "RestoreTrash"}, // TestPermits checks their fields
		api.Operator: {"DeleteDisk", "CreateTarget", "DeleteTarget",
			"MapLUN", "UnmapLUN", "SetACL", "SetCHAP", "SetDiscoveryCHAP", "KillSession",
			"MaskLUN", "LimitTarget", "RenameTarget", "SetCHAPUser", "ClearCHAP", "ChangeGroup", "DeleteGroup", "ShareDisk",
			"SetSchedule", "DeleteSchedule", "DeleteSnapshot", "RollBack", "MaintainNode",
			"Rebalance", "RebalanceNow", "Throttle", "ScrubNow", "SealDisk"},
		api.Admin: {"RemoveNode", "DrainNode", "DrainBrick", "RemoveBrick", "ReplaceBrick", "Reload", "SetTrash", "EmptyTrash",
			"ChangeCluster", "CreateToken", "CreateAccess", "ChangeAccess", "RemoveAccessWith", "ForceLink", "AcceptLoss", "ChangeScrub"},
		onSocket: {"ReportEnd", "Cut", "Revoke"},
	}
	for _, role := range []api.Role{api.Viewer, api.Operator, api.Admin} {
		c := r.client(t, role)
		for _, x := range requests() {
			need := api.Viewer
			for of, methods := range changes {
				if slices.Contains(methods, x.method) {
					need = of
				}
			}
			in := []reflect.Value{reflect.ValueOf(t.Context())}
			for _, a := range x.args {
				in = append(in, reflect.ValueOf(a))
			}
			r.called, r.changes = "", nil
			out := reflect.ValueOf(c).MethodByName(x.method).Call(in)
			err, _ := out[len(out)-1].Interface().(error)
			e, _ := errors.AsType[*api.Error](err)
			switch {
			case role.May(need) != (err == nil) || role.May(need) != (r.called == x.method):
				t.Errorf("%s asks for %s, which is for %s: %v, reached %q", role, x.method, need, err, r.called)
			case err != nil && need != onSocket && (e == nil || e.Kind != api.Forbidden || !strings.Contains(e.Advice, string(need))):
				t.Errorf("%s asks for %s: %#v", role, x.method, err)
			case need != api.Viewer && need != onSocket &&
				(len(r.changes) != 1 || r.changes[0].Who != "token "+string(role) || (r.changes[0].Err == nil) != (err == nil)):
				t.Errorf("%s asks for %s: audited as %+v", role, x.method, r.changes)
			}
		}
	}
	if len(r.refused) > 0 {
		t.Error(r.refused)
	}
}

// TestRolesAreDocumented checks that /openapi.json names the role of each operation, and omits
// the operations that only the socket has.
func TestRolesAreDocumented(t *testing.T) {
	for _, at := range []api.Role{api.Admin, onSocket} {
		w := httptest.NewRecorder()
		newMux(&recorder{}, "test", http.NotFoundHandler(), at).ServeHTTP(w, httptest.NewRequest("GET", "/openapi.json", nil))
		var doc struct {
			Paths      map[string]map[string]struct{ Security []map[string][]api.Role }
			Components struct{ SecuritySchemes map[string]any }
		}
		if err := json.Unmarshal(w.Body.Bytes(), &doc); err != nil || doc.Components.SecuritySchemes[tokenScheme] == nil {
			t.Fatal(err, doc.Components)
		}
		local := 0
		for path, operations := range doc.Paths {
			for method, op := range operations {
				if len(op.Security) == 0 {
					local++
				} else if role := op.Security[0][tokenScheme][0]; !api.Admin.May(role) || (role == api.Viewer) != (method == "get") {
					t.Errorf("%s %s is for %s", method, path, role)
				}
			}
		}
		if want := map[api.Role]int{api.Admin: 0, onSocket: 3}[at]; local != want {
			t.Errorf("%d operations need no token, of %d", local, want)
		}
	}
	r := serveRemote(t)
	c := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}}
	for path, want := range map[string]int{"/openapi.json": 200, "/debug/pprof/cmdline": 404, "/v1/debug/cut": 404} {
		req, err := http.NewRequest("GET", "https://"+r.address+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, token := range []string{"", "Bearer " + r.tokens[api.Admin].String()} {
			req.Header.Set("Authorization", token)
			resp, err := c.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if token == "" && resp.StatusCode != 401 || token != "" && resp.StatusCode != want {
				t.Errorf("%s with %.10q: %s", path, token, resp.Status)
			}
		}
	}
}

// TestRemoteErrors checks that a refused client learns why, and what to do.
func TestRemoteErrors(t *testing.T) {
	r := serveRemote(t)
	closed, err := net.Listen("tcp", "127.0.77.1:0") // no other test uses this address
	if err != nil {
		t.Fatal(err)
	}
	closed.Close()
	plain := httptest.NewServer(http.NotFoundHandler())
	defer plain.Close()
	good := r.tokens[api.Viewer]
	for _, x := range []struct {
		address string
		token   api.AccessToken
		kind    api.Kind
		want    string
	}{
		{r.address, api.AccessToken{Authority: good.Authority, Secret: [32]byte{99}}, api.Unauthorized, "unknown"},
		{r.address, api.AccessToken{Authority: [32]byte{1}, Secret: good.Secret}, api.Unreachable, "does not belong to the cluster"},
		{closed.Addr().String(), good, api.Unreachable, "nothing is listening at"},
		{plain.Listener.Addr().String(), good, api.Unreachable, "does not use TLS"},
	} {
		c, err := api.NewRemoteClient(x.address, x.token.String())
		if err != nil {
			t.Fatal(err)
		}
		_, err = c.Status(t.Context())
		if e, ok := errors.AsType[*api.Error](err); !ok || e.Kind != x.kind || !strings.Contains(e.Message, x.want) || e.Advice == "" {
			t.Errorf("%s: %#v", x.want, err)
		}
	}
	if len(r.refused) != 1 || r.called != "" {
		t.Errorf("refused %q, asked %q", r.refused, r.called)
	}
	text := good.String()
	for _, bad := range []string{"", "petal-AQ", text[:len(text)-1], text + "A", strings.Replace(text, "AA", "AB", 1)} {
		if _, err := api.NewRemoteClient(r.address, bad); err == nil {
			t.Errorf("%q passes for a token", bad)
		}
	}
}

// TestWrongTokens checks that an address that shows too many wrong tokens is refused for a while,
// even with the right one. Other addresses are not affected.
func TestWrongTokens(t *testing.T) {
	token := api.AccessToken{Secret: [32]byte{1}}
	g := &Authenticator{Known: func(hash [32]byte) (api.Caller, error) {
		if hash == sha256.Sum256(token.Secret[:]) {
			return api.Caller{Name: "x", Role: api.Viewer}, nil
		}
		return api.Caller{}, errors.New("unknown")
	}}
	one, other := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
	for range 10 * wrongBurst {
		if _, err := g.authenticate(one, "Bearer "+api.AccessToken{}.String()); err == nil {
			t.Fatal("a wrong token is let in")
		}
	}
	if _, err := g.authenticate(one, "Bearer "+token.String()); err == nil || !strings.Contains(err.Error(), "too many") {
		t.Error(err)
	}
	if _, err := g.authenticate(other, "Bearer "+token.String()); err != nil {
		t.Error(err)
	}
}

// TestChangesAreAudited checks that changes through the socket are recorded with their caller and values, but
// without secrets.
func TestChangesAreAudited(t *testing.T) {
	r := &remote{}
	c := api.NewClient(serve(t, r))
	if _, err := c.SetCHAP(context.Background(), "a\nb", api.CHAPAccount{User: "u", Secret: "open sesame"}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Disks(context.Background()); err != nil {
		t.Fatal(err)
	}
	if len(r.changes) != 1 || r.changes[0].What != "set chap" || r.changes[0].Who != "admin socket" {
		t.Fatalf("%+v", r.changes)
	}
	text := ""
	for _, a := range r.changes[0].Request {
		text += a.String() + " "
	}
	if text != "name=a\nb user=u " {
		t.Errorf("%q", text)
	}
}
