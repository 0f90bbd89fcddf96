package transfer

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/meta/layout"
	"petal/cluster/volume"
	"petal/placement"
)

// TestScrubConfirms checks that a stream does not give up a block because a scrub has found other blocks lost.
func TestScrubConfirms(t *testing.T) {
	const family, chunk, patience = 7, 3, time.Hour
	found := layout.Finding{Kind: layout.FoundLost, Key: placement.Key{Family: family, Chunk: chunk}, Mask: placement.Span(14, 2)}
	for name, c := range map[string]struct {
		first, count uint64 // the unreadable blocks of the chunk
		findings     int
		age          time.Duration
		drive, want  bool
	}{
		"listed":                        {14, 2, 1, 0, false, true},
		"a neighbour":                   {12, 1, 1, 0, false, false},
		"partly listed":                 {13, 3, 1, 0, false, false},
		"beyond a full list":            {12, 1, layout.MaxFindings, 0, false, true},
		"a recent read error":           {14, 2, 1, 0, true, false},
		"a lasting read error":          {14, 2, 1, 2 * patience, true, true},
		"a read error of a neighbour":   {12, 1, 1, 2 * patience, true, false},
		"a read error beyond that list": {12, 1, layout.MaxFindings, 2 * patience, true, false},
	} {
		last := layout.LinkScrub{Ended: time.Now().Add(-c.age), Lost: 2, Findings: slices.Repeat([]layout.Finding{found}, c.findings)}
		bad := &volume.MediumError{Off: chunk*placement.ChunkSize + c.first*placement.BlockSize, N: c.count * placement.BlockSize, Drive: c.drive}
		if got := scrubConfirms(last, family, bad, patience); got != c.want {
			t.Errorf("%s: confirmed is %v", name, got)
		}
	}
}
