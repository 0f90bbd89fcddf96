package peer

import (
	"math/rand/v2"
	"testing"
	"time"
)

// TestAgeIsNeverTooLow checks that the age is an upper bound with maximum clock drift and arbitrary delays,
// and that it is close when delays are small.
func TestAgeIsNeverTooLow(t *testing.T) {
	for seed := range uint64(200) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		// The peer's clock runs at rate times ours, and reads off at our time 0.
		rate := 1 + (rnd.Float64()-0.5)*2*0.0199
		off := time.Duration(rnd.Int64N(int64(100 * time.Hour)))
		theirs := func(ours time.Duration) time.Duration {
			return (off + time.Duration(float64(ours)*rate)).Truncate(time.Microsecond)
		}
		delay := func() time.Duration { return time.Duration(rnd.ExpFloat64() * float64(3*time.Millisecond)) }
		var o offsets
		now := time.Hour
		if got := o.age(theirs(now), now); got < time.Hour {
			t.Fatalf("age %v, but nothing is known", got)
		}
		worst := time.Duration(0)
		for range 500 {
			now += 250 * time.Millisecond
			there := now + delay()
			back := there + delay()
			o.sample(now.Truncate(time.Microsecond), theirs(there), back)
			sent := back + time.Duration(rnd.Int64N(int64(200*time.Millisecond)))
			took := delay()
			got := o.age(theirs(sent), sent+took)
			if got < took {
				t.Fatalf("seed %d: took %v, age %v", seed, took, got)
			}
			worst = max(worst, got-took)
		}
		if worst > 60*time.Millisecond {
			t.Errorf("seed %d: %v too old at worst", seed, worst)
		}
	}
}

// TestAgeOfAQueue checks that messages are recognized as late for as long as all of them are delayed. An
// estimate based on the smallest observed delay would fail this.
func TestAgeOfAQueue(t *testing.T) {
	var o offsets
	now := time.Duration(0)
	o.sample(now, now, now+time.Millisecond)
	for range 1000 { // 250 s during which every message from the peer takes 3 s
		now += 250 * time.Millisecond
		o.sample(now, now, now+3*time.Second)
		if got := o.age(now, now+3*time.Second); got < 3*time.Second || got > 3100*time.Millisecond {
			t.Fatalf("after %v: age %v", now, got)
		}
	}
}

func TestAgeAroundTheWrap(t *testing.T) {
	for _, theirs := range []time.Duration{micros48 - time.Second, 0, 5 * time.Second, micros48 / 2} {
		var o offsets
		o.sample(10*time.Second, (theirs)%micros48, 10*time.Second)
		sent := (theirs + 2*time.Second) % micros48
		if got := o.age(sent, 13*time.Second); got < time.Second || got > 1100*time.Millisecond {
			t.Errorf("peer's clock at %v: age %v, want a second", theirs, got)
		}
	}
}
