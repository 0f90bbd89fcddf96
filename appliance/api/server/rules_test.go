package server_test

import (
	"os"
	"slices"
	"strings"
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

// TestPermits compares what each role and the token of a host may do with testdata/permits.txt. That file is edited by hand,
// so that somebody decides about each new route.
func TestPermits(t *testing.T) {
	text, err := os.ReadFile("testdata/permits.txt")
	if err != nil {
		t.Fatal(err)
	}
	var want []string
	for line := range strings.Lines(string(text)) {
		if words := strings.Fields(line); len(words) > 0 && words[0] != "#" {
			want = append(want, strings.Join(words, " "))
		}
	}
	got, stale := server.Permits(&admin.Service{})
	for _, line := range got {
		if !slices.Contains(want, line) {
			t.Errorf("if this is intended, add it to testdata/permits.txt: %s", line)
		}
	}
	for _, line := range want {
		if !slices.Contains(got, line) {
			t.Errorf("this line of testdata/permits.txt no longer holds: %s", line)
		}
	}
	for _, entry := range stale {
		t.Errorf("permits.go lists %s, which does not exist or is not for that role", entry)
	}
}
