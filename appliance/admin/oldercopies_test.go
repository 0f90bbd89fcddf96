package admin

import (
	"testing"

	"petal/tools/testenv"
)

// TestNodeShowsOlderCopies checks the fact on which the end of a drain relies.
func TestNodeShowsOlderCopies(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	x := newTwoDrives(t)
	shows := func() bool {
		nodes, err := x.api.Nodes(t.Context())
		succeeds(t)(nil, err)
		return nodes[0].OlderCopies
	}
	before := shows()
	if x.giveUpSecond(); before || !shows() {
		t.Errorf("the node shows older copies: %t before the loss, and %t after it", before, shows())
	}
}
