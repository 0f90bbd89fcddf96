package volume

import (
	"testing"
	"time"

	"petal/cluster/replica"
	"petal/cluster/volume/volumetest"
	"petal/cluster/wire"
	"petal/placement"
)

// TestSecondAttemptSaysSoHere checks R12: every attempt after the first sets Again, however the previous one
// ended. Only then does a head check whether the op already took effect.

func TestSecondAttemptSaysSoHere(t *testing.T) {
	for _, st := range []wire.Status{wire.NotReady, wire.NoLease, wire.Redirect, wire.Failed} {
		b := newBench(t, placement.Mirror, 1, 2, 3)
		var said []bool
		b.local.answer = func(op *replica.Op) wire.Status {
			if said = append(said, op.Again); len(said) == 1 {
				return st
			}
			return wire.OK
		}
		ch := volumetest.Write(b.v, b.chunkAt(1), volumetest.Pattern(1, 4096), false)
		b.run(time.Second)
		if err := result(b, ch); err != nil || len(said) != 2 || said[0] || !said[1] {
			t.Errorf("%v: ends %v; attempts said %v", st, err, said)
		}
	}
}

func TestSecondAttemptSaysSoElsewhere(t *testing.T) {
	b := newBench(t, placement.Mirror, 2, 3, 4)
	var said []uint16
	b.node[2] = func(m *wire.Message) *wire.Message {
		if said = append(said, uint16(m.Code)); len(said) == 1 {
			return nil // the op may have been performed before the connection broke
		}
		return status(wire.OK)(m)
	}
	ch := volumetest.Write(b.v, b.chunkAt(2), volumetest.Pattern(1, 4096), false)
	b.run(time.Millisecond)
	b.c.Down(2)
	b.c.Up(2)
	b.run(100 * time.Millisecond)
	if err := result(b, ch); err != nil || len(said) != 2 || said[0] != 0 || said[1] != replica.CodeAgain {
		t.Errorf("ends %v; attempts said %v", err, said)
	}
}
