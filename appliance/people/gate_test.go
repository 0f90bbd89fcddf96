package people

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/appliance/api"
	"petal/cluster/consensus"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	"petal/cluster/times"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// testNode is a cluster of one, in memory, with a gate.
type testNode struct {
	*Gate
	t        *testing.T
	group    *consensus.Group
	cipher   *meta.Cipher
	cut      bool
	refusals []string
}

type testClock struct{ began time.Time }

func (c testClock) Now() time.Duration                            { return time.Since(c.began) }
func (testClock) AfterFunc(d time.Duration, f func()) times.Timer { return time.AfterFunc(d, f) }

type noPeers struct{}

func (noPeers) Send(placement.NodeID, []byte) bool { return false }

func newNode(t *testing.T) *testNode {
	g, err := consensus.Open(consensus.Config{FS: vfs.NewMemory(64 << 20), Dir: "meta", Self: 1, Clock: testClock{time.Now().Add(-time.Hour)},
		Times: times.Default(), Transport: noPeers{}, Rand: rand.New(rand.NewPCG(1, 1)), Wall: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { g.Close() })
	if err := g.Bootstrap(&metapb.Init{ClusterId: append(make([]byte, 15), 1), NodeName: "n1", Release: change.Release}); err != nil {
		t.Fatal(err)
	}
	n := &testNode{t: t, group: g}
	n.cipher, _ = meta.NewCipher([32]byte{1})
	n.Gate = NewGate(n, func(_ netip.Addr, why string) { n.refusals = append(n.refusals, why) })
	n.do(&metapb.SetCA{Certificate: []byte("1"), EncryptedKey: []byte("k")})
	return n
}

func (n *testNode) State() *meta.State { return n.group.State() }

func (n *testNode) Sync(context.Context) error {
	if n.cut {
		return change.ErrNoQuorum
	}
	return nil
}

func (n *testNode) Submit(ctx context.Context, msg proto.Message) (err error) {
	if err = n.Sync(ctx); err == nil {
		_, err = n.group.Propose(ctx, meta.Command(msg))
	}
	return err
}

func (n *testNode) Encrypt(owner logins.SettingOwner, b []byte) []byte {
	return n.cipher.Encrypt(string(owner), b)
}

func (n *testNode) Decrypt(owner logins.SettingOwner, b []byte) ([]byte, error) {
	return n.cipher.Decrypt(string(owner), b)
}

func (n *testNode) do(msg proto.Message) {
	n.t.Helper()
	if err := n.Submit(n.t.Context(), msg); err != nil {
		n.t.Fatal(err)
	}
}

func (n *testNode) revoke() {
	n.do(&metapb.SetCA{Replaces: []byte("1"), Certificate: []byte("2"), EncryptedKey: []byte("k"), Revoke: true})
}

const password = "correct horse café"

var here = netip.MustParseAddr("192.0.2.1")

func (n *testNode) addUser(name string) {
	n.t.Helper()
	hash, err := HashPassword(n.t.Context(), name, password)
	if err != nil {
		n.t.Fatal(err)
	}
	n.do(&metapb.AddUser{Name: name, Role: "admin", EncryptedPassword: n.Encrypt(logins.PasswordOwner(name), hash)})
}

// is checks who the holder of a token is: "NAME, ROLE", or the error.
func (n *testNode) is(token, want string) {
	n.t.Helper()
	parsed, _ := api.ParseAccessToken(token)
	who, err := n.Known(sha256.Sum256(parsed.Secret[:]))
	got := fmt.Sprint(who.Name, ", ", who.Role)
	if err != nil {
		got = err.Error()
	}
	if got != want {
		n.t.Errorf("the login is %q, want %q", got, want)
	}
}

const ended = "this login has ended"

func (n *testNode) logIn(name, password string) string {
	n.t.Helper()
	token, err := n.LogIn(n.t.Context(), here, name, password)
	if err != nil {
		n.t.Fatal(err)
	}
	return token
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if e, ok := errors.AsType[*api.Error](err); !ok || !strings.Contains(e.Message+"; "+e.Advice, text) {
		t.Errorf("got %#v, want an error with %q", err, text)
	}
}

// TestLoginsFollowTheState checks that a login has the user's present role, and ends with the password that began it.
func TestLoginsFollowTheState(t *testing.T) {
	n := newNode(t)
	n.addUser("ops")
	first := n.logIn(" Ops ", "correct horse cafe\u0301 ") // as another keyboard types it
	n.is(first, "user ops, admin")
	n.do(&metapb.ChangeUser{Name: "ops", Role: "viewer"})
	n.is(first, "user ops, viewer")

	_, err := n.ChangePassword(t.Context(), here, "ops", "not the password", "a new long password")
	wantError(t, err, "current password is wrong")
	_, err = n.ChangePassword(t.Context(), here, "ops", password, "short")
	wantError(t, err, "12 to 256 characters")
	second, err := n.ChangePassword(t.Context(), here, "ops", password, "a new long password")
	if events := n.State().Events(); err != nil || events[len(events)-1].Caller != "user ops from 192.0.2.1" {
		t.Fatal(err, events[len(events)-1])
	}
	n.is(first, ended)
	n.is(second, "user ops, viewer")

	n.do(&metapb.RemoveUser{Name: "ops"})
	n.is(second, ended)
	n.addUser("ops")
	n.is(second, ended)
	third := n.logIn("ops", password)
	n.revoke()
	n.is(third, ended)
	n.End(third)
	n.is(third, ErrNoLogin.Error())
}

// TestNamesStayHidden checks that an unknown name is treated like a wrong password, and is not logged.
func TestNamesStayHidden(t *testing.T) {
	n := newNode(t)
	n.addUser("ops")
	_, known := n.LogIn(t.Context(), here, "ops", "")
	_, unknown := n.LogIn(t.Context(), here, "hush", "")
	if known == nil || fmt.Sprintf("%#v", known) != fmt.Sprintf("%#v", unknown) || len(n.refusals) != 2 || strings.Contains(n.refusals[1], "hush") {
		t.Errorf("%#v, %#v, %q", known, unknown, n.refusals)
	}
	if real, dummy := newHash(), parseHash(nil); dummy.KiB != real.KiB || dummy.Passes != real.Passes {
		t.Errorf("an unknown name costs %+v", dummy)
	}
	for range 8 {
		n.throttle.attempt(here, "other")
	}
	_, err := n.LogIn(t.Context(), here, "ops", password)
	wantError(t, err, "too many failed logins")
}

func TestOneHashAtATime(t *testing.T) {
	hashing <- struct{}{}
	defer func() { <-hashing }()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := HashPassword(ctx, "ops", password)
	wantError(t, err, "busy")
}

func FuzzParseHash(f *testing.F) {
	f.Add([]byte(`{"argon2id_kib":4000000000,"passes":1,"key":"` + strings.Repeat("A", 43) + `="}`))
	f.Fuzz(func(t *testing.T, stored []byte) {
		if h := parseHash(stored); h.KiB > maxHashKiB || h.Passes < 1 || h.Passes > maxHashPasses {
			t.Errorf("%+v", h)
		}
	})
}

// TestThrottle checks the limits by address and by name, and that strangers cannot lock a user out.
func TestThrottle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		th := newThrottle()
		failures := func(address, name string) (n int) {
			for ; n < 100; n++ {
				if _, err := th.attempt(netip.MustParseAddr(address), name); err != nil {
					break
				}
			}
			return n
		}
		got := []int{failures("192.0.2.1", "ops"), failures("192.0.2.1", "other"), failures("2001:db8::1", "ops"), failures("2001:db8::2", "ops")}
		for range 100 {
			succeeded, err := th.attempt(netip.MustParseAddr("192.0.2.9"), "ops")
			if err != nil {
				t.Fatal("the user is locked out: ", err)
			}
			succeeded()
		}
		time.Sleep(10 * time.Second)
		if got = append(got, failures("192.0.2.1", "other")); fmt.Sprint(got) != "[10 0 3 0 1]" {
			t.Errorf("failures: %v", got)
		}
		for i := range maxKeys + 50 {
			th.attempt(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}), fmt.Sprint(i))
		}
		if len(th.address.full) > maxKeys+1 || len(th.name.full) > maxKeys+1 {
			t.Errorf("%d addresses and %d names are stored", len(th.address.full), len(th.name.full))
		}
	})
}

