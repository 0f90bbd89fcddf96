package brick

import (
	"slices"
	"testing"
	"testing/synctest"
)

// TestSweep checks the order in which reads are admitted that arrive while one at slot 50 is in flight.
func TestSweep(t *testing.T) {
	var stream []slot
	for i := range slot(sweepPassesMax + 2) {
		stream = append(stream, 60+i)
	}
	for name, c := range map[string]struct{ arrive, want []slot }{
		"upwards, then from the start": {[]slot{70, 20, 60, 10, 90, 80}, []slot{60, 70, 80, 90, 10, 20}},
		"a stream lets the oldest in":  {append([]slot{10}, stream...), slices.Insert(slices.Clone(stream), sweepPassesMax, 10)},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var s sweep
				var got []slot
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
