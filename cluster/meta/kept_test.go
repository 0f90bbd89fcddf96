package meta

import (
	"slices"
	"testing"
	"time"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// withBrickIDs returns a cluster of three nodes whose bricks have IDs, as kept copies require.
func withBrickIDs(t *testing.T) *State {
	s := clusterOf(t, 3)
	for id, node := range s.nodes {
		node.Bricks = []ID{{byte(id)}}
	}
	return s
}

// giveUpKeeping returns the command that gives up some nodes, and lets their bricks keep their copies.
func giveUpKeeping(nodes ...uint32) *metapb.Command {
	c := AcceptLoss(mapAll(nodes, func(id uint32) placement.Brick { return placement.Brick{Server: placement.NodeID(id)} }))
	c.Over = nodes
	cmd := Command(c)
	cmd.Keeps = true
	return cmd
}

// lostJournalOf returns a command that records the loss of the last writes to one link of a disk.
func lostJournalOf(s *State, disk string) *metapb.Command {
	cmd := Note(JournalLoss, AboutNode(1), "the journal is damaged")
	cmd.GetNote().Lost, cmd.GetNote().LastWrites = []*metapb.SeenLink{{Gmap: s.Family(s.Disk(disk).Family).GMap}}, true
	return cmd
}

// TestInterruptedSalvage checks that a disk keeps its loss, and that an event says so, unless its salvage is complete.
func TestInterruptedSalvage(t *testing.T) {
	s := withBrickIDs(t).with(t, diskOf("data", 1, "stripe"), keepCmd(time.Hour))
	s = s.with(t, cutOf(s, "data", 1, &metapb.CutDisk{Snapshot: "one"})...)
	id := s.Disk("data").ID
	s = s.with(t, giveUpKeeping(2, 3), Command(&metapb.Salvage{Disk: id[:]}))
	for name, cmds := range map[string][]*metapb.Command{
		"nothing":           nil,
		"copy released":     {Command(ReleaseKept(s.Kept()[:1]))},
		"node given up":     {giveUpKeeping(3)},
		"journal lost":      {lostJournalOf(s, "data")},
		"disk in the trash": {deleteAllCmd("data")},
		"rollback":          cutOf(s, "data", 2, &metapb.CutDisk{BackTo: "one"}),
	} {
		after := s.with(t, cmds...)
		for _, k := range after.Kept() {
			after = after.with(t, Command(k.Salvaged(id)))
		}
		canceled := slices.ContainsFunc(after.Events(), func(e *Event) bool { return e.Code == "disk.salvage-canceled" })
		if lost := after.DiskByID(id).Gaps != nil; lost != (cmds != nil) || canceled != lost {
			t.Errorf("%s: the disk has its loss: %t; the salvage is reported as canceled: %t", name, lost, canceled)
		}
	}
}

// TestKeptCopiesAreOrdered checks that the current copy counts as the newest, if an outdated one is given up with it or after it.
func TestKeptCopiesAreOrdered(t *testing.T) {
	s := withBrickIDs(t).with(t, diskOf("data", 1, "mirror"))
	l := s.LinkInfo(s.LinksIn(s.Family(s.Disk("data").Family).GMap)[0])
	current, outdated := uint32(l.Nodes[0]), uint32(l.Nodes[1])
	l.InSync, l.Head = placement.Members(0).With(0), 0
	s.links.set(l.ID, &l)
	for _, after := range []*State{s.with(t, giveUpKeeping(current, outdated)), s.with(t, giveUpKeeping(current, outdated), giveUpKeeping(outdated))} {
		again, err := decode(after.encode())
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
	s := withBrickIDs(t).with(t, diskOf("data", 1, "stripe"))
	s = s.with(t, cutOf(s, "data", 1, &metapb.CutDisk{Snapshot: "one"})...)
	s = s.with(t, cutOf(s, "data", 2, &metapb.CutDisk{Snapshot: "two"})...)
	s = s.with(t, deleteSnapshotCmd("one"), copyOf("copy", 2, "data", "stripe"))
	family := s.Disk("data").Family
	early := s.Merges(s.Family(family))[0]
	s = s.with(t, lostJournalOf(s, "data"))
	if early.Due(s) || len(s.Merges(s.Family(family))) != 1 || len(s.Copies()) > 0 {
		t.Errorf("the merge %v has become %v, and %d copies continue", early, s.Merges(s.Family(family)), len(s.Copies()))
	}
}
