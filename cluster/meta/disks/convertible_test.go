package disks_test

import (
	"errors"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/tools/testenv"
)

// TestConversionSparesHiddenData checks that a conversion is refused while a gap may hide an outdated copy, although no copy is kept.
func TestConversionSparesHiddenData(t *testing.T) {
	testenv.PastLoss(t)
	for scheme, hides := range map[string]bool{"stripe": false, "mirror": true} {
		create := DiskOf("data", 1, scheme)
		create.GetCreateDisk().Links, create.GetCreateDisk().Size = 8, 1<<30
		s := MustCut(t, With(t, withBrickIDs(t), create), "data", &metapb.CutDisk{Snapshot: "s"}, 1)
		s = With(t, s, giveUpKeeping(2, 3))
		s = With(t, s, meta.Command(layout.ReleaseKept(s.Kept())))
		check := func(when string, refused bool) {
			t.Helper()
			if err := s.CheckConvertible(s.Disk("data")); errors.Is(err, change.ErrInUse) != refused {
				t.Errorf("%s, %s: %v", scheme, when, err)
			}
		}
		check("after the loss", hides)
		s = With(t, s, meta.Command(&metapb.UpdateDisk{Name: "data", ClearLoss: true}))
		check("with a gap only in the snapshot", hides)
		s = With(t, s, meta.Command(&metapb.DeleteSnapshot{Disk: "data", Name: "s"}))
		check("without a gap", false)
	}
}
