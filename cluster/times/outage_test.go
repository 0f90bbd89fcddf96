package times

import (
	"testing"
	"time"

	"petal/tools/testenv"
)

// TestOutageAtAnyScale checks that errors must last five minutes without a break, however small the time scale is.
func TestOutageAtAnyScale(t *testing.T) {
	testenv.PastLoss(t)
	for _, scale := range []float64{0.1, 1} {
		var o Outage
		for _, c := range []struct {
			minute          time.Duration
			failed, passing bool
		}{{0, true, true}, {4, true, true}, {5, false, false}, {6, true, true}, {10, true, true}, {11, true, false}} {
			if got := o.Passing(c.failed, c.minute*time.Minute, Default().Scale(scale)); got != c.passing {
				t.Errorf("scale %v, %+v: got %t", scale, c, got)
			}
		}
	}
}
