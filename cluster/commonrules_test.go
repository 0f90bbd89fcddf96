package cluster

import (
	"net/netip"
	"testing"

	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/placement"
	"petal/tools/testenv"
)

func TestNarrowedBy(t *testing.T) {
	testenv.PastLoss(t)
	const a, b, c = "iqn.2026-11.test:a", "iqn.2026-11.test:b", "iqn.2026-11.test:c"
	hosts := func(names ...string) *grant.Rules { return &grant.Rules{Initiators: names} }
	nodes := func(ids ...placement.NodeID) *grant.Rules { return &grant.Rules{Nodes: ids} }
	subnet := func(text string) *grant.Rules {
		return &grant.Rules{Subnets: []netip.Prefix{netip.MustParsePrefix(text)}}
	}
	accounts := func(user string, owners ...string) *grant.Rules {
		g := &grant.Rules{Accounts: map[string]grant.Account{}}
		for _, who := range owners {
			g.Accounts[who] = grant.Account{User: user}
		}
		return g
	}
	onlyA := func(g *grant.Rules) *grant.Rules { g.Initiators = []string{a}; return g }
	for _, x := range []struct{ earlier, present, want *grant.Rules }{
		{hosts(), hosts(a), hosts(a)},
		{hosts(a), hosts(), hosts(a)},
		{hosts(a, b), hosts(b, c), hosts(b)},
		{hosts(a), hosts(c), nil},
		{hosts(a), &grant.Rules{Closed: true}, nil},
		{subnet("10.1.2.0/24"), subnet("10.0.0.0/8"), subnet("10.1.2.0/24")},
		{subnet("10.0.0.0/8"), subnet("10.1.2.0/24"), subnet("10.1.2.0/24")},
		{subnet("10.1.2.0/24"), subnet("10.1.3.0/24"), nil},
		{nodes(1, 2), nodes(2, 3), nodes(2)},
		{nodes(1), nodes(3), nil},
		{accounts("old", a), hosts(), accounts("old", a)},
		{accounts("old", a, b), accounts("new", "", b, c), accounts("new", b)},
		{accounts("old", ""), accounts("old", "", a), accounts("old", "")},
		{accounts("old", ""), accounts("new", "", a), nil},
		{onlyA(accounts("old", "")), accounts("new", ""), onlyA(accounts("new", ""))},
		{accounts("old", a), accounts("new", c), nil},
	} {
		if got := Narrowed(new(meta.State), x.present, x.earlier); !got.Equal(x.want) {
			t.Errorf("%+v, narrowed by %+v, is %+v", x.present, x.earlier, got)
		}
	}
}
