package disks_test

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

func salvageCmd(s *meta.State, force bool) *metapb.Command {
	return meta.Command(&metapb.Salvage{Disk: s.Disk("data").ID[:], Force: force})
}

// referringStripe returns a state with the disk "data", which has several links on each node, and refers to a source.
func referringStripe(t *testing.T) *meta.State {
	create := DiskOf("data", 1, "stripe")
	create.GetCreateDisk().Links = 8
	create.GetCreateDisk().Size = 1 << 30
	s := With(t, withBrickIDs(t), create, meta.Command(&metapb.UpdateDisk{Name: "data", ByMap: new(true)}))
	s = withCut(t, s, "s", disks.SourceLabel)
	return With(t, s, refer(s, 0, "s", placement.ChunkSize))
}

// withReturned returns the state after node n3 has come up, with all its writes or as an older version of itself.
func withReturned(t *testing.T, s *meta.State, reverted bool) *meta.State {
	s = Clone(s)
	node := *s.Node(3)
	node.Down = time.Time{}
	SetNode(s, &node)
	if reverted {
		if _, _, err := EditLayout(s).BlankCopies(s.Node(3), 0, layout.SetBack); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// finishSalvage lets the copies fill the disk "data" until none is asked any more. It reports whether a copy on n3 was among them.
func finishSalvage(t *testing.T, s *meta.State) (_ *meta.State, usedThird bool) {
	id := s.Disk("data").ID
	for len(s.SalvagingDisks()) > 0 {
		kept := s.Kept()
		k := kept[slices.IndexFunc(kept, func(k layout.KeptCopy) bool { return k.Salvaging(id) })]
		usedThird = usedThird || k.Node == 3
		s = Reloaded(t, With(t, s, meta.Command(k.Salvaged(id))))
	}
	return s, usedThird
}

// TestInexactCopyNeedsForce lets a reverted drive return after a request was checked, and before it is applied.
func TestInexactCopyNeedsForce(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, withBrickIDs(t), DiskOf("data", 1, "stripe"), giveUpKeeping(2, 3), DownSince(1, 3))
	s = withReturned(t, s, true)
	Refused(t, s, salvageCmd(s, false), change.ErrInvalid, "node n3", "--clear-loss --force")
	With(t, s, salvageCmd(s, true))
	With(t, AtRelease(s, 5), salvageCmd(s, false)) // petal 0.4 does not refuse it
}

// TestSecondRoundSparesInexactCopy lets a drive return while a disk is being filled. Only the disk's source has lost blocks on that drive.
func TestSecondRoundSparesInexactCopy(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, referringStripe(t), giveUpKeeping(2, 3), DownSince(1, 3))
	d := s.Disk("data")
	for _, k := range slices.DeleteFunc(s.Kept(), func(k layout.KeptCopy) bool { return k.Node != 3 }) {
		s = With(t, s, meta.Command(&metapb.LostBlocks{Gmap: k.Link.GMap, Position: k.Link.Position, Ver: s.Link(k.Link).Ver,
			Overwritten: []*metapb.OverwrittenGap{{Disk: d.ID[:], Family: uint32(d.Family), Epoch: uint32(d.Epoch)}}}))
	}
	s = With(t, s, meta.Command(layout.ReleaseKept(s.NeededBy(s.Disk("data"))[:1]))) // the end of this gap starts the second round

	Refused(t, s, salvageCmd(s, false), change.ErrInvalid, "no drive keeps a copy", "--clear-loss --force")
	for _, reverted := range []bool{false, true} { // force covers only the copies that were in service
		after, used := finishSalvage(t, withReturned(t, With(t, s, salvageCmd(s, true)), reverted))
		if lost := after.Disk("data").Loss != (disks.Loss{}); used == reverted || lost != reverted {
			t.Errorf("reverted: %t: the copy was used: %t; the loss stays: %t", reverted, used, lost)
		}
		after, used = finishSalvage(t, With(t, after, salvageCmd(after, true)))
		if loss := after.Disk("data").Loss; !used || loss != (disks.Loss{}) {
			t.Errorf("a further request has used the copy: %t; the loss is %+v", used, loss)
		}
	}
}

// TestSecondRoundSparesRevertedCopy reverts a drive after its copies have filled the disk once, while those of another drive still do.
func TestSecondRoundSparesRevertedCopy(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, referringStripe(t), giveUpKeeping(2, 3))
	s = With(t, s, meta.Command(layout.ReleaseKept(s.Kept()[:1])), salvageCmd(s, true))
	for _, k := range slices.DeleteFunc(s.Kept(), func(k layout.KeptCopy) bool { return k.Node != 3 }) {
		done := meta.Command(k.Salvaged(s.Disk("data").ID))
		s = With(t, s, done, done) // for the gap, and for the source
	}
	s, used := finishSalvage(t, withReturned(t, s, true))
	if lost := s.Disk("data").Loss != (disks.Loss{}); used || !lost {
		t.Errorf("the copy was used: %t; the loss stays: %t", used, lost)
	}
}
