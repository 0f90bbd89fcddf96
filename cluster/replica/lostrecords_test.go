package replica

import (
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/placement"
	"petal/tools/testenv"
)

// These tests check R11: when the link opens, a member recovers the committed records that it has lost, even
// if the other members have destaged them and dropped them from their journals.

// back restarts a node on an earlier image of its drive, as if the end of its journal were corrupt.
func (n *node) back(image *brick.Disk) {
	n.stop(true)
	n.disk = image
}

// forgetJournal destages everything, and then writes until the earlier records have left the journal.
func (n *node) forgetJournal() {
	w := n.w
	w.t.Helper()
	c := w.chunkOf(0, 7)
	data := pattern(9, 4096)
	for range 8 {
		var all []*try
		for i := range 400 {
			all = append(all, w.write(w.nodes[0], c+placement.Chunk(i)*placement.Buckets, 0, data))
		}
		w.done(all...)
		w.run(20 * time.Millisecond)
		for _, n := range w.nodes {
			if n.alive {
				n.destage()
			}
		}
	}
}

// restartAll starts the nodes that are down, and waits until all copies are equal.
func (w *world) restartAll() {
	w.t.Helper()
	for _, n := range w.nodes {
		if !n.alive {
			n.start()
		}
	}
	w.opened()
	w.until("nothing is missing", 50*backfillRetry, func() bool {
		for _, n := range w.nodes {
			for _, st := range n.s.Status() {
				if st.Missing != 0 {
					return false
				}
			}
		}
		return true
	})
	w.same()
}

// TestLostRecordsComeBack checks that a member recovers its last committed records, whether the other member
// has them in its history, only in its journal after a restart, or only as destaged data.
func TestLostRecordsComeBack(t *testing.T) {
	testenv.Long(t)
	testenv.NoRace(t)
	for _, lost := range []int{0, 1} { // the head, and the other
		for name, other := range map[string]func(n *node){
			"remembered":     func(*node) {},
			"in the journal": func(n *node) { n.stop(true) },
			"destaged":       func(n *node) { n.forgetJournal(); n.stop(true) },
		} {
			t.Run(name, func(t *testing.T) {
				w := newWorld(t, 1, 2, placement.Mirror)
				w.opened()
				c := w.chunkOf(0, 0)
				data := pattern(1, 65536)
				w.ok(w.write(w.nodes[0], c, 0, data))
				w.run(20 * time.Millisecond)
				image := w.nodes[lost].disk.Crash(1)
				for i := range 3 {
					b := pattern(byte(10+i), 4096)
					copy(data[i*8192:], b)
					w.ok(w.write(w.nodes[0], c, uint32(i*8192), b))
				}
				w.run(20 * time.Millisecond)
				other(w.nodes[1-lost])
				w.nodes[lost].back(image)
				w.restartAll()
				for _, n := range w.nodes {
					w.want(n, c, 0, data)
				}
			})
		}
	}
}

// TestLostBeforeTheSyncPoint checks a head that has lost records from when it was alone. The member that has
// rejoined since has their blocks, but never had the records.
func TestLostBeforeTheSyncPoint(t *testing.T) {
	testenv.SlowRace(t)
	w, c, data := written(t)
	w.continueAlone()
	image := w.nodes[0].disk.Crash(1)
	b := pattern(2, 4096)
	copy(data[4096:], b)
	w.ok(w.write(w.nodes[0], c, 4096, b))
	w.nodes[1].start()
	w.healed()
	w.nodes[0].back(image)
	w.restartAll()
	for _, n := range w.nodes {
		w.want(n, c, 0, data)
	}
}
