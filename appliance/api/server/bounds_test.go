package server

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/api/internal/protocol"
	"petal/tools/testenv"
)

// everyService has all optional parts of a Service, so that all routes are registered. Those of
// its methods that the tests reach fail with an error that quotes their arguments.
type everyService struct {
	*api.Client
	records []Change
}

func (s *everyService) Audited(c Change) { s.records = append(s.records, c) }

func (s *everyService) audit() string {
	var out strings.Builder
	for _, c := range s.records {
		fmt.Fprintln(&out, c.Who, c.What, slog.GroupValue(c.Request...), c.Err)
	}
	return out.String()
}

// refuseAndQuote responds with the worst error that a Service could return: one that quotes the whole request.
func refuseAndQuote(w http.ResponseWriter, r *http.Request) {
	var tree map[string]any
	if r.GetBody != nil {
		json.NewDecoder(r.Body).Decode(&tree)
	}
	message := []string{r.URL.String()}
	for _, f := range protocol.FieldsOf(tree) {
		message = append(message, fmt.Sprintf("%q or %q", f.Value, strings.ToLower(f.Value)))
	}
	writeError(w, &api.Error{Kind: api.Invalid, Message: strings.Join(message, " "), Advice: message[len(message)-1]})
}

// roles lists the roles that a token can have, from the lowest to the highest.
var roles = []api.Role{api.Viewer, api.Creator, api.Operator, api.Admin}

// testRoute is an operation as /openapi.json describes it.
type testRoute struct {
	method, path string
	role         api.Role
	query        []string
	fields       map[string]testField // of the body
	required     []string
}

type testField struct {
	Type any // a name or a list of names
	Enum []any
}

// testAPI is the handler for the network, with all its routes.
type testAPI struct {
	*everyService
	handler http.Handler
	routes  []testRoute
}

func tokenOf(role api.Role) string {
	return api.AccessToken{Secret: sha256.Sum256([]byte(role))}.String()
}

func newTestAPI(t testing.TB) *testAPI {
	a := &testAPI{everyService: &everyService{Client: api.NewHandlerClient(http.HandlerFunc(refuseAndQuote), "", "")}}
	a.handler = RemoteHandler(a.everyService, "test", http.NotFoundHandler(), &Authenticator{Refused: func(netip.Addr, string) {},
		Known: func(hash [32]byte) (api.Caller, error) {
			at := slices.IndexFunc(roles, func(r api.Role) bool { h, _ := hashOf("Bearer " + tokenOf(r)); return h == hash })
			return api.Caller{Name: "token " + string(roles[at]), Role: roles[at]}, nil
		}})
	var doc struct {
		Paths map[string]map[string]struct {
			Security    []map[string][]api.Role
			Parameters  []struct{ Name, In string }
			RequestBody struct {
				Content map[string]struct{ Schema map[string]any }
			}
		}
		Components struct {
			Schemas map[string]struct {
				Properties map[string]testField
				Required   []string
			}
		}
	}
	if err := json.Unmarshal(a.send(api.Viewer, "GET", "/openapi.json", nil).Body.Bytes(), &doc); err != nil {
		t.Fatal(err)
	}
	for _, path := range slices.Sorted(maps.Keys(doc.Paths)) {
		for _, method := range slices.Sorted(maps.Keys(doc.Paths[path])) {
			op := doc.Paths[path][method]
			ref, _ := op.RequestBody.Content["application/json"].Schema["$ref"].(string)
			body := doc.Components.Schemas[strings.TrimPrefix(ref, "#/components/schemas/")]
			r := testRoute{method: strings.ToUpper(method), path: path, role: op.Security[0][tokenScheme][0], fields: body.Properties, required: body.Required}
			for _, p := range op.Parameters {
				if p.In == "query" {
					r.query = append(r.query, p.Name)
				}
			}
			a.routes = append(a.routes, r)
		}
	}
	if len(a.routes) < 70 {
		t.Fatalf("only %d routes are described", len(a.routes))
	}
	return a
}

func (a *testAPI) send(role api.Role, method, target string, body io.Reader) *httptest.ResponseRecorder {
	r, w := httptest.NewRequestWithContext(context.Background(), method, target, body), httptest.NewRecorder()
	r.Header.Set("Authorization", "Bearer "+tokenOf(role))
	a.records = nil
	a.handler.ServeHTTP(w, r)
	return w
}

var pathParameter = regexp.MustCompile(`\{\w+\}`)

// target returns the route's path and query with these values in all their parameters.
func (r testRoute) target(name, value string) string {
	query := url.Values{}
	for _, key := range r.query {
		query.Set(key, value)
	}
	return pathParameter.ReplaceAllLiteralString(r.path, url.PathEscape(name)) + "?" + query.Encode()
}

