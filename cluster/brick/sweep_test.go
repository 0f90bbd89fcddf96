package brick

import (
	"slices"
	"testing"
	"testing/synctest"

	"petal/cluster/brick/extent"
)

// TestSweep checks the order in which reads are admitted that arrive while one at slot 50 is in flight.
func TestSweep(t *testing.T) {
	var stream []extent.Slot
	for i := range extent.Slot(sweepPassesMax + 2) {
		stream = append(stream, 60+i)
	}
	for name, c := range map[string]struct{ arrive, want []extent.Slot }{
		"upwards, then from the start": {[]extent.Slot{70, 20, 60, 10, 90, 80}, []extent.Slot{60, 70, 80, 90, 10, 20}},
		"a stream lets the oldest in":  {append([]extent.Slot{10}, stream...), slices.Insert(slices.Clone(stream), sweepPassesMax, 10)},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var s sweep
				var got []extent.Slot
				s.enter(50)
				for _, at := range c.arrive {
					go func() {
						s.enter(at)
						got = append(got, at)
						s.leave(at)
					}()
					synctest.Wait()
				}
				s.leave(50)
				if synctest.Wait(); !slices.Equal(got, c.want) || s.busy {
					t.Errorf("admitted %v, want %v; still busy: %t", got, c.want, s.busy)
				}
			})
		})
	}
}
