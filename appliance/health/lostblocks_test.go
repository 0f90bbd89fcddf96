package health

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// TestDiskWithLostBlocks checks that a disk is not healthy while a head lists lost blocks of it, even if no scrub has run.
func TestDiskWithLostBlocks(t *testing.T) { synctest.Test(t, diskWithLostBlocks) }

func diskWithLostBlocks(t *testing.T) {
	agree := agreeing(t)
	s := agree(start(1), create("copy", 1, "stripe"), create("other", 2, "stripe"))
	id, link := s.Disk("copy").ID, s.Links()[0]
	s = agree(meta.Command(&metapb.LostBlocks{Gmap: link.GMap, Position: link.Position, Ver: s.Link(link).Ver,
		Parts: []*metapb.LostPart{{Disk: id[:], Cut: make([]byte, len(id)), Blocks: 2, Runs: []uint64{3, 2}}}}))
	if h := NewDisks(s, true).Of(s.Disk("copy")); h.State != api.DiskDegraded || !strings.Contains(fmt.Sprint(h.Why), "was lost (8 KiB)") {
		t.Errorf("the disk is %s: %v", h.State, h.Why)
	}
	if h := NewDisks(s, true).Of(s.Disk("other")); h.State != api.DiskHealthy {
		t.Errorf("the other disk is %s: %v", h.State, h.Why)
	}
}
