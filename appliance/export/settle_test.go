package export

import (
	"testing"
	"time"

	"petal/cluster"
)

// TestSettleOutwaitsOrphans takes a disk from its hosts at a node that has recently been without a lease. No command is in
// flight there, but heads may still accept the writes that the node had sent.
func TestSettleOutwaitsOrphans(t *testing.T) {
	const name = "iqn.2026-11.petal:data"
	e, _ := exporting(t)
	if _, err := e.node.CreateDisk(t.Context(), cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512, Target: name}); err != nil {
		t.Fatal(err)
	}
	e.Apply(e.node.State())
	if err := e.node.Targets.UnmapLUN(t.Context(), name, 0, true); err != nil {
		t.Fatal(err)
	}
	expiry := time.Now().Add(300 * time.Millisecond)
	e.lapsed.Store(new(expiry.Add(-e.node.Times().Longest().Admission)))
	e.Apply(e.node.State())
	if err := e.AwaitSettled(t.Context()); err != nil || time.Now().Before(expiry) {
		t.Errorf("the state is settled %v before the orphans expire: %v", time.Until(expiry), err)
	}
}
