package integration

import (
	"slices"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// TestDoctor checks that all nodes examine their machines, and that a node which is gone is named.
func TestDoctor(t *testing.T) {
	testenv.Long(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "64MiB", "--unsupervised")
	d.awaitHealthy()
	reporters := func(code string) (nodes []string) {
		result, err := d.client().Doctor(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range slices.DeleteFunc(result.Findings, func(f api.Condition) bool { return f.Code != code }) {
			nodes = append(nodes, f.Subject.Name)
		}
		return nodes
	}
	eventually(t, healLimit, "a finding of each node", func() bool { return slices.Equal(reporters("portal-on-loopback"), []string{"n1", "n2", "n3"}) })
	if nodes := reporters("port-unreachable"); len(nodes) > 0 {
		t.Errorf("%v cannot reach a node, although all are up", nodes)
	}
	d.play("kill", 3)
	eventually(t, healLimit, "the loss of n3", func() bool { return slices.Equal(reporters("port-unreachable"), []string{"n1", "n2"}) })
	t.Log(d.petal("doctor").stdout)
	if nodes := reporters("not-checked"); !slices.Contains(nodes, "n3") {
		t.Errorf("only %v were not checked", nodes)
	}
}
