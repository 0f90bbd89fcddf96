package volume

import (
	"errors"
	"testing"
	"time"

	"petal/cluster/volume/volumetest"
	"petal/cluster/wire"
	"petal/placement"
)

// TestCutOff checks a command that needs nodes which are up but unreachable from this node. It must close the
// session so that the initiator switches nodes; BUSY would make the initiator retry here forever. While those
// nodes may still turn out to be dead the result is BUSY, because no other node could do better.
func TestCutOff(t *testing.T) {
	const down, up = false, true
	for _, c := range []struct {
		name   string
		live   []placement.NodeID
		two    bool          // whether node 2, the head, is reachable
		three  bool          // the same for node 3, which has the other copy
		since  time.Duration // how long before the command this state began
		read   bool
		cutOff bool
	}{
		{"the head lives", []placement.NodeID{2, 3}, down, up, time.Minute, false, true},
		{"the head lives, and was lost with the command on its way", []placement.NodeID{2, 3}, down, up, 0, false, true},
		{"the head was lost a moment ago", []placement.NodeID{2, 3}, down, up, -2 * time.Second, false, false},
		{"nobody lives", nil, down, down, time.Minute, false, false},
		{"the other copy lives", []placement.NodeID{3}, down, up, time.Minute, false, false},
		{"the head is there and busy", []placement.NodeID{2, 3}, up, down, time.Minute, false, false},
		{"a read, both live", []placement.NodeID{2, 3}, down, down, time.Minute, true, true},
		{"a read, one lives", []placement.NodeID{3}, down, down, time.Minute, true, true},
		{"a read, none lives", nil, down, down, time.Minute, true, false},
		{"a read, one is there and busy", []placement.NodeID{2, 3}, down, up, time.Minute, true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := newBench(t, placement.Mirror, 2, 3, 4)
			b.c.copies.setLive(c.live, b.clock.now-time.Minute)
			b.node[2], b.node[3] = status(wire.TooOld), status(wire.TooOld)
			set := func(id placement.NodeID, up bool) {
				if !up {
					b.down[id] = true
					b.c.Down(id)
				}
			}
			lose := func() { set(2, c.two); set(3, c.three) }
			if c.since >= 0 {
				lose()
				b.run(c.since)
			}
			var err error
			began := b.clock.now
			wait := func() { b.run(b.c.times.Current().Command - (b.clock.now - began)) }
			at := b.chunkAt(2)
			if c.read {
				ch := volumetest.Read(b.v, at, 4096)
				wait()
				err = result(b, ch).Err
			} else {
				ch := volumetest.Write(b.v, at, volumetest.Pattern(1, 4096), false)
				if c.since < 0 {
					b.run(-c.since)
					lose()
				}
				wait()
				err = result(b, ch)
			}
			if c.cutOff && !errors.Is(err, errIsolated) || !c.cutOff && !errors.Is(err, ErrBusy) {
				t.Error(err)
			}
		})
	}
}
