package disks_test

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

// withBrickIDs returns a cluster of three nodes whose bricks have IDs, as kept copies require.
func withBrickIDs(t *testing.T) *meta.State {
	s := ClusterOf(t, 3)
	for _, node := range s.Nodes() {
		node.SetBrick(layout.Brick{ID: meta.ID{byte(node.ID)}})
	}
	return s
}

// giveUpKeeping returns the command that gives up some nodes, and lets their bricks keep their copies.
func giveUpKeeping(nodes ...uint32) *metapb.Command {
	c := layout.AcceptLoss(conv.Map(nodes, func(id uint32) placement.Brick { return placement.Brick{Server: placement.NodeID(id)} }))
	c.Over = nodes
	cmd := meta.Command(c)
	cmd.Keeps = true
	return cmd
}

// lostJournalOf returns a command that records the loss of the last writes to one link of a disk.
func lostJournalOf(s *meta.State, disk string) *metapb.Command {
	cmd := change.Note(change.JournalLoss, change.AboutNode(1), "the journal is damaged")
	cmd.GetNote().Lost, cmd.GetNote().LastWrites = []*metapb.SeenLink{{Gmap: s.Family(s.Disk(disk).Family).GMap}}, true
	return cmd
}

// TestInterruptedSalvage checks that a disk keeps its loss, and that an event says so, unless its salvage is complete.
func TestInterruptedSalvage(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, withBrickIDs(t), DiskOf("data", 1, "stripe"), keepCmd(time.Hour))
	s = With(t, s, CutOf(s, "data", 1, &metapb.CutDisk{Snapshot: "one"})...)
	id := s.Disk("data").ID
	s = With(t, s, giveUpKeeping(2, 3), meta.Command(&metapb.Salvage{Disk: id[:]}))
	for name, cmds := range map[string][]*metapb.Command{
		"nothing":           nil,
		"copy released":     {meta.Command(layout.ReleaseKept(s.Kept()[:1]))},
		"node given up":     {giveUpKeeping(3)},
		"journal lost":      {lostJournalOf(s, "data")},
		"disk in the trash": {deleteAllCmd("data")},
		"rollback":          CutOf(s, "data", 2, &metapb.CutDisk{BackTo: "one"}),
	} {
		after := With(t, s, cmds...)
		for _, k := range after.Kept() {
			after = With(t, after, meta.Command(k.Salvaged(id)))
		}
		canceled := slices.ContainsFunc(after.Events(), func(e *change.Event) bool { return e.Code == "disk.salvage-canceled" })
		if lost := after.DiskByID(id).Gaps != nil; lost != (cmds != nil) || canceled != lost {
			t.Errorf("%s: the disk has its loss: %t; the salvage is reported as canceled: %t", name, lost, canceled)
		}
	}
}

// TestKeptCopiesAreOrdered checks that the current copy counts as the newest, if an outdated one is given up with it or after it.
func TestKeptCopiesAreOrdered(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, withBrickIDs(t), DiskOf("data", 1, "mirror"))
	l := s.LinkInfo(s.LinksIn(s.Family(s.Disk("data").Family).GMap)[0])
	current, outdated := uint32(l.Nodes[0]), uint32(l.Nodes[1])
	s = With(t, s, ReconfigureCmd(s, l.ID, placement.Members(0).With(0), 0))
	for _, after := range []*meta.State{With(t, s, giveUpKeeping(current, outdated)), With(t, s, giveUpKeeping(current, outdated), giveUpKeeping(outdated))} {
		again, err := Decode(Encode(after))
		if err != nil {
			t.Fatal(err)
		}
		if all := again.KeptOf(l.ID); len(all) != 2 || uint32(all[1].Node) != current {
			t.Errorf("node %d was in sync, and the copies are %+v", current, all)
		}
	}
}

// TestLostJournalRestartsWork checks that neither a merge nor a copy can complete with writes that a journal may have lost.
func TestLostJournalRestartsWork(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, withBrickIDs(t), DiskOf("data", 1, "stripe"))
	s = With(t, s, CutOf(s, "data", 1, &metapb.CutDisk{Snapshot: "one"})...)
	s = With(t, s, CutOf(s, "data", 2, &metapb.CutDisk{Snapshot: "two"})...)
	s = With(t, s, deleteSnapshotCmd("one"), CopyOf("copy", 2, "data", "stripe"))
	family := s.Disk("data").Family
	early := s.Merges(s.Family(family))[0]
	s = With(t, s, lostJournalOf(s, "data"))
	if s.MergeDue(early) || len(s.Merges(s.Family(family))) != 1 || len(s.Copies()) > 0 {
		t.Errorf("the merge %v has become %v, and %d copies continue", early, s.Merges(s.Family(family)), len(s.Copies()))
	}
}

