package meta

import "testing"

// atRelease returns a copy of s in which every member runs an older release.
func atRelease(s *State, release uint32) *State {
	s = s.clone()
	for id, v := range s.nodes {
		older := *v
		older.Release = release
		s.nodes[id] = &older
	}
	return s
}

// TestSkippedRelease checks that a cluster of release 2 starts with this program on all nodes,
// and reaches this release when the nodes are restarted.
func TestSkippedRelease(t *testing.T) {
	s := atRelease(clusterOf(t, 3), 2)
	for want := uint32(3); want <= Release; want++ {
		for _, v := range s.Nodes() {
			s = s.with(t, startOf(int(v.ID), s.ReleaseToAnnounce(v.ID)))
		}
		if got := s.Release(); got < want {
			t.Fatalf("the cluster has release %d, want %d", got, want)
		}
	}
}

// TestOlderNodeStaysOut checks that an upgraded cluster takes no node that would misread its log.
func TestOlderNodeStaysOut(t *testing.T) {
	s, older := clusterOf(t, 2), join("n3", nil)
	older.GetJoin().Release = Release - 1
	refused(t, s, older, ErrInvalid, "upgrade it")
	refused(t, s, startOf(2, Release-1), ErrInvalid, "upgrade it")
	atRelease(s, Release-1).with(t, startOf(1, Release), older, startOf(1, Release-1))
}
