package cluster

import (
	"testing"
	"time"
)

// TestParitySpace checks that hot and sealed data are counted once, also without one of the nodes.
func TestParitySpace(t *testing.T) {
	virtual(t, func(t *testing.T) {
		const size = modelledLinks << 20
		d := newModelled(t, 4, "parity:2+1", size, time.Hour)
		n := d.nodes[0]
		is := func(want ParitySpace) {
			t.Helper()
			if all, one := n.ParitySpace(t.Context(), 0)[d.family], n.ParitySpace(t.Context(), d.family)[d.family]; all != want || one != want {
				t.Errorf("the family holds %+v, or %+v if queried alone; want %+v", all, one, want)
			}
			if got := spaceAt(t, n, d.family); got.Used != size {
				t.Errorf("hosts see %+v", got)
			}
			if used := n.Stored(d.family, 0); used != size || n.Stored(d.family, 1) != size {
				t.Errorf("the disk uses %d bytes, and %d in its epoch", used, n.Stored(d.family, 1))
			}
		}
		d.takes(2*size, 0)
		is(ParitySpace{Hot: size, Stored: 2 * size})
		d.seal()
		frozen := n.State().Family(d.family).Frozen
		done, later := n.AllSealedLinks(t.Context(), d.family, frozen), n.AllSealedLinks(t.Context(), d.family, frozen.Add(time.Minute))
		if done != modelledLinks || later != 0 {
			t.Errorf("%d links are sealed, and %d for a later freeze", done, later)
		}
		d.takes(0, size*3/2)
		is(ParitySpace{Sealed: size, Stored: size * 3 / 2})
		d.kill(3)
		is(ParitySpace{Sealed: size, Stored: size * 3 / 2, Estimated: true})
	})
}
