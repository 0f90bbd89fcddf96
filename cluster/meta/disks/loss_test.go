package disks_test

import (
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

// lostLinks counts the links of a disk that have lost data.
func lostLinks(s *meta.State, disk string) (n int) {
	for p := range uint32(placement.MaxLinks) {
		if s.Disk(disk).Lost.Has(p) {
			n++
		}
	}
	return n
}

// TestLossStays checks that every way of losing a disk's only copy marks that disk, and no other, until the
// mark is cleared.
func TestLossStays(t *testing.T) {
	testenv.PastLoss(t)
	s := Bricked(t)
	s = With(t, s, ConfirmBrickOf(s, 1, 0))
	empty := StartCmd(1)
	empty.GetStart().Bricks, empty.GetStart().HasWitness, empty.GetStart().AcceptLoss = [][]byte{append(make([]byte, 15), 0x61)}, true, true
	again := With(t, s, StartCmd(1))
	l := s.LinksIn(s.Family(s.Disk("mirror").Family).GMap)[3]
	behind := With(t, s, ReconfigureCmd(s, l, 1, 0))
	for _, c := range []struct {
		name           string
		s              *meta.State
		cmd            *metapb.Command
		stripe, mirror int
	}{
		{"the first brick is empty", s, empty, 32, 0},
		{"another brick is empty", again, OpenBrickOf(again, 1, 0x62, "/b", 0, true), 32, 0},
		{"an older copy is forced", behind, meta.Command(&metapb.ForceLink{
			Gmap: l.GMap, Position: l.Position, Member: 1, AcceptLoss: true, Over: []uint32{uint32(s.LinkNodes(l)[0])}}), 0, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.cmd.UnixMs = 99
			s, err := Decode(Encode(With(t, c.s, c.cmd, DiskOf("later", 9, "stripe"))))
			if err != nil {
				t.Fatal(err)
			}
			for disk, want := range map[string]int{"stripe": c.stripe, "mirror": c.mirror, "later": 0} {
				if d := s.Disk(disk); lostLinks(s, disk) != want || d.LostSince.IsZero() != (want == 0) || want > 0 && d.LostSince.UnixMilli() != 99 {
					t.Errorf("%s has lost %d links since %v, want %d", disk, lostLinks(s, disk), d.LostSince, want)
				}
				s = With(t, s, meta.Command(&metapb.UpdateDisk{Name: disk, ClearLoss: true}))
				if lostLinks(s, disk) > 0 || !s.Disk(disk).LostSince.IsZero() {
					t.Errorf("%s: the loss is cleared, and it says %+v", disk, s.Disk(disk))
				}
			}
		})
	}
}

// TestLossDuringUpgrade checks that a loss is recorded if the last node is upgraded and starts with an empty
// brick in one step.
func TestLossDuringUpgrade(t *testing.T) {
	first, begin := InitCmd(), StartCmd(1)
	first.GetInit().Release, begin.GetStart().Release = 2, 2
	s := Build(t, first, begin, DiskOf("a", 1, ""))
	s = With(t, s, ConfirmBrickOf(s, 1, 0))
	for release, want := range map[uint32]int{2: 0, 3: 1} {
		cmd := StartCmd(1)
		cmd.GetStart().Release, cmd.GetStart().HasWitness, cmd.GetStart().AcceptLoss = release, true, true
		if got := lostLinks(With(t, s, cmd), "a"); got != want {
			t.Errorf("release %d: %d links have lost data, want %d", release, got, want)
		}
	}
}

// TestCloneHasLoss checks that clones of a snapshot, and disks rolled back to it, inherit its loss.
func TestCloneHasLoss(t *testing.T) {
	testenv.PastLoss(t)
	s := With(t, Bricked(t), StartCmd(1))
	d := s.Disk("stripe")
	gmap := s.Family(d.Family).GMap
	s = With(t, s, meta.Command(&metapb.Hold{Cut: d.ID[:], Disks: [][]byte{d.ID[:]}}),
		meta.Command(&metapb.Cut{Cut: d.ID[:], Disks: []*metapb.CutDisk{{Disk: d.ID[:], Snapshot: "before"}},
			Versions: []*metapb.GMapVersions{{Gmap: gmap, Sum: s.Versions(gmap)}}}),
		OpenBrickOf(s, 1, 0x62, "/b", 0, true))
	clone := DiskOf("clone", 9, "")
	clone.GetCreateDisk().FromDisk, clone.GetCreateDisk().FromSnapshot = "stripe", "before"
	if s = With(t, s, clone); lostLinks(s, "clone") != 32 || s.Disk("clone").LostSince != s.Disk("stripe").LostSince {
		t.Errorf("%d links of the clone have lost data", lostLinks(s, "clone"))
	}
	cleared := meta.Command(&metapb.UpdateDisk{Name: "stripe", ClearLoss: true})
	cut := func(x *metapb.CutDisk) {
		t.Helper()
		x.Disk = d.ID[:]
		s = With(t, s, meta.Command(&metapb.Hold{Cut: d.ID[:], Disks: [][]byte{d.ID[:]}}))
		s = With(t, s, meta.Command(&metapb.Cut{Cut: d.ID[:], Disks: []*metapb.CutDisk{x},
			Versions: []*metapb.GMapVersions{{Gmap: gmap, Sum: s.Versions(gmap)}}}))
		var err error
		if s, err = Decode(Encode(s)); err != nil {
			t.Fatal(err)
		}
	}
	s = With(t, s, cleared)
	cut(&metapb.CutDisk{Snapshot: "restored"})
	if n := lostLinks(s, "stripe"); n != 0 {
		t.Errorf("%d links have lost data after that is cleared", n)
	}
	cut(&metapb.CutDisk{BackTo: "before"})
	if n := lostLinks(s, "stripe"); n != 32 {
		t.Errorf("after it went back to a snapshot with a loss, %d links have lost data", n)
	}
	cut(&metapb.CutDisk{BackTo: "restored"})
	if n := lostLinks(s, "stripe"); n != 0 {
		t.Errorf("after it went back to what was restored, %d links have lost data", n)
	}
}

// TestReceivedLoss checks that a snapshot and its disk follow the loss of their source, but keep a loss of this cluster.
func TestReceivedLoss(t *testing.T) {
	s := Clone(WithStores(t))
	receive := func(name string, ms int64, want bool) {
		t.Helper()
		if err := CutInPlace(s, new(*s.Disk("a")), &metapb.CutDisk{Snapshot: name, SourceLostMs: &ms}, meta.ID{name[0]}, nil); err != nil {
			t.Fatal(err)
		}
		again, err := Decode(Encode(s))
		if err != nil {
			t.Fatal(err)
		}
		if d := again.Disk("a"); d.MayBeOld(0) != want || again.Snapshot(d.ID, name).MayBeOld(0) != want {
			t.Errorf("after snapshot %s, the loss is %+v", name, d.Loss)
		}
	}
	receive("marked", 1000, true)
	receive("cleared", 0, false)
	receive("again", 2000, true)
	EditDisks(s).MarkLost(false, s.Links()...)
	receive("local", 0, true)
}
