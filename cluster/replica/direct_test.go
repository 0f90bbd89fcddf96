package replica

import (
	"bytes"
	"testing"
	"time"

	"petal/cluster/wire"
	"petal/placement"
)

// TestPartialWriteWaitsForOpenLink checks R10. A new head has a record in doubt and no lease yet, and
// receives a partial write to the same block. The read-modify-write must include that record.
func TestPartialWriteWaitsForOpenLink(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	c := w.chunkOf(0, 0)
	a, b := pattern(1, 4096), pattern(2, 4096)
	w.ok(w.write(w.nodes[0], c, 0, a))
	w.run(10 * time.Millisecond)
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool {
		return m.Kind == wire.LinkControl || m.Kind == wire.Replicate && m.Stamp.Seq > 2 // drop the commit notice
	}
	w.ok(w.write(w.nodes[0], c, 0, b))
	w.nodes[1].noLease = true
	w.run(1990 * time.Millisecond)
	w.nodes[0].stop(true)
	w.exclude(1)
	w.run(300 * time.Millisecond) // its lease has ended, so it cannot open
	w.drop = nil
	small := pattern(3, 512)
	x := w.op(w.nodes[1], Write, c, 1024, 1536)
	fillBuf(w.nodes[1].pool, &x.Op, small)
	w.nodes[1].s.Do(&x.Op)
	w.run(100 * time.Millisecond)
	if x.over {
		t.Fatalf("ended %v without a lease", x.Status)
	}
	w.nodes[1].noLease = false
	w.done(x)
	want := bytes.Clone(b)
	if x.Status != wire.OK { // it timed out; try again
		w.ok(w.write(w.nodes[1], c, 1024, small))
	}
	copy(want[1024:], small)
	w.want(w.nodes[1], c, 0, want)
}

// TestAdmittedOnlyUnderItsVersion checks that an operation is refused if the link's version changes while it
// waits for its block lock. Another head may have performed or canceled it.
func TestAdmittedOnlyUnderItsVersion(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	n, c := w.nodes[0], w.chunkOf(0, 0)
	w.nodes[1].slow = 20 * time.Millisecond
	first := w.write(n, c, 0, pattern(1, 4096))
	second := w.write(n, c, 0, pattern(2, 4096)) // waits for the first
	w.run(time.Millisecond)
	w.link(placement.LinkID{GMap: 1}).config.Ver++
	w.apply()
	w.ok(first) // opening commits it
	w.done(second)
	if second.Status != wire.NotReady {
		t.Errorf("the second ends %v", second.Status)
	}
	w.opened()
	w.want(n, c, 0, pattern(1, 4096))
}

// TestCopyOfABadBlockIsNotOlder checks R4. The head's block is corrupted while the other member does not yet
// know that the latest record is committed. That member must not return the older data.
func TestCopyOfABadBlockIsNotOlder(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	n, c := w.nodes[0], w.chunkOf(0, 0)
	old, a := pattern(1, 65536), pattern(2, 65536)
	w.ok(w.write(n, c, 0, old))
	w.run(10 * time.Millisecond)
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool { return m.Kind == wire.LinkControl }
	w.ok(w.write(n, c, 0, a))
	n.destage()
	n.corrupt(t, a[:512])
	x := w.read(n, c, 0, 4096)
	w.run(20 * time.Millisecond)
	if x.over && x.Status == wire.OK && !bytes.Equal(x.data[:4096], a[:4096]) {
		t.Error("an older block was read")
	}
	w.drop = nil
	w.ok(w.write(n, c, 8192, a[:4096])) // carries the commit notice
	w.done(x)
	if x.Status != wire.OK || !bytes.Equal(x.data[:4096], a[:4096]) {
		t.Errorf("the read ends %v", x.Status)
	}
}
