package change_test

import (
	"testing"

	"petal/cluster/meta/change"
)

// TestVersion checks the names of known and unknown releases.
func TestVersion(t *testing.T) {
	for release, want := range map[uint32]string{1: "pre-0.1", 2: "0.1", 3: "0.2", 4: "0.3", 5: "0.4", 6: "0.5", 9: "post-0.5 (release 9)"} {
		if got := change.Version(release); got != want {
			t.Errorf("release %d is called %q, want %q", release, got, want)
		}
	}
}
