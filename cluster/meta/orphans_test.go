package meta

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// TestOrphanedStripes checks that merges and the clearing of the loss wait until the seals are restored, and that a merge from
// before the loss cannot complete afterwards.
func TestOrphanedStripes(t *testing.T) {
	s := clusterOf(t, 3).with(t, diskOf("data", 1, "parity:2+1"))
	for i, name := range []string{"one", "two"} {
		s = s.with(t, cutOf(s, "data", byte(i+1), &metapb.CutDisk{Snapshot: name})...)
	}
	s = s.with(t, Command(&metapb.DeleteSnapshot{Disk: "data", Name: "one"}))
	family := s.Disk("data").Family
	end := func(x Merge) *metapb.Command {
		return Command(&metapb.MergeEpoch{Family: uint32(family), Into: uint32(x.Into), From: uint32(x.From), Round: x.Round})
	}
	early := s.Merges(s.Family(family))[0]
	c := AcceptLoss([]placement.Brick{{Server: 2}, {Server: 3}})
	c.Over = []uint32{2, 3}
	s = s.with(t, Command(c))
	again, err := decode(s.encode())
	if err != nil || again.Family(family).Orphaned != s.Family(family).Orphaned || !proto.Equal(again.encode(), s.encode()) {
		t.Fatalf("the state changes when it is stored: %v", err)
	}
	clearLoss := Command(&metapb.UpdateDisk{Name: "data", ClearLoss: true})
	for _, id := range s.Links() {
		if s.Disk("data").Gaps.In(id.Position) == nil {
			continue
		}
		if due := s.Merges(s.Family(family)); len(due) > 0 {
			t.Fatalf("%v is due", due)
		}
		refused(t, s, clearLoss, ErrNotYet, "still recovering")
		refused(t, s, Command(&metapb.SealsRestored{Gmap: id.GMap, Position: id.Position, Ver: s.Link(id).Ver - 1}), ErrStale, "")
		s = s.with(t, Command(&metapb.SealsRestored{Gmap: id.GMap, Position: id.Position, Ver: s.Link(id).Ver}))
	}
	refused(t, s, end(early), ErrStale, "changed")
	s = s.with(t, clearLoss, end(s.Merges(s.Family(family))[0]))
	if again, err = decode(s.encode()); err != nil {
		t.Fatal(err)
	}
	if heir, ok := again.Family(family).HeirOf(early.From); !ok || heir != early.Into {
		t.Errorf("the blocks of epoch %d are in epoch %d (%v)", early.From, heir, ok)
	}
}
