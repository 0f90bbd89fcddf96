package badsector

import (
	"testing"
	"time"

	"petal/placement"
	"petal/tools/testenv"
)

// TestErrorsMustLast checks which blocks count as bad sectors after a series of attempts. The patience is 10 minutes.
func TestErrorsMustLast(t *testing.T) {
	testenv.PastLoss(t)
	type attempt struct {
		minute       time.Duration
		contents     int
		failed, read placement.Mask
	}
	var nineMinutes []attempt
	for minute := range time.Duration(10) {
		nineMinutes = append(nineMinutes, attempt{minute: minute, failed: 0b01})
	}
	for name, c := range map[string]struct {
		before, then []attempt
		want         placement.Mask
	}{
		"nine minutes":      {nineMinutes, nil, 0},
		"ten minutes":       {nineMinutes, []attempt{{minute: 10, failed: 0b01}}, 0b01},
		"a new neighbour":   {nineMinutes, []attempt{{minute: 10, failed: 0b11}}, 0b01},
		"a read neighbour":  {nineMinutes, []attempt{{minute: 10, read: 0b10, failed: 0b01}}, 0b01},
		"a read in between": {nineMinutes, []attempt{{minute: 9, failed: 0b10}, {minute: 10, read: 0b01, failed: 0b01}}, 0},
		"other contents":    {nineMinutes, []attempt{{minute: 10, contents: 1, failed: 0b01}}, 0},
		"days later":        {nineMinutes, []attempt{{minute: 3000, failed: 0b01}}, 0},
		"two short outages": {nil, []attempt{{minute: 0, failed: 0b01}, {minute: 30, failed: 0b01}}, 0},
	} {
		var x Errors
		var got placement.Mask
		for _, list := range [][]attempt{c.before, c.then} {
			for _, a := range list {
				x.End(placement.Key{}, a.read)
				got = x.Lasting(placement.Key{}, a.contents, a.failed, a.minute*time.Minute, 10*time.Minute)
			}
		}
		if got != c.want {
			t.Errorf("%s: the bad sectors are %#b, and should be %#b", name, got, c.want)
		}
	}
}

// TestFullTable checks that the errors of abandoned work keep others from being timed only for a while.
func TestFullTable(t *testing.T) {
	var x Errors
	for chunk := range placement.Chunk(chunksMax) {
		x.Lasting(placement.Key{Chunk: chunk}, nil, 1, 0, time.Minute)
	}
	now := time.Duration(0)
	for ; x.Lasting(placement.Key{Chunk: chunksMax}, nil, 1, now, 8*time.Minute) == 0; now += time.Minute {
		if len(x.chunks) > chunksMax || now > 2*time.Hour {
			t.Fatalf("after %v, %d chunks are timed, and the new one has not lasted", now, len(x.chunks))
		}
	}
}
