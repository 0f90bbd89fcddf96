package transfer

import (
	"strings"
	"testing"

	"petal/cluster"
	"petal/cluster/meta/disks"
	"petal/tools/testenv"
)

// TestReplicaKeepsLastWhole checks that the last whole snapshot is needed for as long as later ones have lost data.
func TestReplicaKeepsLastWhole(t *testing.T) {
	testenv.PastLoss(t)
	ctx, node := t.Context(), loneNode(t)
	d := must(node.CreateDisk(ctx, cluster.DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 512}))
	for _, step := range []struct{ name, needed string }{
		{"a", "a"}, {"b", "b"}, {"lost1", "b lost1"}, {"lost2", "b lost2"}, {"c", "b lost2 c"},
	} {
		labels := []string{disks.ReceivedLabel + step.name}
		if strings.HasPrefix(step.name, "lost") {
			labels = append(labels, lossLabel)
		}
		s := must(node.Snapshots().Take(ctx, []cluster.CutDisk{{Disk: "data", Snapshot: step.name}}, labels))
		var needed []string
		for _, x := range s.Snapshots(d.ID) {
			if neededBy(s, s.DiskByID(d.ID))(x) {
				needed = append(needed, x.Name)
			}
		}
		if got := strings.Join(needed, " "); got != step.needed {
			t.Errorf("after snapshot %s, the needed ones are %q, want %q", step.name, got, step.needed)
		}
	}
}
