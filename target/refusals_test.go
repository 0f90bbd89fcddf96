package target

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"petal/target/iscsi"
	"petal/tools/testenv"
)

// TestRefusedOnlyIfCurrent checks that a node gives final refusals only after it has made sure
// that its state is up to date. Logins that are accepted do not wait for that.
func TestRefusedOnlyIfCurrent(t *testing.T) {
	testenv.CI(t)
	account := CHAP{User: "host", Secret: "a secret of the host"}
	other := []string{"iqn.2026-11.petal:other"}
	for _, c := range []struct {
		name          string
		before, after *Target // nil: there is no such target
		fails         bool    // the node cannot confirm that its state is current
		first, second iscsi.LoginStatus
		asked         int64
	}{
		{"let in", &Target{}, &Target{}, false, iscsi.LoginSuccess, iscsi.LoginSuccess, 0},
		{"a new target", nil, &Target{}, false, iscsi.LoginSuccess, iscsi.LoginSuccess, 1},
		{"a new entry", &Target{ACL: other}, &Target{ACL: append(other, testInitiator)}, false, iscsi.LoginSuccess, iscsi.LoginSuccess, 1},
		{"CHAP was switched off", &Target{CHAP: account}, &Target{}, false, iscsi.LoginUnavailable, iscsi.LoginSuccess, 1},
		{"no target", nil, nil, false, iscsi.LoginNotFound, iscsi.LoginNotFound, 2},
		{"not in the list", &Target{ACL: other}, &Target{ACL: other}, false, iscsi.LoginForbidden, iscsi.LoginForbidden, 2},
		{"CHAP", &Target{CHAP: account}, &Target{CHAP: account}, false, iscsi.LoginAuthFailure, iscsi.LoginAuthFailure, 2},
		{"unconfirmed target", nil, nil, true, iscsi.LoginUnavailable, iscsi.LoginUnavailable, 2},
		{"unconfirmed access list", &Target{ACL: other}, nil, true, iscsi.LoginUnavailable, iscsi.LoginUnavailable, 2},
		{"unconfirmed CHAP", &Target{CHAP: account}, nil, true, iscsi.LoginUnavailable, iscsi.LoginUnavailable, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			var b *bench
			var asked atomic.Int64
			serve := func(v *Target) {
				if b.server.RemoveTarget(testTarget); v != nil {
					b.set(*v)
				}
			}
			b = newServer(t, Config{Current: func(context.Context) error {
				asked.Add(1)
				if c.fails {
					return errors.New("no majority")
				}
				serve(c.after)
				return nil
			}})
			b.address = b.listen(1)
			serve(c.before)
			for _, want := range []iscsi.LoginStatus{c.first, c.second} {
				dial(t, b.address).wantLogin(1, want)
			}
			if asked.Load() != c.asked {
				t.Errorf("the others were asked %d times, want %d", asked.Load(), c.asked)
			}
		})
	}
}

// TestRefusalIsReported checks that a refusal that the administrator can fix is reported once, with the
// initiator, the target, the reason and the advice.
func TestRefusalIsReported(t *testing.T) {
	testenv.SlowRace(t)
	told := make(chan Refusal, 10)
	b := newBench(t, Config{Refused: func(r Refusal) { told <- r }})
	for _, c := range []struct {
		set   Target
		name  string // of the target that is asked for
		as    string
		words []string
	}{
		{Target{}, "iqn.2026-11.petal:tset", "iqn.2026-11.petal:b",
			[]string{"initiator iqn.2026-11.petal:b was", "target iqn.2026-11.petal:tset", "no such target", "`petal target list`"}},
		{Target{ACL: []string{"iqn.2026-11.petal:x"}}, testTarget, "iqn.2026-11.petal:b",
			[]string{"not in the access list", "`petal target acl " + testTarget + " --add iqn.2026-11.petal:b`"}},
		{Target{CHAP: CHAP{User: "u", Secret: "twelve bytes"}}, testTarget, "iqn.2026-11.petal:c",
			[]string{"the target requires CHAP, but the initiator does not offer it", "`petal target chap " + testTarget + "`"}},
	} {
		b.set(c.set)
		for range 2 {
			dial(t, b.address).login(1, "TargetName", c.name, "InitiatorName", c.as)
		}
		r := <-told
		for _, w := range c.words {
			if !strings.Contains(r.Text, w) {
				t.Errorf("%q: want %q", r.Text, w)
			}
		}
		if !strings.HasPrefix(r.Host, "127.") {
			t.Errorf("host %q", r.Host)
		}
	}
	if len(told) > 0 {
		t.Errorf("a repeated attempt was reported too: %+v", <-told)
	}
}
