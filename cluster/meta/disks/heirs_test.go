package disks_test

import (
	"fmt"
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

// TestHeirsAreBounded checks that a family accounts for every epoch of a copy that is kept or out of sync, however many snapshots come
// and go, and that its record neither grows with them nor outlives the copy.
func TestHeirsAreBounded(t *testing.T) {
	testenv.PastLoss(t)
	for _, kept := range []bool{true, false} {
		s := With(t, withBrickIDs(t), DiskOf("data", 1, "mirror"))
		family, number := s.Disk("data").Family, 0
		gmap := s.Family(family).GMap
		snapshot := func(disk string) string {
			number++
			name := fmt.Sprint("s", number)
			s = With(t, s, CutOf(s, disk, byte(number), &metapb.CutDisk{Snapshot: name})...)
			return name
		}
		cleanUp := func() {
			for due := s.Merges(s.Family(family)); len(due) > 0 && due[0].Moves(); due = s.Merges(s.Family(family)) {
				x := due[0]
				s = With(t, s, meta.Command(&metapb.MergeEpoch{Family: uint32(family), Into: uint32(x.Into), From: uint32(x.From), Round: x.Round}))
			}
			for x := range s.Family(family).DroppedEpochs() {
				for _, node := range s.Holders(gmap) {
					s = With(t, s, meta.Command(&metapb.FamilyFreed{Family: uint32(family), Epoch: uint32(x.ID), Holder: uint32(node)}))
				}
			}
		}
		newest := map[string]string{}
		rotate := func(times int) (recorded int) {
			for range times {
				for _, disk := range []string{"data", "clone"} {
					old := newest[disk]
					newest[disk] = snapshot(disk)
					s = With(t, s, meta.Command(&metapb.DeleteSnapshot{Disk: disk, Name: old}))
					cleanUp()
				}
			}
			return len(Encode(s).Families[0].Heirs)
		}
		origin := snapshot("data")
		for i, name := range []string{"clone", "deleted"} {
			s = With(t, s, meta.Command(&metapb.CreateDisk{Id: []byte{15: byte(i + 2)}, Name: name, FromDisk: "data", FromSnapshot: origin}))
		}
		newest["data"], newest["clone"] = snapshot("data"), snapshot("clone")
		held := map[string]placement.Epoch{"data": s.Disk("data").Epoch, "clone": s.Disk("clone").Epoch, "deleted": s.Disk("deleted").Epoch}

		link := s.LinksIn(gmap)[0]
		if kept {
			s = With(t, s, giveUpKeeping(3))
		} else {
			s = With(t, s, ReconfigureCmd(s, link, placement.Members(0).With(0), 0))
		}
		s = With(t, s, DeleteCmd("deleted"))
		if early, late := rotate(20), rotate(150); late != early {
			t.Errorf("kept=%t: the record has grown from %d to %d epochs", kept, early, late)
		}
		s = Reread(t, s)
		f := s.Family(family)
		for writer, epoch := range held {
			heir, _ := f.HeirOf(epoch)
			for _, reader := range []string{"data", "clone"} {
				if reads := slices.Contains(f.Lineage(s.Disk(reader).Epoch), heir); reads != (reader == writer) || f.Forgot(epoch) {
					t.Errorf("kept=%t: %s reads the data of %s: %t; the epoch is forgotten: %t", kept, reader, writer, reads, f.Forgot(epoch))
				}
			}
		}

		if kept {
			s = With(t, s, meta.Command(layout.ReleaseKept(s.Kept())))
		} else {
			s = With(t, s, RejoinedCmd(link, s.Link(link).Ver, 1))
		}
		if left := rotate(1); left != 0 {
			t.Errorf("kept=%t: %d epochs are still recorded", kept, left)
		}
	}
}