// filled returns a body that has the value in each text of the route, and n times in each list.
func (r testRoute) filled(value string, n int) string {
	body := map[string]any{}
	for name, f := range r.fields {
		switch kind := fmt.Sprint(f.Type); {
		case len(f.Enum) > 0:
			body[name] = f.Enum[0]
		case strings.Contains(kind, "array"):
			body[name] = slices.Repeat([]string{value}, n)
		case kind == "string":
			body[name] = value
		case kind == "integer" && slices.Contains(r.required, name):
			body[name] = 1 << 20
		}
	}
	text, _ := json.Marshal(body)
	return string(text)
}

func unknownKeys(n int) string {
	var keys []string
	for i := range n {
		keys = append(keys, fmt.Sprintf(`"k%d":0`, i))
	}
	return "{" + strings.Join(keys, ",") + "}"
}

// The most that one request may cost, in bytes. memoryCap counts all allocations, whether freed or not.
const (
	memoryCap = 32 << 20
	answerCap = 32 << 10 // two texts of maxMessage bytes, each of which JSON may spell with six
	recordCap = 8 << 10
)

func (a *testAPI) wantSmallRefusal(t *testing.T, r testRoute, name, value, body string) {
	t.Helper()
	target, reader := r.target(name, value), strings.NewReader(body)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	w := a.send(api.Admin, r.method, target, reader)
	runtime.ReadMemStats(&after)
	used := after.TotalAlloc - before.TotalAlloc
	if w.Code < 300 || w.Code >= 500 || w.Body.Len() > answerCap || len(a.audit()) > recordCap || used > memoryCap {
		t.Errorf("%s %.80s %.80s: status %d, an answer of %d bytes, a record of %d bytes, %d bytes allocated: %.200s",
			r.method, target, body, w.Code, w.Body.Len(), len(a.audit()), used, w.Body)
	}
}

// TestEveryRouteIsBounded checks that the most expensive requests to each route cost little and are refused.
func TestEveryRouteIsBounded(t *testing.T) {
	testenv.CI(t)
	a := newTestAPI(t)
	longest, tooLong := strings.Repeat("\x01", maxText), strings.Repeat("x", 15<<10)
	bodies := []string{unknownKeys(2000), unknownKeys(maxValues/2 - 1), unknownKeys(90_000), strings.Repeat("[", maxBody-1), strings.Repeat("x", maxBody-1),
		"[" + strings.Repeat("{},", 300_000) + "{}]", strings.Repeat("[", 9000) + strings.Repeat("]",
			9000), strings.Repeat("9", maxBody-1), strings.Repeat(" ", 2*maxBody)}
	for _, r := range a.routes {
		for _, text := range []string{longest, tooLong} {
			a.wantSmallRefusal(t, r, text, "", "{}")
			a.wantSmallRefusal(t, r, "1", text, "{}")
		}
		if r.fields == nil {
			continue
		}
		for _, body := range append(bodies, r.filled(longest, 1), r.filled(tooLong, 1), r.filled("x", maxList), r.filled("", 50_000)) {
			a.wantSmallRefusal(t, r, "1", "", body)
		}
	}
}

// FuzzRoutes sends any request to any route. The body is a part that is repeated between two
// others, so that short inputs make long requests.
func FuzzRoutes(f *testing.F) {
	a := newTestAPI(f)
	for i, r := range a.routes {
		f.Add(uint8(i), "1", "1", r.filled("a", 2), "", "", uint16(0))
		f.Add(uint8(i), "a/b", "\x00", `{"disks":[`, `0,`, `0]}`, uint16(maxList-1))
	}
	f.Fuzz(func(t *testing.T, route uint8, name, value, head, part, tail string, times uint16) {
		body := head + strings.Repeat(part, min(int(times), 2*maxBody/max(len(part), 1))) + tail
		a.wantSmallRefusal(t, a.routes[int(route)%len(a.routes)], name[:min(len(name), maxPath)], value[:min(len(value), maxPath)], body)
	})
}

// TestLargestValidRequest checks that the limits let the longest access list through.
func TestLargestValidRequest(t *testing.T) {
	r := &recorder{}
	list := slices.Repeat([]string{strings.Repeat("i", 223)}, 1024)
	c := api.NewClient(serve(t, r))
	if _, err := c.ChangeGroup(t.Context(), "g", api.GroupChange{Add: list, Remove: list}); err != nil {
		t.Error(err)
	}
}

