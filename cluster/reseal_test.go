package cluster

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
	"petal/placement/erasure"
)

// TestWeakStripeIsSealedAgain destroys two of the three shards in a row of a stripe. It checks that the block in the
// remaining shard regains its redundancy, also while the lost block has not been overwritten.
func TestWeakStripeIsSealedAgain(t *testing.T) { virtual(t, weakStripeIsSealedAgain) }

// newWeakStripe returns a disk in which one row of a stripe has lost two of its three shards, and starts a scrub.
func newWeakStripe(t *testing.T) *modelled {
	const size = 2 * placement.ChunkSize
	d := newModelled(t, 3, "parity:2+1", size, 0)
	d.seal()
	d.takes(0, size*3/2)
	d.flip(d.holder(0), d.block(0, 3))
	parity := erasure.Row{d.block(0, 3), d.block(1, 3), make([]byte, placement.BlockSize)}
	d.must((&erasure.Coder{K: 2, M: 1}).Fill(&parity, 0b011, 0b100))
	d.flip(d.holder(2), parity[2])
	d.propose(&metapb.SetScrub{Now: true})
	return d
}

func weakStripeIsSealedAgain(t *testing.T) {
	d := newWeakStripe(t)
	d.until("only the lost block remains to be reported", func(s *meta.State) bool {
		found := s.Scrubbed(d.link()).Findings
		return len(found) > 0 && !slices.ContainsFunc(found, func(f layout.Finding) bool { return f.Kind != layout.FoundLost })
	})
	d.write(3*placement.BlockSize, placement.BlockSize)
	d.flip(d.holder(1), d.block(1, 3))
	d.holds("data", d.want)
}

// TestScrubRequestedDuringScrub checks that a request which arrives during a scrub causes another scrub. A weak stripe is
// sealed again while the scrub that has found it waits to confirm the finding, and the sealing requests a scrub.
func TestScrubRequestedDuringScrub(t *testing.T) {
	virtual(t, func(t *testing.T) {
		d := newWeakStripe(t)
		first := d.nodes[0].State().Scrubbed(d.link())
		for ; first.Asked == 0; first = d.nodes[0].State().Scrubbed(d.link()) {
			<-time.After(10 * time.Millisecond)
		}
		d.until("a second scrub has run", func(s *meta.State) bool { return s.Scrubbed(d.link()).Began.After(first.Began) })
	})
}
