package target

import (
	"net/netip"
	"slices"
	"testing"

	"petal/target/iscsi"
	"petal/target/login"
	"petal/target/lun"
	"petal/tools/testenv"
)

const hostA, hostB, hostC = "iqn.2026-11.host:a", "iqn.2026-11.host:b", "iqn.2026-11.host:c"

func user(name string, initiators ...string) User {
	return User{name, initiators, CHAP{User: "u", Secret: "the secret of " + name}}
}

func mustServe(t *testing.T, v Target) *served {
	t.Helper()
	s, err := newServed(v)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestAccountsOfInitiators(t *testing.T) {
	v := Target{Users: []User{user("db", hostA, hostB), user(hostA, hostA), user("web", hostA, hostB), user("empty")}}
	if why := mustServe(t, v).forbids(hostC, netip.Addr{}); why != whyNoAccount {
		t.Errorf("a host without an account: %q", why)
	}
	v.CHAP = user("").CHAP
	for host, want := range map[string][]string{hostA: {hostA}, hostB: {"db", "web"}, hostC: {""}} {
		var got []string
		for _, c := range mustServe(t, v).accounts(host) {
			got = append(got, c.Account)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s may use %q, want %q", host, got, want)
		}
	}
}

func TestSessionsThatAChangeKeeps(t *testing.T) {
	const none = "-"
	subnet := func(s string) []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix(s)} }
	for _, c := range []struct {
		name, account string // the account with which hostA has logged in
		now           Target
		keeps         bool
	}{
		{"a list of empty groups", none, Target{Closed: true}, false},
		{"its subnet", none, Target{Subnets: subnet("fe80::/64")}, true},
		{"another subnet", none, Target{Subnets: subnet("0.0.0.0/0")}, false},
		{"its portal", none, Target{Offered: func(g uint16) bool { return g == 1 }}, true},
		{"another portal", none, Target{Offered: func(g uint16) bool { return g == 2 }}, false},
		{"the first account", none, Target{Users: []User{user(hostB, hostB)}}, true},
		{"an account of its own", "", Target{CHAP: user("").CHAP, Users: []User{user(hostA, hostA)}}, true},
		{"the target's account is removed", "", Target{Users: []User{user(hostA, hostA)}}, false},
		{"it stays in its group", "web", Target{Users: []User{user("web", hostA)}}, true},
		{"it leaves its group", "web", Target{CHAP: user("").CHAP, Users: []User{user("web", hostB)}}, false},
		{"no CHAP any more", "web", Target{}, true},
	} {
		e := &entry{initiator: hostA, source: netip.MustParseAddr("fe80::1%eth0"), portal: &portal{Portal: Portal{TPGT: 1}}}
		if c.account != none {
			e.account, e.info.User = c.account, "u"
		}
		if got := mustServe(t, c.now).keeps(e); got != c.keeps {
			t.Errorf("%s: the session is kept: %v", c.name, got)
		}
	}
}

func TestOfferedPortals(t *testing.T) {
	b := newBench(t, Config{})
	second := b.listen(2)
	b.server.SetPeers([]Peer{{Node: 2, Portals: []Portal{{Advertise: "127.0.0.9:3260", TPGT: 3}}}})
	offer := func(groups ...uint16) {
		b.set(Target{Offered: func(g uint16) bool { return slices.Contains(groups, g) }})
	}
	i := dial(t, b.address)
	i.wantLogin(1, iscsi.LoginSuccess)
	i.ready()
	for group, want := range map[uint16]string{2: second + ",2", 3: "127.0.0.9:3260,3"} {
		offer(group)
		i.wantGone()
		if got := b.discover(testInitiator)[testTarget]; !slices.Equal(got, []string{want}) {
			t.Errorf("discovery reports %v, want %s", got, want)
		}
		i = dial(t, b.address)
		i.wantLogin(1, iscsi.LoginMovedTemporarily)
		if text, err := i.in.Data(); string(text) != "TargetAddress="+want+"\x00" {
			t.Errorf("redirected with %q, %v; want %s", text, err, want)
		}
	}
	offer(4)
	dial(t, b.address).wantLogin(1, iscsi.LoginUnavailable)
	if got := b.discover(testInitiator); len(got) > 0 {
		t.Errorf("discovery reports %v", got)
	}
}

// TestLoginThatAChangeOvertakes checks that a host cannot hold a login open to get in under rules that have
// since changed.
func TestLoginThatAChangeOvertakes(t *testing.T) {
	testenv.PastLoss(t)
	for name, now := range map[string]Target{"an account": {CHAP: user("").CHAP}, "another host's account": {Users: []User{user(hostB, hostB)}}} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t, Config{})
			i := dial(t, b.address)
			var h iscsi.BHS
			h.Reset(iscsi.OpLoginRequest)
			h.SetImmediate(true)
			l := h.LoginRequest()
			l.SetCSG(iscsi.StageOperational)
			i.send(&h, iscsi.AppendText(nil, []iscsi.Pair{{Key: "InitiatorName", Value: testInitiator}, {Key: "TargetName", Value: testTarget}}))
			if got := i.next().LoginResponse().Status(); got != iscsi.LoginSuccess {
				t.Fatalf("the first step: %v", got)
			}
			b.set(now)
			l.SetTransit(true)
			l.SetNSG(iscsi.StageFullFeature)
			i.send(&h, nil)
			i.wantGone()
		})
	}
}

// TestLUNsChangeWithRights checks that during a change, a host that loses access does not get the new LUN,
// and a host that gains access cannot log in yet.
func TestLUNsChangeWithRights(t *testing.T) {
	testenv.PastLoss(t)
	b := newBench(t, Config{})
	dial(t, b.address).wantLogin(1, iscsi.LoginSuccess)
	e := b.server.sessions.all(func(*entry) bool { return true })[0]
	// This nexus stands for that of the session, which may be gone at any moment.
	x := &connection{portal: e.portal}
	nexus := b.device.Attach(x.nexusConfig(e, &login.Result{Initiator: testInitiator}))
	unit, err := lun.NewUnit(lun.UnitConfig{Disk: b.disk, Reservations: lun.NewMemoryReservations()})
	if err != nil {
		t.Fatal(err)
	}
	err = b.server.ChangeTarget(testTarget, Target{Device: b.device, ACL: []string{"iqn.2026-11.petal:other"}}, func() {
		b.device.SetUnit(1, unit)
		if b.server.mu.TryRLock() {
			b.server.mu.RUnlock()
			t.Error("logins are not blocked during the change")
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	nexus.Manage(lun.AbortTask, 1<<48, func(got lun.Response) {
		if got != lun.LUNDoesNotExist {
			t.Error("the host that lost access has the new LUN")
		}
	})
}
