package export

import "testing"

type reach struct {
	leased bool
	cutOff []string
}

// TestServes checks that a node accepts no hosts without a lease, or while it is partly isolated.
func TestServes(t *testing.T) {
	for want, nodes := range map[bool][]reach{
		true:  {{leased: true}},
		false: {{}, {leased: true, cutOff: []string{"n2"}}, {cutOff: []string{"n2"}}},
	} {
		for _, n := range nodes {
			if got := serves(n.leased, n.cutOff); got != want {
				t.Errorf("%+v: %t", n, got)
			}
		}
	}
}
