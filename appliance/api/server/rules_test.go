package server_test

import (
	"testing"

	"petal/appliance/admin"
	"petal/appliance/api/server"
)

// TestScopeRules checks that every route of a node has a scope rule, and that every text in the request of a route
// that narrow tokens may use has a scope tag. scope.go explains the rules and the tags.
func TestScopeRules(t *testing.T) {
	faults, routes := server.ScopeFaults(&admin.Service{})
	for _, fault := range faults {
		t.Error(fault)
	}
	if routes < 80 {
		t.Errorf("only %d routes were checked", routes)
	}
}
