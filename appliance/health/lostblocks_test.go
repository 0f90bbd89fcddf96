package health

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// TestDiskWithLostBlocks checks that a disk is not healthy while a head lists lost blocks of it, even if no scrub has run.
func TestDiskWithLostBlocks(t *testing.T) { synctest.Test(t, diskWithLostBlocks) }

func diskWithLostBlocks(t *testing.T) {
	agree := agreeing(t)
	s := agree(start(1), create("copy", 1, "stripe"), create("other", 2, "stripe"))
	id, link := s.Disk("copy").ID, s.Links()[0]
	s = agree(meta.Command(&metapb.LostBlocks{Gmap: link.GMap, Position: link.Position, Ver: s.Link(link).Ver,
		Marked: []uint32{uint32(s.Disk("copy").Family)},
		Parts:  []*metapb.LostPart{{Disk: id[:], Cut: make([]byte, len(id)), Blocks: 2, Runs: []uint64{3, 2}}}}))
	if h := NewDisks(s, true).Of(s.Disk("copy")); h.State != api.DiskDegraded || !strings.Contains(fmt.Sprint(h.Why), "was lost (8 KiB)") {
		t.Errorf("the disk is %s: %v", h.State, h.Why)
	}
	if h := NewDisks(s, true).Of(s.Disk("other")); h.State != api.DiskHealthy {
		t.Errorf("the other disk is %s: %v", h.State, h.Why)
	}
}

// TestLostShareIncludesAllBlocks checks that the lost share of a disk with a gap includes the blocks that other links have lost.
func TestLostShareIncludesAllBlocks(t *testing.T) { synctest.Test(t, lostShareIncludesAllBlocks) }

func lostShareIncludesAllBlocks(t *testing.T) {
	agree := agreeing(t)
	s := agree(start(1), join("n2"), start(2), create("d", 1, "stripe"))
	d, link := s.Disk("d"), s.LinksOf(1)[0]
	s = agree(meta.Command(&metapb.BrickFailed{Node: 2, Incarnation: s.Node(2).Incarnation}), meta.Command(layout.AcceptLoss([]placement.Brick{{Server: 2}})))
	s = agree(meta.Command(&metapb.LostBlocks{Gmap: link.GMap, Position: link.Position, Ver: s.Link(link).Ver, Marked: []uint32{uint32(d.Family)},
		Parts: []*metapb.LostPart{{Disk: d.ID[:], Cut: make([]byte, len(d.ID)), Blocks: disks.BlocksOf(d.Size) / 4}}}))
	wantWords(t, NewDisks(s, true).Of(s.Disk("d")).Why, `75% of disk "d" was lost (192 MiB)`)
}