// TestRevertedCopyIsNotExact checks that a copy no longer vouches for its unwritten blocks if its drive returns in an older state.
func TestRevertedCopyIsNotExact(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, withBrickIDs(t), DiskOf("data", 1, "stripe"), giveUpKeeping(3))
	exact := func(s *meta.State) bool {
		k := Reloaded(t, s).Kept()[0]
		return s.Disk("data").Gaps.In(k.Link.Position).BeganWith(k)
	}
	reverted := Clone(s)
	if _, _, err := EditLayout(reverted).BlankCopies(reverted.Node(3), 0, layout.SetBack); err != nil {
		t.Fatal(err)
	}
	if !exact(s) || exact(reverted) {
		t.Errorf("the copy is exact: %t; after the revert: %t", exact(s), exact(reverted))
	}
}

// TestSalvageEndsItsGap checks that a gap outlasts the report that it is overwritten while it is being filled. The end of the salvage starts
// the round for the disk's sources only if it also ends the gap.
func TestSalvageEndsItsGap(t *testing.T) {
	s := With(t, withBrickIDs(t), DiskOf("data", 1, "stripe"), giveUpKeeping(3))
	d, link := s.Disk("data"), s.Kept()[0].Link
	overwritten := meta.Command(&metapb.LostBlocks{Gmap: link.GMap, Position: link.Position, Ver: s.Link(link).Ver,
		Overwritten: []*metapb.OverwrittenGap{{Disk: d.ID[:], Family: uint32(d.Family), Epoch: uint32(d.Epoch)}}})
	hasGap := func(cmds ...*metapb.Command) bool {
		return With(t, s, cmds...).Disk("data").Gaps.In(link.Position) != nil
	}
	if idle, filling := hasGap(overwritten), hasGap(meta.Command(&metapb.Salvage{Disk: d.ID[:]}), overwritten); idle || !filling {
		t.Errorf("the gap remains without a salvage: %t; during one: %t", idle, filling)
	}
}

// TestLossAwaitsCopyThatIsAway checks that neither a salvage nor the clearing of a loss gives up a copy that may return.
func TestLossAwaitsCopyThatIsAway(t *testing.T) {
	testenv.PastLoss(t)
	for _, scheme := range []string{"stripe", "mirror3"} {
		t.Run(scheme, func(t *testing.T) {
			s := With(t, withBrickIDs(t), DiskOf("data", 1, scheme), giveUpKeeping(2, 3), DownSince(1, 3))
			d := s.Disk("data")
			salvage := meta.Command(&metapb.Salvage{Disk: d.ID[:]})
			if link := s.Kept()[0].Link; d.Gaps == nil { // single blocks are lost, of which n2 may have an older version than n3
				s = With(t, s, meta.Command(&metapb.LostBlocks{Gmap: link.GMap, Position: link.Position, Ver: s.Link(link).Ver,
					Marked: []uint32{uint32(d.Family)}}))
			} else { // n2 fills its part
				s = With(t, s, salvage)
				for _, k := range s.Kept() {
					s = With(t, s, meta.Command(k.Salvaged(d.ID)))
				}
			}
			clearLoss := meta.Command(&metapb.UpdateDisk{Name: "data", ClearLoss: true})
			Refused(t, s, salvage, change.ErrInUse, "node n3")
			Refused(t, s, clearLoss, change.ErrInUse, "node n3")

			away := slices.DeleteFunc(s.Kept(), func(k layout.KeptCopy) bool { return k.Node != 3 })
			s = With(t, s, meta.Command(layout.ReleaseKept(away)))
			With(t, s, clearLoss)
			if clearLoss.GetUpdateDisk().IfNoGaps = true; d.Gaps != nil {
				Refused(t, s, clearLoss, change.ErrStale, "lost data")
			}
		})
	}
}

// TestReleaseSparesReturnedCopy lets a drive return after the release of its copy was requested, and before it is applied.
func TestReleaseSparesReturnedCopy(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, withBrickIDs(t), DiskOf("data", 1, "stripe"), giveUpKeeping(3), DownSince(1, 3))
	release := meta.Command(s.ReleaseIfUnchanged(s.Kept()))
	Refused(t, withReturned(t, s, false), release, change.ErrStale, "returned")
	old := AtRelease(s, 5)
	Refused(t, old, meta.Command(old.ReleaseIfUnchanged(old.Kept())), change.ErrInvalid, "upgrade")
	if left := With(t, s, release).Kept(); len(left) > 0 {
		t.Errorf("%d copies that are away were not released", len(left))
	}
}

