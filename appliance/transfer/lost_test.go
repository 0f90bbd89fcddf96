package transfer

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/metatest"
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

// TestRecoveryCountsAsLoss checks that the first stream after a recovery makes the replica keep its last snapshot, although none is marked.
func TestRecoveryCountsAsLoss(t *testing.T) {
	testenv.PastLoss(t)
	s := metatest.With(t, metatest.ClusterOf(t, 2), metatest.DiskOf("data", 1, "mirror"))
	s = metatest.With(t, s, metatest.CutOf(s, "data", 1, &metapb.CutDisk{Snapshot: "base"})...)
	base := s.Snapshot(s.Disk("data").ID, "base")
	recovered, _, err := s.Recover(2, s, meta.Recovery{Now: time.Now()})
	if err != nil {
		t.Fatal(err)
	}
	later := *base
	later.Created = time.Now().Add(time.Hour)
	if !followsLoss(recovered, base, &later) || followsLoss(s, base, &later) || followsLoss(recovered, &later, &later) {
		t.Error("only a stream whose base precedes the recovery follows a loss")
	}
}
