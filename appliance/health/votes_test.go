package health

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
)

// TestVotes checks that the loss of the majority counts as a risk even where no copy is at risk.
func TestVotes(t *testing.T) {
	voters := func(down string, names ...string) (out []voteView) {
		for _, n := range names {
			out = append(out, voteView{name: n, down: strings.Contains(down, n)})
		}
		return out
	}
	aside := voteView{name: "n3", down: true, aside: true}
	for _, c := range []struct {
		name    string
		votes   []voteView
		others  bool
		risks   string
		problem string
	}{
		{"all up", voters("", "n1", "n2", "n3"), true, "n2 25 lost", ""},
		{"alone", nil, false, "n2 25 lost", ""},
		{"one voter down", voters("n3", "n1", "n2", "n3"), true, "n1 100 majority; n2 100 majority lost",
			"or wait: when a voter has been down for 5m0s, another node takes over its vote"},
		{"no node to replace it", voters("n3", "n1", "n2", "n3"), false, "n1 100 majority; n2 100 majority lost",
			"only 2 of the 3 voters are up: the loss of n1 or n2"},
		{"one of five down", voters("n3", "n1", "n2", "n3", "n4", "n5"), true, "n2 25 lost", ""},
		{"one voter", voters("", "n1"), true, "n1 100 majority; n2 25 lost", "only n1 is a voter"},
		{"one set aside", append(voters("", "n1", "n2"), aside), true, "n1 100 majority; n2 100 majority lost", "the loss of n1 or n2"},
		{"one set aside and one down", append(voters("n2", "n1", "n2"), aside), true, "n1 100 majority; n2 25 lost; n3 100 majority", ""},
		{"no majority", voters("n2 n3", "n1", "n2", "n3"), true, "n2 25 lost", ""},
	} {
		var got []string
		for _, r := range withVotes([]api.Risk{{Node: "n2", Percent: 25, Lost: true}}, c.votes) {
			s := fmt.Sprintf("%s %d", r.Node, r.Percent)
			if r.Majority {
				s += " majority"
			}
			if r.Lost {
				s += " lost"
			}
			got = append(got, s)
		}
		if s := strings.Join(got, "; "); s != c.risks {
			t.Errorf("%s: risks %q, want %q", c.name, s, c.risks)
		}
		switch s := strings.Trim(fmt.Sprint(voteRisk(c.votes, 5*time.Minute, c.others)), "[]"); {
		case (s == "") != (c.problem == ""), !strings.Contains(s, c.problem):
			t.Errorf("%s: problem %q, want %q", c.name, s, c.problem)
		case !c.others && strings.Contains(s, "or wait"):
			t.Errorf("%s: no other node could vote: %q", c.name, s)
		}
	}
}
