package layout_test

import (
	"fmt"
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

func TestParityDisks(t *testing.T) {
	Refused(t, ClusterOf(t, 5), DiskOf("a", 1, "parity:4+2"), change.ErrInvalid, "needs 6 nodes", "the cluster has 5", "--scheme parity")
	Refused(t, ClusterOf(t, 5), DiskOf("a", 1, "parity:3+1"), change.ErrInvalid, "K is 2, 4 or 8")
	old := ClusterOf(t, 3)
	old.Node(2).Release = 2
	Refused(t, old, DiskOf("a", 1, "parity:2+1"), change.ErrInvalid, "upgrade n2")

	s := With(t, Sharded(t, 3, "parity:2+1", 8), DiskOf("m", 2, "mirror"))
	if s.Shards(layout.LinkID(2, 0)) != nil || testing.AllocsPerRun(1, func() { s.Shards(FirstLink) }) > 0 {
		t.Error("a mirror has places, or looking them up allocates")
	}
	freeze := func(disk string) *metapb.Command {
		return &metapb.Command{UnixMs: 7, Kind: &metapb.Command_Freeze{Freeze: &metapb.Freeze{Family: uint32(s.Disk(disk).Family)}}}
	}
	Refused(t, s, freeze("m"), change.ErrInvalid)
	f := s.Disk("a").Family
	if got := With(t, s, freeze("a"), freeze("a")).Family(f).Frozen.UnixMilli(); got != 8 {
		t.Errorf("after two freezes at 7 it is frozen at %d", got)
	}
	if s.FamilyGone(f) || s.FamilyGone(placement.Family(Encode(s).NextFamily)) {
		t.Error("a family in use is gone, or one that is still to come")
	}
	s = With(t, s, DeleteCmd("a"))
	for server := range uint32(3) {
		s = With(t, s, meta.Command(&metapb.FamilyFreed{Family: uint32(f), Holder: server + 1}))
		if !s.FamilyGone(f) || (len(Encode(s).Shards)+len(Encode(s).Scrubbed) == 0) != (server == 2) {
			t.Errorf("%d have freed it: gone %t, %d links with places", server+1, s.FamilyGone(f), len(Encode(s).Shards))
		}
	}
}

// TestMoreSchemesThanLinks checks that a large cluster refuses a scheme for whose links it has no room.
func TestMoreSchemesThanLinks(t *testing.T) {
	s := ClusterOf(t, 10)
	for i, scheme := range placement.Schemes() {
		c := DiskOf(fmt.Sprint("d", i), byte(i+1), scheme.String())
		if c.GetCreateDisk().Links = placement.MaxLinks; i < 8 {
			s = With(t, s, c)
		} else {
			Refused(t, s, c, change.ErrInUse, "a scheme and a class that other disks already have")
		}
	}
}

func TestPlaceMoves(t *testing.T) {
	before := With(t, Sharded(t, 4, "parity:2+1", 8), JoinCmd("n5", nil), StartCmd(5))
	Refused(t, before, PlaceTo(before, FirstLink, 2, 1, 0), change.ErrExists)
	Refused(t, before, PlaceTo(before, FirstLink, 2, 5, 1), change.ErrInvalid, "accepts no data")
	s := With(t, before, PlaceTo(before, FirstLink, 2, 5, 0))
	Refused(t, s, PlaceTo(s, FirstLink, 1, 5, 0), change.ErrExists)
	Refused(t, s, Checked(before, FirstLink, 0, 0, 4), change.ErrStale)
	Refused(t, With(t, s, StartCmd(5)), Checked(s, FirstLink, 0, 0, 4), change.ErrStale)
	Refused(t, With(t, s, ReconfigureCmd(s, FirstLink, 0b10, 1)), Checked(s, FirstLink, 0, 0, 4), change.ErrStale)
	Refused(t, s, Checked(s, FirstLink, 8, 0, 0), change.ErrInvalid)
	s = With(t, s, Checked(s, FirstLink, 7, 0, 0), Checked(s, FirstLink, 0, 1, 4))
	want := []layout.ShardPlace{{At: placement.Brick{Server: 1}}, {At: placement.Brick{Server: 2}, Lacks: true}, {At: placement.Brick{Server: 5}}}
	if x := s.Shards(FirstLink); !slices.Equal(x.Places, want) || x.Ver != 2 || !s.ShardsChanged(&before.Layout) || s.LinksChanged(&before.Layout) {
		t.Errorf("the places are %+v, or the link opens again", x)
	}
	if With(t, s, Checked(s, FirstLink, 0, 1, 4)).ShardsChanged(&s.Layout) {
		t.Error("a report that comes twice changes something")
	}
	Refused(t, s, LeaveCmd("n5"), change.ErrInUse, "shards of disks a")
	if p := With(t, s, DeleteCmd("a"), LeaveCmd("n5")).Shards(FirstLink).Places[2]; p != (layout.ShardPlace{Lacks: true}) {
		t.Errorf("the place of a removed server is %+v", p)
	}
}

// TestBrickWithShardsOnly checks that a brick with shards but no copies is not treated as empty.
func TestBrickWithShardsOnly(t *testing.T) {
	s := Sharded(t, 3, "parity:2+1", 8)
	s = With(t, s, OpenBrickOf(s, 3, 0x51, "/b", 0, false), ConfirmBrickOf(s, 3, 1))
	s = With(t, s, PlaceTo(s, FirstLink, 2, 3, 1))
	s = With(t, s, Checked(s, FirstLink, 0, 0, 4), StartCmd(3))
	Refused(t, s, meta.Command(&metapb.RemoveBrick{Node: "n3", Brick: 1}), change.ErrInUse)
	Refused(t, s, OpenBrickOf(s, 3, 0x52, "/b", 0, false), change.ErrNotFound, "no longer contains the brick")
	Refused(t, With(t, s, ConfirmBrickOf(s, 3, 1)), Checked(s, FirstLink, 0, 4, 0), change.ErrStale)
	setBack := OpenBrickOf(s, 3, 0x51, "/b", 0, false)
	if n := With(t, s, setBack); !n.Shards(FirstLink).Places[2].Lacks || HasLoss(n) {
		t.Errorf("after it was set back: %+v, loss %t", n.Shards(FirstLink), HasLoss(n))
	}
	s = With(t, s, Checked(s, FirstLink, 1, 0, 0))
	Refused(t, s, setBack, change.ErrOld, "erasure-coded data of disks a would be lost")
	if lost := With(t, s, OpenBrickOf(s, 3, 0x51, "/b", 0, true)).Disk("a").Lost; !lost.Has(0) || lost.Has(1) {
		t.Errorf("two places of three are given up, and the lost links are %v", lost)
	}
}

// TestForceGivesUpPlaces checks that ForceLink gives up only an unavailable brick whose shards are being
// rebuilt.
func TestForceGivesUpPlaces(t *testing.T) {
	force := func(accept bool) *metapb.Command {
		return meta.Command(&metapb.ForceLink{Gmap: 1, AcceptLoss: accept})
	}
	s := Sharded(t, 4, "parity:2+1", 8)
	Refused(t, With(t, s, DownSince(1, 3)), force(true), change.ErrInvalid)
	s = With(t, s, PlaceTo(s, FirstLink, 2, 4, 0))
	Refused(t, s, force(true), change.ErrInvalid)
	Refused(t, With(t, s, DownSince(1, 2, 3)), force(true), change.ErrInvalid)
	s = With(t, s, DownSince(1, 3))
	Refused(t, s, force(false), change.ErrInvalid, "node n3", "--accept-loss")
	n := With(t, s, force(true))
	if p := n.Shards(FirstLink).Places[2]; p != (layout.ShardPlace{To: placement.Brick{Server: 4}, Lacks: true}) || n.LinksChanged(&s.Layout) {
		t.Errorf("the place is %+v, or the copies have changed", p)
	}
}

// TestLastShardsAreNamed checks that DisksOnlyOn includes disks whose sealed data needs the node.
func TestLastShardsAreNamed(t *testing.T) {
	s := Sharded(t, 3, "parity:2+1", 8)
	if whole, weak := s.DisksOnlyOn(3), With(t, s, Checked(s, FirstLink, 1, 0, 0)).DisksOnlyOn(3); whole != "no disk" || weak != "disks a" {
		t.Errorf("%s would be lost, and %s if another place lacks shards", whole, weak)
	}
}
