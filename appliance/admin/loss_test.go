package admin

import (
	"fmt"
	"testing"
	"testing/synctest"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
)

// TestClearLossWithoutEffect checks that --clear-loss is refused only if it would leave a disk with lost blocks unchanged.
func TestClearLossWithoutEffect(t *testing.T) { synctest.Test(t, clearLossWithoutEffect) }

func clearLossWithoutEffect(t *testing.T) {
	agree := stateMachine(t)
	s := agree(start(1), create("received", 1, "stripe"), create("sound", 2, "stripe"))
	d, link, clearOnly := s.Disk("received"), s.Links()[0], api.DiskChange{ClearLoss: true}
	s = agree(meta.Command(&metapb.LostBlocks{Gmap: link.GMap, Position: link.Position, Ver: s.Link(link).Ver,
		Parts: []*metapb.LostPart{{Disk: d.ID[:], Cut: make([]byte, len(d.ID)), Blocks: 2, Runs: []uint64{3, 2}}}}))
	wantWords(t, []string{fmt.Sprint(checkClearable(s, d, clearOnly))}, `disk "received" (8 KiB)`, "nothing was changed")

	withGap := *d
	withGap.Gaps = new(disks.Gaps)
	for name, err := range map[string]error{
		"a disk without a loss": checkClearable(s, s.Disk("sound"), clearOnly),
		"a disk with a gap":     checkClearable(s, &withGap, clearOnly),
		"a second change":       checkClearable(s, d, api.DiskChange{ClearLoss: true, ReadOnly: new(true)}),
	} {
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
