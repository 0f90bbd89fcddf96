package health

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
)

// TestLossDuringUpgrade checks that the status warns of a backed-up disk with a loss while older nodes may delete backups.
func TestLossDuringUpgrade(t *testing.T) {
	for release, want := range map[uint32]bool{4: true, 5: false} {
		synctest.Test(t, func(t *testing.T) {
			agree := agreeingAt(t, release)
			s := agree(meta.Command(&metapb.Start{Node: 1, Release: release}), create("one", 1, "stripe"))
			disk, plan := s.Disk("one").ID, meta.ID{9}
			warns := func(s *meta.State) bool {
				return strings.Contains(fmt.Sprint(Problems(s, Facts{Self: 1, Cluster: working})), "let its last whole backup expire")
			}
			whole := agree(meta.Command((&plans.BackupStore{Name: "nas", URL: "s3://b", Recipients: []string{"age1"}, Secrets: []byte("x")}).Command(nil)),
				meta.Command(&metapb.BackupPlan{Id: plan[:], Store: "nas", EveryS: 3600, KeepS: 86400, Disks: [][]byte{disk[:]}}))
			lossy := agree(meta.Command(&metapb.Note{Kind: "loss", Text: "lost", Lost: []*metapb.SeenLink{{Gmap: s.Links()[0].GMap}}}))
			if warns(whole) || warns(lossy) != want {
				t.Errorf("release %d warns before the loss: %t, and after it: %t", release, warns(whole), warns(lossy))
			}
		})
	}
}
