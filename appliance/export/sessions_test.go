package export

import (
	"maps"
	"strings"
	"testing"

	"petal/cluster"
	"petal/cluster/meta/change"
	"petal/target/initiator"
	"petal/tools/testenv"
)

// TestLostHostIsCounted uses the longest name of a target, because the keys of its absent hosts must reach other nodes too.
func TestLostHostIsCounted(t *testing.T) {
	testenv.PastLoss(t)
	e, portal := exporting(t)
	name := ("iqn.2026-11.petal:" + strings.Repeat("x", change.MaxTargetName))[:change.MaxTargetName]
	if _, err := e.node.CreateDisk(t.Context(), cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512, Target: name}); err != nil {
		t.Fatal(err)
	}
	e.Apply(e.node.State())
	s, err := initiator.Dial(t.Context(), initiator.URL{Host: portal, Target: name}, initiator.Options{})
	if err != nil {
		t.Fatal(err)
	}
	s.Close()
	e.server.Close() // waits for the end of the session
	want := map[string]int{("!" + name)[:len(name)]: 1, ("!!" + name)[:len(name)]: 1}
	if got := e.SessionCounts(); !maps.Equal(got, want) {
		t.Errorf("the counts are %v, want %v", got, want)
	}
}