func TestLinks(t *testing.T) {
	testenv.CI(t)
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		newLink := func() string {
			url, hash := NewLink("192.0.2.7:3261")
			n.do(&metapb.CreateLoginLink{Hash: hash})
			return url
		}
		use := func(link, refusal string) string {
			t.Helper()
			token, err := n.UseLink(t.Context(), here, link)
			if refusal != "" {
				wantError(t, err, refusal)
			} else if err != nil {
				t.Fatal(err)
			}
			return token
		}
		link, late := newLink(), newLink()
		n.cut = true
		use(link, "no quorum")
		n.cut = false
		use(link[:len(link)-1], "is incomplete")
		token := use(link+"\n", "")
		n.is(token, "login link, admin")
		use(link, "has been used")
		time.Sleep(logins.LoginLinkLife)
		use(late, "this node's clock shows")
		time.Sleep(linkLoginLife)
		n.is(token, ended)

		for range 10 {
			n.throttle.attempt(here, "ops")
		}
		token, unused := use(newLink(), ""), newLink()
		n.revoke()
		n.is(token, ended)
		time.Sleep(time.Minute)
		use(unused, "has been used")
		if strings.Contains(fmt.Sprint(n.refusals), "petal-link") {
			t.Errorf("a link is logged: %q", n.refusals)
		}
	})
}