// TestRevertCancelsSalvage checks that a salvage which began with an exact copy does not continue with an older state of it.
func TestRevertCancelsSalvage(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, withBrickIDs(t), DiskOf("data", 1, "stripe"), giveUpKeeping(3))
	s = Clone(With(t, s, meta.Command(&metapb.Salvage{Disk: s.Disk("data").ID[:]})))
	_, interrupted, err := EditLayout(s).BlankCopies(s.Node(3), 0, layout.SetBack)
	if err != nil || len(s.SalvagingDisks()) > 0 || len(interrupted) != 1 {
		t.Errorf("%d salvages continue, and %d are reported as canceled; error: %v", len(s.SalvagingDisks()), len(interrupted), err)
	}
}

// TestInexactCopies checks which copies may bring back discarded data.
func TestInexactCopies(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, withBrickIDs(t), DiskOf("data", 1, "stripe"))
	twice := With(t, s, giveUpKeeping(3), giveUpKeeping(1)) // the link of n3 has continued on n1
	without := func(node placement.NodeID) *meta.State {
		released := slices.DeleteFunc(twice.Kept(), func(k layout.KeptCopy) bool { return k.Node != node })
		return With(t, twice, meta.Command(layout.ReleaseKept(released)))
	}
	for name, x := range map[string]struct {
		state   *meta.State
		inexact bool
	}{
		"current until its loss":  {With(t, s, giveUpKeeping(3)), false},
		"given up by petal 0.4":   {AtRelease(With(t, AtRelease(s, 5), giveUpKeeping(3)), 6), true},
		"copies of both losses":   {twice, false},
		"copy of the first loss":  {without(1), true},
		"copy of the second loss": {without(3), true},
	} {
		if got := x.state.Inexact(x.state.Disk("data")); len(got) > 0 != x.inexact {
			t.Errorf("%s: %d copies are inexact", name, len(got))
		}
	}
}

// TestClearedLossIsNotListed checks that the blocks of a gap are not listed as lost after it has ended, although the head has not reported yet.
func TestClearedLossIsNotListed(t *testing.T) {
	s := With(t, withBrickIDs(t), DiskOf("data", 1, "stripe"), giveUpKeeping(3))
	d, link := s.Disk("data"), s.Kept()[0].Link
	for _, marked := range [][]uint32{nil, {uint32(d.Family)}} {
		list := meta.Command(&metapb.LostBlocks{Gmap: link.GMap, Position: link.Position, Ver: s.Link(link).Ver, Marked: marked,
			Parts: []*metapb.LostPart{{Disk: d.ID[:], Cut: make([]byte, len(d.ID)), Blocks: 2, Runs: []uint64{3, 2}}}})
		cleared := With(t, s, list, meta.Command(&metapb.UpdateDisk{Name: "data", ClearLoss: true}))
		if got := cleared.ListLost(); len(got) != len(marked) {
			t.Errorf("%d families have lost seals, and %d disks are listed", len(marked), len(got))
		}
	}
}

// TestRecoveryCancelsSalvage checks that a salvage neither ends a gap whose copy a recovery has removed, nor clears the recovery's mark.
func TestRecoveryCancelsSalvage(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, withBrickIDs(t), DiskOf("data", 1, "stripe"), giveUpKeeping(2, 3))
	s = With(t, s, meta.Command(&metapb.Salvage{Disk: s.Disk("data").ID[:]}))
	for _, keep := range [][]placement.NodeID{{2}, {2, 3}} {
		n, _, err := s.Recover(1, s, meta.Recovery{Keep: keep, Expelled: true})
		if err != nil || len(s.SalvagingDisks()) != 1 || len(n.SalvagingDisks()) > 0 {
			t.Errorf("with the nodes %v, the salvage was not running, or continues; error: %v", keep, err)
		}
	}
}

// TestEmptyDriveInPlaceOfKeptCopy starts a node that was given up with an empty directory in place of its brick.
func TestEmptyDriveInPlaceOfKeptCopy(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, withBrickIDs(t), DiskOf("data", 1, "stripe"), giveUpKeeping(3))
	node, id := s.Node(3), meta.ID{9}
	node.SetBrick(layout.Brick{ID: node.Brick(0).ID, Path: "/srv/drive"})
	node.BricksFollow = true
	open := &metapb.OpenBrick{Node: 3, Incarnation: node.Incarnation, Id: id[:], Path: "/srv/drive"}
	Refused(t, s, meta.Command(open), change.ErrNotFound, "no longer contains the brick")
}
