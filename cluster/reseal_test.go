package cluster

import (
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
	"petal/placement/erasure"
)

// TestWeakStripeIsSealedAgain destroys two of the three shards in a row of a stripe. It checks that the block in the
// remaining shard regains its redundancy, also while the lost block has not been overwritten.
func TestWeakStripeIsSealedAgain(t *testing.T) { virtual(t, weakStripeIsSealedAgain) }

func weakStripeIsSealedAgain(t *testing.T) {
	const size = 2 * placement.ChunkSize
	d := newModelled(t, 3, "parity:2+1", size, 0)
	d.seal()
	d.takes(0, size*3/2)
	d.flip(d.holder(0), d.block(0, 3))
	parity := erasure.Row{d.block(0, 3), d.block(1, 3), make([]byte, placement.BlockSize)}
	d.must((&erasure.Coder{K: 2, M: 1}).Fill(&parity, 0b011, 0b100))
	d.flip(d.holder(2), parity[2])
	d.propose(&metapb.SetScrub{Now: true})
	d.until("only the lost block remains to be reported", func(s *meta.State) bool {
		found := s.Scrubbed(d.link()).Findings
		return len(found) > 0 && !slices.ContainsFunc(found, func(f meta.Finding) bool { return f.Kind != meta.FoundLost })
	})
	d.write(3*placement.BlockSize, placement.BlockSize)
	d.flip(d.holder(1), d.block(1, 3))
	d.holds("data", d.want)
}
