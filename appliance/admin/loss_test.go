package admin

import (
	"fmt"
	"testing"
	"testing/synctest"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

// TestClearLossWithoutEffect checks that --clear-loss is refused only if it would leave a disk with lost blocks unchanged.
func TestClearLossWithoutEffect(t *testing.T) { synctest.Test(t, clearLossWithoutEffect) }

func clearLossWithoutEffect(t *testing.T) {
	agree := stateMachine(t)
	s := agree(start(1), create("received", 1, "stripe"), create("sound", 2, "stripe"))
	d, link, clearOnly := s.Disk("received"), s.Links()[0], api.DiskChange{ClearLoss: true}
	s = agree(meta.Command(&metapb.LostBlocks{Gmap: link.GMap, Position: link.Position, Ver: s.Link(link).Ver, Marked: []uint32{uint32(d.Family)},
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

// twoGivenUp returns a cluster whose striped disk "data" has lost the parts on n2 and n3. Both nodes keep their copies, and are in service.
func twoGivenUp(t *testing.T) *meta.State {
	s := metatest.ClusterOf(t, 3)
	for _, node := range s.Nodes() {
		node.SetBrick(layout.Brick{ID: meta.ID{byte(node.ID)}})
	}
	giveUp := meta.Command(layout.AcceptLoss([]placement.Brick{{Server: 2}, {Server: 3}}))
	giveUp.Keeps, giveUp.GetAcceptLoss().Over = true, []uint32{2, 3}
	return metatest.With(t, s, metatest.DiskOf("data", 1, "stripe"), giveUp)
}

// TestReleaseCancelsSalvage gives up a copy that is away while another fills the disk. The end of that salvage must not uncover the rest of the gap.
func TestReleaseCancelsSalvage(t *testing.T) {
	testenv.PastLoss(t)
	s := metatest.With(t, twoGivenUp(t), metatest.DownSince(1, 3))
	id := s.Disk("data").ID
	s = metatest.With(t, s, meta.Command(&metapb.Salvage{Disk: id[:]}))
	away := selectCopies(s, 3, api.AcceptLoss{AwayCopies: true})
	s = metatest.With(t, s, meta.Command(s.ReleaseIfUnchanged(away)))
	for _, k := range s.Kept() {
		s = metatest.With(t, s, meta.Command(k.Salvaged(id)))
	}
	if s.Disk("data").Gaps.In(away[0].Link.Position) == nil {
		t.Error("hosts read the lost blocks of n3 without an error")
	}
}

// TestReleaseDuringUpgrade checks that only a node that is down gives up its copies then, by a command that fails if the node has returned.
func TestReleaseDuringUpgrade(t *testing.T) {
	testenv.PastLoss(t)
	up := metatest.AtRelease(twoGivenUp(t), 5)
	down := metatest.With(t, up, metatest.DownSince(1, 3))
	away := selectCopies(down, 3, api.AcceptLoss{AwayCopies: true})
	_, _, err := planRelease(up, []string{"n3"}, away)
	wantWords(t, []string{fmt.Sprint(err)}, "during an upgrade")

	cmds, removals, err := planRelease(down, []string{"n3"}, away)
	succeeds(t)(nil, err)
	wantWords(t, removals, "node n3 itself")
	metatest.Refused(t, up, meta.Command(cmds[0]), change.ErrInUse, "keeps an older copy")
	if left := metatest.With(t, down, meta.Command(cmds[0])).Node(3); left != nil && !left.Leaving {
		t.Error("the node stays, so the upgrade cannot end")
	}
}

// TestSalvageResult checks that a salvage which leaves blocks lost fails, unless they wait for a drive that may return.
func TestSalvageResult(t *testing.T) {
	testenv.PastLoss(t)
	s := twoGivenUp(t)
	id := s.Disk("data").ID
	salvage := func(s *meta.State, incomplete bool) (lost bool, _ error) {
		earlier, needed := s.Events(), s.NeededBy(s.Disk("data"))
		s = metatest.With(t, s, meta.Command(&metapb.Salvage{Disk: id[:]}))
		for _, k := range needed {
			end := k.Salvaged(id)
			end.Incomplete = incomplete && k.Node == 2
			s = metatest.With(t, s, meta.Command(end))
		}
		return s.Disk("data").Gaps != nil, salvageResult(t.Context(), s, id, earlier)
	}
	if lost, err := salvage(s, false); lost || err != nil {
		t.Errorf("after a complete salvage, blocks are lost: %t; error %v", lost, err)
	}
	if lost, err := salvage(metatest.With(t, s, metatest.DownSince(1, 3)), false); !lost || err != nil {
		t.Errorf("while a drive is away, blocks are lost: %t; error %v", lost, err)
	}
	_, err := salvage(s, true)
	wantWords(t, []string{fmt.Sprint(err)}, `some blocks of disk "data" stay lost`, "zeros or older data")

	if err := checkUpgraded(s, "no"); err != nil {
		t.Error(err)
	}
	err = checkUpgraded(metatest.AtRelease(s, 5), "no")
	wantWords(t, []string{fmt.Sprint(err)}, "during an upgrade", "upgrade n1 and n2 and n3 first")
}
