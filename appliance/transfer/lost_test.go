package transfer

import (
	"slices"
	"testing"

	"petal/cluster/meta/layout"
	"petal/cluster/volume"
	"petal/placement"
	"petal/tools/testenv"
)

// TestScrubConfirms checks that a stream does not give up a block because a scrub has found other blocks lost.
func TestScrubConfirms(t *testing.T) {
	testenv.PastLoss(t)
	const family, chunk = 7, 3
	found := layout.Finding{Kind: layout.FoundLost, Key: placement.Key{Family: family, Chunk: chunk}, Mask: placement.Span(14, 2)}
	for name, c := range map[string]struct {
		first, count uint64 // the unreadable blocks of the chunk
		findings     int
		want         bool
	}{
		"listed":             {14, 2, 1, true},
		"a neighbour":        {12, 1, 1, false},
		"partly listed":      {13, 3, 1, false},
		"beyond a full list": {12, 1, layout.MaxFindings, true},
	} {
		last := layout.LinkScrub{Lost: 2, Findings: slices.Repeat([]layout.Finding{found}, c.findings)}
		bad := &volume.MediumError{Off: chunk*placement.ChunkSize + c.first*placement.BlockSize, N: c.count * placement.BlockSize}
		if got := scrubConfirms(last, family, bad); got != c.want {
			t.Errorf("%s: confirmed is %v", name, got)
		}
	}
}
