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
