package layout_test

import (
	"errors"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// TestReplaceCA checks that a new authority is due when a node that knows the key is removed, and is accepted
// only if every member gets the new key.
func TestReplaceCA(t *testing.T) {
	s, first := &meta.State{}, InitCmd()
	first.GetInit().Release = change.Release
	do := func(c *metapb.Command) error {
		next, err := s.Apply(c)
		if err != nil {
			return err
		}
		b, err := next.Marshal() // detects anything that encoding loses
		if err == nil {
			s, err = meta.Unmarshal(b)
		}
		return err
	}
	must := func(c *metapb.Command) {
		t.Helper()
		if err := do(c); err != nil {
			t.Fatal(err)
		}
	}
	joining := func(name string) *metapb.Command {
		c := JoinCmd(name, nil)
		c.GetJoin().Release, c.GetJoin().PublicKey = change.Release, []byte("key of "+name)
		return c
	}
	set := func(c *metapb.SetCA) *metapb.Command { return meta.Command(c) }
	key := func(id uint32, public string) *metapb.NodeKey {
		return &metapb.NodeKey{Node: id, Public: []byte(public), Wrapped: []byte("w")}
	}
	for _, c := range []*metapb.Command{first, joining("n2"), joining("n3"), set(&metapb.SetCA{Certificate: []byte("A"), EncryptedKey: []byte("a")})} {
		must(c)
	}
	SetConf(s, layout.Conf{Voters: []placement.NodeID{1}})
	must(meta.Command(&metapb.UpdateNode{Node: 1, PublicKey: []byte("key of n1")}))
	if s.AuthorityDue() {
		t.Fatal("due before anybody has gone")
	}
	must(meta.Command(&metapb.Leave{Name: "n2"}))
	if !s.AuthorityDue() || s.PublicKey(2) != nil {
		t.Fatal("not due though server 2 has gone, or it is still known")
	}
	next := func(keys ...*metapb.NodeKey) *metapb.Command {
		return set(&metapb.SetCA{Replaces: []byte("A"), Certificate: []byte("B"), EncryptedKey: []byte("b"), Keys: keys, FormerKeys: []byte("f")})
	}
	for name, c := range map[string]*metapb.Command{
		"without a member":            next(key(1, "key of n1")),
		"for another key of a member": next(key(1, "key of n1"), key(3, "another")),
		"for one who is no member":    next(key(1, "key of n1"), key(3, "key of n3"), key(2, "key of n2")),
		"in the place of another one": set(&metapb.SetCA{Replaces: []byte("Z"), Certificate: []byte("B"), EncryptedKey: []byte("b")}),
	} {
		if err := do(c); !errors.Is(err, change.ErrStale) {
			t.Errorf("%s: %v", name, err)
		}
	}
	must(next(key(1, "key of n1"), key(3, "key of n3")))
	if cert, _ := s.CA(); string(cert) != "B" || s.AuthorityDue() {
		t.Errorf("authority %q, due %v", cert, s.AuthorityDue())
	}
	if wrapped, former := s.Keys(3); string(wrapped) != "w" || string(former) != "f" {
		t.Errorf("%q, %q", wrapped, former)
	}
	old := JoinCmd("n4", nil)
	old.GetJoin().Release = 2
	if err := do(old); !errors.Is(err, change.ErrInvalid) {
		t.Errorf("a server of a release that would lose what was agreed on joins: %v", err)
	}
	must(joining("n5"))
	must(meta.Command(&metapb.Leave{Name: "n5"}))
	if !s.AuthorityDue() {
		t.Error("not due though one has gone who had joined since, and knew the key")
	}
}
