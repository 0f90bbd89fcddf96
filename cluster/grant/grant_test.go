package grant

import (
	"testing"

	"petal/tools/testenv"
)

// TestRenewed checks that only a sender who knew a secret can replace it, and that it gains nothing else.
func TestRenewed(t *testing.T) {
	testenv.PastLoss(t)
	old, next := Account{User: "web", Secret: "old"}, Account{User: "web", Secret: "next"}
	stored := &Rules{Initiators: []string{"a", "b"}, Accounts: map[string]Account{"a": old, "b": old}}
	proof := []Digest{DigestOf("old")}
	for name, c := range map[string]struct {
		replaced    []Digest
		newer, want *Rules
	}{
		"no proof": {[]Digest{DigestOf("guess")}, &Rules{Accounts: map[string]Account{"a": next}}, nil},
		"renewed": {proof, &Rules{Initiators: []string{"a", "c"}, Accounts: map[string]Account{"a": next, "c": next, "": next}},
			&Rules{Initiators: stored.Initiators, Accounts: map[string]Account{"a": next}}},
		"no account left": {proof, nil, &Rules{Initiators: stored.Initiators, Closed: true}},
	} {
		if got := stored.Renewed(c.replaced, c.newer); !got.Equal(c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
