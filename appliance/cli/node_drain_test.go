package cli

import (
	"strings"
	"testing"

	"petal/tools/testenv"
)

// TestDrainKnowsOlderCopies checks that a drained node is not called safe to switch off while it can repair lost blocks.
func TestDrainKnowsOlderCopies(t *testing.T) {
	testenv.PastLoss(t)
	for _, c := range []struct {
		node   string
		status int
		says   string
	}{
		{`"state":"up"`, exitOK, "safe to switch off"},
		{`"state":"up","older_copies":true`, exitRefused, "keeps an older copy of lost data"},
		{`"state":"down","older_copies":true`, exitOK, "removing it gives up its older copy of lost data"},
	} {
		inVirtualTime(t, func(t *testing.T) {
			var out strings.Builder
			node := phases(map[string]string{"/v1/nodes": `[{"name":"n3","draining":true,` + c.node + `}]`})
			status := RunAt(node, strings.Fields("petal node drain n3 --wait"), nil, &out, &out)
			if status != c.status || !strings.Contains(out.String(), c.says) {
				t.Errorf("%s: exit status %d; want %d and %q\n%s", c.node, status, c.status, c.says, &out)
			}
		})
	}
}
