package disks_test

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// TestOrphanedStripes checks that merges and the clearing of the loss wait until the seals are restored, and that a merge from
// before the loss cannot complete afterwards.
func TestOrphanedStripes(t *testing.T) {
	s := With(t, ClusterOf(t, 3), DiskOf("data", 1, "parity:2+1"))
	for i, name := range []string{"one", "two"} {
		s = With(t, s, CutOf(s, "data", byte(i+1), &metapb.CutDisk{Snapshot: name})...)
	}
	s = With(t, s, meta.Command(&metapb.DeleteSnapshot{Disk: "data", Name: "one"}))
	family := s.Disk("data").Family
	end := func(x disks.Merge) *metapb.Command {
		return meta.Command(&metapb.MergeEpoch{Family: uint32(family), Into: uint32(x.Into), From: uint32(x.From), Round: x.Round})
	}
	early := s.Merges(s.Family(family))[0]
	c := layout.AcceptLoss([]placement.Brick{{Server: 2}, {Server: 3}})
	c.Over = []uint32{2, 3}
	s = With(t, s, meta.Command(c))
	again, err := Decode(Encode(s))
	if err != nil || again.Family(family).Orphaned != s.Family(family).Orphaned || !proto.Equal(Encode(again), Encode(s)) {
		t.Fatalf("the state changes when it is stored: %v", err)
	}
	clearLoss := meta.Command(&metapb.UpdateDisk{Name: "data", ClearLoss: true})
	for _, id := range s.Links() {
		if s.Disk("data").Gaps.In(id.Position) == nil {
			continue
		}
		if due := s.Merges(s.Family(family)); len(due) > 0 {
			t.Fatalf("%v is due", due)
		}
		Refused(t, s, clearLoss, change.ErrNotYet, "still recovering")
		Refused(t, s, meta.Command(&metapb.SealsRestored{Gmap: id.GMap, Position: id.Position, Ver: s.Link(id).Ver - 1}), change.ErrStale, "")
		s = With(t, s, meta.Command(&metapb.SealsRestored{Gmap: id.GMap, Position: id.Position, Ver: s.Link(id).Ver}))
	}
	Refused(t, s, end(early), change.ErrStale, "changed")
	s = With(t, s, clearLoss, end(s.Merges(s.Family(family))[0]))
	if again, err = Decode(Encode(s)); err != nil {
		t.Fatal(err)
	}
	if heir, ok := again.Family(family).HeirOf(early.From); !ok || heir != early.Into {
		t.Errorf("the blocks of epoch %d are in epoch %d (%v)", early.From, heir, ok)
	}
}
