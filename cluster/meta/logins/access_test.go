package logins_test

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
)

//testenv:norace The package starts no goroutines.

// TestAccessTokens checks that a token is found by its hash until it is removed, that only an expired token's
// name can be reused, and that older releases refuse the command.
func TestAccessTokens(t *testing.T) {
	hash := func(b byte) []byte { return slices.Repeat([]byte{b}, 32) }
	create := func(name string, secret byte, now, expires int64) *metapb.Command {
		return &metapb.Command{UnixMs: now, Kind: &metapb.Command_CreateAccess{CreateAccess: &metapb.Access{Name: name, Role: "viewer",
			Hash: hash(secret), Authority: hash(9), ExpiresMs: expires}}}
	}
	s := With(t, ClusterOf(t, 2), create("anna@example.org", 1, 1000, 0), create("ci", 2, 1000, 2000))
	a, ok := s.AccessBy([32]byte(hash(2)))
	if !ok || a.Name != "ci" || a.Role != "viewer" || a.Expired(time.UnixMilli(1999)) || !a.Expired(time.UnixMilli(2000)) {
		t.Errorf("%+v, %v", a, ok)
	}
	if _, ok := s.AccessBy([32]byte(hash(3))); ok {
		t.Error("a stranger is known")
	}
	for what, cmd := range map[string]*metapb.Command{
		"a name that is taken":    create("anna@example.org", 3, 3000, 0),
		"a secret that is taken":  create("bob", 1, 3000, 0),
		"no name":                 create("", 3, 3000, 0),
		"a name of several lines": create("a\nb", 3, 3000, 0),
		"in the past":             create("bob", 3, 3000, 3000),
		"no hash":                 {Kind: &metapb.Command_CreateAccess{CreateAccess: &metapb.Access{Name: "bob", Role: "viewer", Authority: hash(9)}}},
		"removing what is not":    {Kind: &metapb.Command_RemoveAccess{RemoveAccess: &metapb.RemoveAccess{Name: "bob"}}},
	} {
		if _, err := s.Apply(cmd); err == nil {
			t.Errorf("%s: accepted", what)
		}
	}
	s = With(t, s, create("ci", 3, 2000, 0), meta.Command(&metapb.RemoveAccess{Name: "anna@example.org"}))
	if all := s.Access(); len(all) != 1 || all[0].Hash != [32]byte(hash(3)) {
		t.Errorf("%+v", all)
	}
	old := Clone(s)
	node := *old.Node(2)
	node.Release = 2
	SetNode(old, &node)
	if _, err := old.Apply(create("bob", 4, 3000, 0)); err == nil {
		t.Error("a server of release 2 would have to know it")
	}
}
