package logins_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/tools/testenv"
)

const (
	keep   = metapb.MadeTokens_MADE_TOKENS_KEEP
	remove = metapb.MadeTokens_MADE_TOKENS_REMOVE
)

// token completes the command that creates a token.
func token(c *metapb.Access) *metapb.Command {
	hash := sha256.Sum256([]byte(c.Name))
	c.Hash, c.Authority = hash[:], hash[:]
	return meta.Command(c)
}

func madeBy(maker, name string) *metapb.Command {
	return token(&metapb.Access{Name: name, Role: "admin", Maker: maker})
}

// tokensOf lists the tokens as NAME<MAKER.
func tokensOf(s *meta.State) string {
	var all []string
	for _, a := range s.Access() {
		all = append(all, a.Name+"<"+string(a.Maker))
	}
	return strings.Join(all, ", ")
}

func TestRemovingAMaker(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, ClusterOf(t, 2), meta.Command(&metapb.AddUser{Name: "anna", Role: "admin", EncryptedPassword: []byte{1}}),
		meta.Command(&metapb.SetOpenID{Provider: &metapb.OpenID{Issuer: "https://login.example.com", ClientId: "petal"}}),
		madeBy("user anna", "a"), madeBy("token a", "b"), madeBy("token b", "c"), madeBy("oidc bob", "d"))
	for _, x := range []struct {
		cmd  proto.Message
		want string // the tokens that remain, or the end of the refusal
	}{
		{&metapb.RemoveAccess{Name: "c"}, "a<user anna, b<token a, d<oidc bob"},
		{&metapb.RemoveAccess{Name: "a"}, "it is the maker of access tokens b and c"},
		{&metapb.RemoveAccess{Name: "a", MadeTokens: remove}, "d<oidc bob"},
		{&metapb.RemoveAccess{Name: "a", MadeTokens: keep}, "b<user anna, c<token b, d<oidc bob"},
		{&metapb.RemoveUser{Name: "anna"}, "it is the maker of access tokens a, b and c"},
		{&metapb.RemoveUser{Name: "anna", MadeTokens: remove}, "d<oidc bob"},
		{&metapb.RemoveUser{Name: "anna", MadeTokens: keep}, "a<, b<token a, c<token b, d<oidc bob"},
		{&metapb.SetOpenID{}, "it is the maker of access token d"},
		{&metapb.SetOpenID{MadeTokens: remove}, "a<user anna, b<token a, c<token b"},
	} {
		after, err := s.Apply(meta.Command(x.cmd))
		if err != nil && !strings.Contains(err.Error(), x.want) || err == nil && tokensOf(after) != x.want {
			t.Errorf("%T %v: %s, %v; want %s", x.cmd, x.cmd, tokensOf(after), err, x.want)
		}
	}
	for _, maker := range []string{"token gone", "user gone"} {
		if _, err := s.Apply(madeBy(maker, "late")); !errors.Is(err, change.ErrStale) {
			t.Errorf("a token of %s: %v", maker, err)
		}
	}
}

func TestExpiredTokensDoNotKeepTheirMaker(t *testing.T) {
	s := With(t, ClusterOf(t, 2), madeBy("", "a"), token(&metapb.Access{Name: "b", Role: "admin", Maker: "token a", ExpiresMs: 1 << 50}))
	removal := meta.Command(&metapb.RemoveAccess{Name: "a"})
	removal.UnixMs = 1 << 50
	if got := tokensOf(With(t, s, removal)); got != "b<" {
		t.Error(got)
	}
}

func addHost(name string) *metapb.Command {
	return meta.Command(&metapb.ChangeHost{Name: name, Create: true, System: "linux", Add: []string{"iqn.2026-11.com.example:" + name}})
}

func TestTokensEndWithTheirHost(t *testing.T) {
	s := With(t, ClusterOf(t, 2), addHost("web1"), addHost("web2"),
		token(&metapb.Access{Name: "one", Role: "viewer", Host: "web1"}), token(&metapb.Access{Name: "two", Role: "viewer", Host: "web2"}),
		token(&metapb.Access{Name: "early", Role: "creator", Host: "web3", ExpiresMs: 1 << 50}))
	for what, c := range map[string]*metapb.Access{
		"an unknown host":                     {Role: "viewer", Host: "web4", ExpiresMs: 1 << 50},
		"an unknown host, without an expiry":  {Role: "creator", Host: "web4"},
		"a name that no host can have":        {Role: "creator", Host: "iqn.2026-11.com.example:web4", ExpiresMs: 1 << 50},
		"a role that could take access":       {Role: "operator", Host: "web1"},
		"a prefix, which would not be obeyed": {Role: "viewer", Host: "web1", Prefix: "web"},
	} {
		c.Name = "new"
		if _, err := s.Apply(token(c)); err == nil {
			t.Errorf("%s: accepted", what)
		}
	}
	s = With(t, s, meta.Command(&metapb.ChangeHost{Name: "web1", Delete: true}), addHost("web1"))
	if got := tokensOf(s); got != "early<, two<" {
		t.Errorf("after web1 was removed and added again: %s", got)
	}
	s = With(t, s, addHost("web3"), meta.Command(&metapb.ChangeGroup{Name: "web3", Delete: true}))
	if got := tokensOf(s); got != "two<" {
		t.Errorf("after web3 was deleted as a group: %s", got)
	}
}

func TestHostTokensHaveTheirOwnLimit(t *testing.T) {
	s := With(t, ClusterOf(t, 2), addHost("web1"), token(&metapb.Access{Name: "one", Role: "viewer", Host: "web1"}))
	var err error
	for i := range logins.MaxAccess {
		if s, err = s.Apply(madeBy("", fmt.Sprint("t", i))); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.Apply(madeBy("", "more")); !errors.Is(err, change.ErrInUse) {
		t.Errorf("beyond the limit: %v", err)
	}
	With(t, s, token(&metapb.Access{Name: "two", Role: "viewer", Host: "web1"}))
}

// TestMakersNeedAllNodes checks that a cluster with a node of petal 0.4 accepts nothing that this node would misread.
func TestMakersNeedAllNodes(t *testing.T) {
	s := With(t, ClusterOf(t, 2), addHost("web1"), madeBy("", "a"),
		meta.Command(&metapb.AddUser{Name: "anna", Role: "admin", EncryptedPassword: []byte{1}}))
	old := Clone(s)
	node := *old.Node(2)
	node.Release = 5
	SetNode(old, &node)
	for _, cmd := range []*metapb.Command{
		madeBy("token a", "b"),
		token(&metapb.Access{Name: "b", Role: "viewer", Host: "web1"}),
		token(&metapb.Access{Name: "b", Role: "creator"}),
		meta.Command(&metapb.RemoveAccess{Name: "a", MadeTokens: keep}),
		meta.Command(&metapb.AddUser{Name: "bob", Role: "creator", EncryptedPassword: []byte{1}}),
		meta.Command(&metapb.ChangeUser{Name: "anna", Role: "creator"}),
		meta.Command(&metapb.RemoveUser{Name: "anna", MadeTokens: keep}),
		meta.Command(&metapb.SetOpenID{Provider: &metapb.OpenID{Issuer: "https://login.example.com", ClientId: "petal", CreatorGroups: []string{"staff"}}}),
	} {
		With(t, s, cmd)
		if _, err := old.Apply(cmd); err == nil {
			t.Errorf("%v: accepted", cmd)
		}
	}
}
