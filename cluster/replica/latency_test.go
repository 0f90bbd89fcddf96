package replica

import (
	"testing"
	"time"

	"petal/placement"
)

// TestSlowDiskIsNoticed checks that a drive that takes longer than Times.Complain per record is reported as
// slow, by its own node and by the node that replicates to it. Healthy drives must not be reported.
func TestSlowDiskIsNoticed(t *testing.T) {
	for _, slow := range []time.Duration{0, 2600 * time.Millisecond} {
		w := newWorld(t, 1, 3, placement.Mirror)
		w.opened()
		w.nodes[1].slow = slow
		for i := range 800 {
			n := w.nodes[i%3]
			for p := range uint32(3) {
				c := w.chunkOf(p, i%20)
				if w.head(c) == n {
					w.write(n, c, uint32(i%16)*4096, pattern(byte(i), 4096))
				}
			}
			w.run(50 * time.Millisecond)
		}
		voices := map[[2]placement.NodeID]bool{} // reporter and subject
		for _, p := range w.asked {
			if p.Kind == Slow {
				nodes := w.gmap.Members(p.Link.Position)
				voices[[2]placement.NodeID{0, nodes[p.Member]}] = true
			}
		}
		for id := placement.NodeID(1); id <= 3; id++ {
			if got, want := voices[[2]placement.NodeID{0, id}], slow > 0 && id == 2; got != want {
				t.Errorf("a disk step takes %v: node %d is called slow: %t", slow, id, got)
			}
		}
		w.nodes[1].slow = 0
		w.run(20 * time.Second)
	}
}

// TestSlowDiskIsNotLetIn checks that a member with a slow drive does not ask to rejoin until the drive
// recovers. Otherwise every write at the head would wait for it.
func TestSlowDiskIsNotLetIn(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	n, c := w.nodes[1], w.chunkOf(0, 0)
	w.ok(w.write(w.nodes[0], c, 0, pattern(1, 4096)))
	n.stop(true)
	w.exclude(n.id)
	w.opened()
	w.ok(w.write(w.nodes[0], c, 0, pattern(2, 4096)))
	n.slow = 600 * time.Millisecond
	n.start()
	for i := range 100 {
		x := w.write(w.nodes[0], c, 0, pattern(byte(i), 4096))
		w.until("the head does not wait", 400*time.Millisecond, func() bool { return x.over })
		w.ok(x)
		w.run(100 * time.Millisecond)
	}
	if w.link(link10).config.InSync.Len() != 1 {
		t.Error("it is let in")
	}
	n.slow = 0
	w.healed()
	w.same()
}
