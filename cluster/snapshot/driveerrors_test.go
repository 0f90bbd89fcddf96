package snapshot

import (
	"testing"
	"time"

	"petal/cluster/times"
)

// TestDriveErrorsMustLast checks that each run waits separately, and that a failure does not count if it was long ago,
// affected fewer blocks, or was followed by a successful read.
func TestDriveErrorsMustLast(t *testing.T) {
	var x driveErrors
	for _, c := range []struct {
		off, bytes uint64 // 0 bytes stands for a successful read
		minute     time.Duration
		passing    bool
	}{
		{0, 4096, 0, true}, {0, 4096, 4, true}, {4096, 4096, 5, true}, {0, 4096, 5, false},
		{4096, 4096, 100, true}, {4096, 8192, 105, true}, {4096, 4096, 110, false},
		{4096, 4096, 120, true}, {0, 0, 121, false}, {4096, 4096, 125, true},
	} {
		if c.bytes == 0 {
			x.ended(failingBlock{1, c.off}, 8192)
		} else if got := x.passing(failingBlock{1, c.off}, c.bytes, c.minute*time.Minute, times.Default()); got != c.passing {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
