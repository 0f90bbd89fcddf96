package times

import (
	"testing"
	"time"
)

// TestAt checks that nodes with different configured scales arrive at the same intervals.
func TestAt(t *testing.T) {
	for _, configured := range []float64{0.1, 0.25, 1, 3, 100} {
		for _, p := range []Permille{MinScale, 333, 1000, 7001, MaxScale} {
			if got, want := Default().Scale(configured).At(p), Default().At(p); got != want || got.Check() != nil {
				t.Errorf("%v at %v: %+v, want %+v: %v", configured, p, got, want, got.Check())
			}
		}
	}
}

// TestFollower checks that a node remembers operations for longer before it sends them for longer (R12), and
// that a larger scale does not revive an operation that was too old (R13).
func TestFollower(t *testing.T) {
	const s = time.Second
	f := NewFollower(Default())
	f.Follow(Scales{Current: 1000, Next: 50_000}, 90*s)
	if f.Current() != Default() || f.Longest().Lease != 100*s {
		t.Errorf("while the scale is prepared: %+v, at most %+v", f.Current(), f.Longest())
	}
	f.Follow(Scales{Current: 50_000, Former: 1000}, 100*s)
	if now := f.Current(); now.Lease != 100*s || now.Renewal != Default().Renewal {
		t.Errorf("while short leases may exist: %+v", now)
	}
	if !f.TooOld(20*s, 110*s) || f.TooOld(10*s, 110*s) || !f.TooOld(51*s, 200*s) {
		t.Error("after the change, the wrong operations are too old")
	}
	f.Follow(Scales{Current: 1000, Former: 50_000}, 300*s)
	if now := f.Current(); now.Lease != 2*s || now.Guard < 100*s || f.Longest().Lease != 100*s {
		t.Errorf("while long leases may exist: %+v, at most %+v", now, f.Longest())
	}
}
