package snapshot

import (
	"testing"
	"time"
)

// TestDriveErrorsMustLast checks that each block waits separately, and that a failure long ago does not count.
func TestDriveErrorsMustLast(t *testing.T) {
	var x driveErrors
	for _, c := range []struct {
		off    uint64
		minute time.Duration
		want   bool
	}{{0, 0, false}, {0, 4, false}, {4096, 5, false}, {0, 5, true}, {4096, 100, false}, {4096, 105, true}} {
		if got := x.lasted(failingBlock{1, c.off}, c.minute*time.Minute, 5*time.Minute); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