// TestRoleComesFirst checks that nothing is read from a sender whose role is too low, and that the
// refusal is in the audit.
func TestRoleComesFirst(t *testing.T) {
	a := newTestAPI(t)
	for _, r := range a.routes {
		if r.role == api.Viewer {
			continue
		}
		var body io.Reader = unwanted{t}
		if strings.HasSuffix(r.path, protocol.ContentsPath) {
			body = nil // an upload is discarded after its refusal
		}
		w := a.send(roles[slices.Index(roles, r.role)-1], r.method, r.target("x", "x"), body)
		if w.Code != http.StatusForbidden || len(a.records) != 1 || a.records[0].Err == nil || a.records[0].From != "192.0.2.1:1234" {
			t.Errorf("%s %s: %d %s; audit: %+v", r.method, r.path, w.Code, w.Body, a.records)
		}
	}
}

// TestSecretsAreNeverQuoted checks that a secret in the wrong place of a request never appears in a response or in
// the audit log.
func TestSecretsAreNeverQuoted(t *testing.T) {
	const secret, digits = "Xq7-open-sesame", "98765432109876543210987"
	a, found := newTestAPI(t), 0
	for _, r := range a.routes {
		if !slices.ContainsFunc(slices.Collect(maps.Keys(r.fields)), protocol.IsSecret) {
			continue
		}
		found++
		whole := r.filled(secret, 2)
		bodies := []string{whole, whole[:len(whole)-1], secret, `"` + secret + `"`, `["` + secret + `"]`, "user=u&secret=" + secret, `{"` + secret + `":1}`,
			`{"user":"u","secert":"` + secret + `"}`, strings.Replace(whole, "1048576", digits, 1)}
		for name := range r.fields {
			for _, value := range []string{`"` + secret + `"`, `["` + secret + `"]`, `{"` + secret + `":"` + secret + `"}`, digits, secret} {
				bodies = append(bodies, `{"`+name+`":`+value+`}`)
			}
		}
		for _, body := range bodies {
			for _, role := range []api.Role{api.Viewer, api.Admin} {
				w := a.send(role, r.method, r.target("t", "")+"secret="+secret, strings.NewReader(body))
				output := strings.ToLower(w.Body.String() + a.audit())
				if w.Code < 400 || len(a.records) != 1 || strings.Contains(output, "sesame") || strings.Contains(output, digits[:8]) {
					t.Errorf("%s %s %s: %d %s", r.method, r.path, body, w.Code, output)
				}
			}
		}
	}
	if found < 4 {
		t.Errorf("only %d routes take secrets", found)
	}
}

// TestClientRestoresValues checks that a user sees which value was refused, unless it is a secret.
func TestClientRestoresValues(t *testing.T) {
	r := &recorder{err: &api.Error{Kind: api.Invalid, Message: `user "al" has the secret "open sesame"`}}
	_, err := api.NewClient(serve(t, r)).SetCHAP(t.Context(), "t", api.CHAPAccount{User: "al", Secret: "open sesame"})
	if want := `user "al" has the secret "<secret>"`; err == nil || err.Error() != want {
		t.Errorf("%v, want %s", err, want)
	}
}

// TestErrOlderWithSecrets checks that a program can recognize ErrOlder if its request has a secret.
func TestErrOlderWithSecrets(t *testing.T) {
	c := api.NewHandlerClient(http.NotFoundHandler(), tokenOf(api.Admin), "192.0.2.1:1")
	if _, err := c.SetCHAP(t.Context(), "t", api.CHAPAccount{User: "al", Secret: "open sesame"}); !errors.Is(err, api.ErrOlder) {
		t.Errorf("%#v is not ErrOlder", err)
	}
}

// TestFieldOfNewerVersion checks that a node which does not know a field is said to need an upgrade.
func TestFieldOfNewerVersion(t *testing.T) {
	old := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"kind":"invalid","message":"validation failed: unexpected property (body.host)"}`, http.StatusBadRequest)
	})
	_, err := api.NewHandlerClient(old, tokenOf(api.Admin), "192.0.2.1:1").CreateDisk(t.Context(), api.NewDisk{Name: "a", Host: "db"})
	if e, ok := errors.AsType[*api.Error](err); !ok || e.Kind != api.Invalid || e.Advice != api.ErrOlder.Advice {
		t.Errorf("%#v does not advise an upgrade", err)
	}
}

// TestPastedTokenIsHidden checks that a token that is given in place of a name is not quoted.
func TestPastedTokenIsHidden(t *testing.T) {
	a, token := newTestAPI(t), tokenOf(api.Operator)
	w := a.send(api.Admin, "DELETE", "/v1/access/"+token, nil)
	if output := w.Body.String() + a.audit(); strings.Contains(output, token[60:]) || strings.Count(output, "[token]") < 2 {
		t.Error(output)
	}
}
