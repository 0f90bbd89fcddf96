package server

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"petal/appliance/api"
)

// TestScopeFaults checks that TestScopeRules would notice each kind of mistake in a new route.
func TestScopeFaults(t *testing.T) {
	type (
		nested struct {
			Disk  string `json:"disk" scope:"disk"`
			Inner []struct {
				Source *string `json:"source"`
			} `json:"inner"`
		}
		mislabeled struct {
			Name   string `json:"name" scope:"disk"`
			Target string `json:"target" scope:"-"`
		}
	)
	done := func(context.Context) error { return nil }
	for want, x := range map[string]route{
		"no scope rule":         {viewer, scopeRule{}, "GET /x", "x", plainAction(done)},
		"without naming":        {operator, ofNames, "POST /x", "x", plainAction(done)},
		"parameter {name}":      {viewer, ofNames, "GET /x/{name}", "x", nameAction(func(context.Context, string) error { return nil })},
		"field Source needs":    {operator, ofNames, "POST /x", "x", bodyAction(func(context.Context, nested) error { return nil })},
		"field Target seems":    {operator, ofNames, "POST /x", "x", bodyAction(func(context.Context, mislabeled) error { return nil })},
		"entries of its list":   {viewer, ofNames, "GET /x", "x", plain(func(context.Context) ([]api.Link, error) { return nil, nil })},
		"role replica cannot u": {viewer, orReplica(wholeCluster), "GET /x", "x", plainAction(done)},
	} {
		r := newRouter(http.NewServeMux(), &recorder{}, "test", api.Replica)
		x.handler(r, x)
		if got := strings.Join(r.operations[0].faults(), "; "); !strings.Contains(got, want) {
			t.Errorf("want %q, got %q", want, got)
		}
	}
}

// someScope includes the names that begin with "my.", and has the neighbours "gold" and "iqn.2026-11.petal:all".
type someScope struct{}

func (someScope) Scope(api.Caller) Scope            { return someScope{} }
func (someScope) Includes(_ Kind, name string) bool { return strings.HasPrefix(name, "my.") }
func (someScope) IsPart(string) bool                { return false }
func (someScope) Neighbours() []string              { return []string{"gold", "iqn.2026-11.petal:all"} }

// TestNarrowCall checks that a text without a tag is refused, and that errors do not name a token's neighbours.
func TestNarrowCall(t *testing.T) {
	c := &call{operation: &operation{router: &router{scoper: someScope{}}, rule: ofNames}, ctx: t.Context(), reached: true}
	c.Caller = api.Caller{Name: "token my", Role: api.Operator, Prefix: "my."}
	if err := c.checkNames(&struct{ Forgotten []string }{[]string{"my.a"}}); !api.IsKind(err, api.Forbidden) {
		t.Errorf("a text without a tag: %v", err)
	}
	got := c.end(&api.Error{Message: `disk "my.gold" is copied to "gold"`, Advice: "see gold@v1 or golden at iqn.2026-11.petal:all: it is gold."})
	if got.Message != `disk "my.gold" is copied to "(hidden)"` || got.Advice != "see (hidden) or golden at (hidden): it is (hidden)." {
		t.Errorf("%#v", got)
	}
}
