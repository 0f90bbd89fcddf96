package layout_test

import (
	"testing"

	"petal/cluster/meta/change"
	. "petal/cluster/meta/metatest"
)

// TestSkippedRelease checks that a cluster of release 2 starts with this program on all nodes,
// and reaches this release when the nodes are restarted.
func TestSkippedRelease(t *testing.T) {
	s := AtRelease(ClusterOf(t, 3), 2)
	for want := uint32(3); want <= change.Release; want++ {
		for _, v := range s.Nodes() {
			s = With(t, s, startOf(int(v.ID), s.ReleaseToAnnounce(v.ID)))
		}
		if got := s.Release(); got < want {
			t.Fatalf("the cluster has release %d, want %d", got, want)
		}
	}
}

// TestOlderNodeStaysOut checks that an upgraded cluster takes no node that would misread its log.
func TestOlderNodeStaysOut(t *testing.T) {
	s, older := ClusterOf(t, 2), JoinCmd("n3", nil)
	older.GetJoin().Release = change.Release - 1
	Refused(t, s, older, change.ErrInvalid, "upgrade it")
	Refused(t, s, startOf(2, change.Release-1), change.ErrInvalid, "upgrade it")
	With(t, AtRelease(s, change.Release-1), startOf(1, change.Release), older, startOf(1, change.Release-1))
}
