package transfer

import (
	"testing"

	"golang.org/x/time/rate"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/metatest"
	"petal/tools/testenv"
)

// TestRenameIsSavedAtOnce checks which changes a cluster saves although it has used up its burst.
func TestRenameIsSavedAtOnce(t *testing.T) {
	testenv.PastLoss(t)
	saved := metatest.With(t, metatest.ClusterOf(t, 3), metatest.DiskOf("db", 1, "mirror"), metatest.DiskOf("db-new", 2, "mirror"))
	last := savedIn{state: saved, pace: rate.NewLimiter(rate.Every(settingsPace), 0)}
	remove := meta.Command(&metapb.DeleteDisk{Name: "db"})
	for _, x := range []struct {
		change string
		cmds   []*metapb.Command
		due    bool
	}{
		{"a new disk", []*metapb.Command{metatest.DiskOf("other", 3, "mirror")}, false},
		{"a deletion", []*metapb.Command{remove}, false},
		{"a rename", []*metapb.Command{meta.Command(&metapb.UpdateDisk{Name: "db", Rename: "db-old"})}, true},
		{"a successor", []*metapb.Command{remove, metatest.DiskOf("db", 3, "mirror")}, true},
	} {
		if last.due(metatest.With(t, saved, x.cmds...)) != x.due {
			t.Errorf("%s: want %t", x.change, x.due)
		}
	}
}
