package exports_test

import (
	"errors"
	"fmt"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/cluster/phrase"
	"petal/tools/testenv"
)

// TestTargetWithDisk checks that a target created with a disk and an access list is restricted from the
// start, and is deleted with its last disk.
func TestTargetWithDisk(t *testing.T) {
	const iqn = "iqn.2026-11.petal:a"
	first := CreateCmd("d", 1, iqn)
	first.GetCreateDisk().Acl = []string{"iqn.2026-11.host:a"}
	s := With(t, ClusterOf(t, 1), first, CreateCmd("e", 2, iqn))
	if got := s.Target(iqn); len(got.ACL) != 1 || len(got.LUNs) != 2 {
		t.Fatalf("%+v", got)
	}
	again := CreateCmd("f", 3, iqn)
	again.GetCreateDisk().Acl = []string{"iqn.2026-11.host:b"}
	Refused(t, s, again, change.ErrExists, "petal target acl")
	if s = With(t, s, DeleteCmd("d")); s.Target(iqn) == nil {
		t.Error("the target is gone before its last disk")
	}
	if s = With(t, s, DeleteCmd("e")); s.Target(iqn) != nil {
		t.Error("the target has outlived its disks")
	}
	if s = With(t, s, CreateCmd("g", 4, iqn), DeleteCmd("g")); s.Target(iqn) == nil {
		t.Error("a target without a list is gone with its disk")
	}
}

// TestDeleteDiskOfTwoLUNs checks that deleting a disk removes both its LUNs, and the target that was created
// with it.
func TestDeleteDiskOfTwoLUNs(t *testing.T) {
	const iqn = "iqn.2026-11.petal:a"
	first := CreateCmd("d", 1, iqn)
	first.GetCreateDisk().Acl = []string{"iqn.2026-11.host:a"}
	second := meta.Command(&metapb.MapLun{Target: iqn, Disk: "d", Number: 5})
	s := With(t, ClusterOf(t, 1), first, second)
	if n := len(s.Target(iqn).LUNs); n != 2 {
		t.Fatalf("%d LUNs", n)
	}
	if s = With(t, s, DeleteCmd("d")); s.Target(iqn) != nil {
		t.Error("the target has outlived its disk")
	}
}

// TestLUNRules checks that a used LUN is reused only on request, if no other is free, or if no host can
// remember it.
func TestLUNRules(t *testing.T) {
	const iqn = "iqn.2026-11.petal:t"
	id := 0
	create := func(rule metapb.LunRule, lun int) *metapb.Command {
		id++
		c := CreateCmd(fmt.Sprint("d", id), byte(id), iqn)
		k := c.GetCreateDisk()
		k.Id[0] = byte(id >> 8)
		if k.LunRule = rule; lun >= 0 {
			k.AutoLun, k.Lun = false, uint32(lun)
		}
		return c
	}
	const auto = -1
	s := Build(t, InitCmd())
	want := func(lun uint16) {
		t.Helper()
		if got := s.Exports(s.Disk(fmt.Sprint("d", id)).ID); len(got) != 1 || got[0].LUN != lun {
			t.Errorf("disk %d is exported at %v, want LUN %d", id, got, lun)
		}
	}
	for _, c := range []struct {
		before []*metapb.Command
		rule   metapb.LunRule
		ask    int
		lun    uint16
	}{
		{nil, metapb.LunRule_AVOID, auto, 0},
		{[]*metapb.Command{DeleteCmd("d1")}, metapb.LunRule_AVOID, auto, 1}, // somebody is logged in
		{[]*metapb.Command{DeleteCmd("d2")}, metapb.LunRule_RESET_IF_EMPTY, auto, 0},
		{nil, metapb.LunRule_RESET_IF_EMPTY, auto, 1}, // it is not empty any more
		{[]*metapb.Command{DeleteCmd("d3")}, metapb.LunRule_RESET_IF_EMPTY, auto, 2},
		{nil, metapb.LunRule_AVOID, 0, 0},
		{[]*metapb.Command{DeleteCmd("d4"), DeleteCmd("d5"), DeleteCmd("d6"),
			{Kind: &metapb.Command_DeleteTarget{DeleteTarget: &metapb.DeleteTarget{Name: iqn, Forget: true}}}}, metapb.LunRule_AVOID, auto, 0},
	} {
		cmd := create(c.rule, c.ask)
		s = With(t, s, append(c.before, cmd)...)
		want(c.lun)
	}
	stays := id
	for range 2 * (exports.MaxLUN + 1) { // there is always a free one
		s = With(t, s, create(metapb.LunRule_AVOID, auto))
		s = With(t, s, DeleteCmd(fmt.Sprint("d", id)))
	}
	if _, err := s.Apply(create(metapb.LunRule_RESET_IF_EMPTY, 0)); !errors.Is(err, change.ErrInUse) || len(s.Exports(s.Disk(fmt.Sprint("d", stays)).ID)) != 1 {
		t.Errorf("a number that a disk has is given to another: %v", err)
	}
}

// TestLUNsTakenAwayInUse checks that a LUN that was unmapped while in use is reused last, oldest first, even
// if its target is recreated.
func TestLUNsTakenAwayInUse(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	const iqn = "iqn.2026-11.petal:t"
	dropTarget := meta.Command(&metapb.DeleteTarget{Name: iqn, Forget: true})
	id := 0
	create := func(s *meta.State, target string, lun int) *meta.State {
		t.Helper()
		id++
		c := CreateCmd("d", byte(id), target)
		k := c.GetCreateDisk()
		k.Id[0], k.LunRule = byte(id>>8), metapb.LunRule_RESET_IF_EMPTY
		if lun >= 0 {
			k.AutoLun, k.Lun = false, uint32(lun)
		}
		return With(t, s, c)
	}
	take := func(s *meta.State, inUse bool) *meta.State {
		return With(t, s, meta.Command(&metapb.DeleteDisk{Name: "d", InUse: inUse}))
	}
	at := func(s *meta.State, want uint16, mistaken bool) {
		t.Helper()
		d := s.Disk("d").ID
		if got := s.Exports(d); len(got) != 1 || got[0].LUN != want || s.Mistaken(d, got[0]) != mistaken {
			t.Fatalf("disk %d is exported at %v, want LUN %d; mistaken for another: %v", id, got, want, !mistaken)
		}
	}
	s := take(create(Build(t, InitCmd()), iqn, -1), true)
	at(create(s, iqn, -1), 1, false)
	at(create(With(t, s, dropTarget), iqn, -1), 1, false)
	at(create(take(create(s, iqn, -1), false), iqn, -1), 1, false) // 1 was idle
	at(create(s, iqn, 0), 0, true)
	at(create(s, iqn+"2", -1), 0, false)

	// The same for a LUN that is unmapped; the disk itself may come back there.
	unmapped := With(t, create(Build(t, InitCmd()), iqn, -1), meta.Command(&metapb.UnmapLun{Target: iqn, InUse: true}))
	back := meta.Command(&metapb.MapLun{Target: iqn, Disk: "d", Auto: true, LunRule: metapb.LunRule_RESET_IF_EMPTY})
	at(With(t, unmapped, back), 0, false)
	at(create(take(unmapped, false), iqn, -1), 1, false)

	for lun := uint16(1); lun <= exports.MaxLUN; lun++ {
		s = create(s, iqn, -1)
		at(s, lun, false)
		s = take(s, true)
	}
	for lun := range uint16(3) {
		s = create(s, iqn, -1)
		at(s, lun, true)
		s = take(s, true)
	}
	for i := range exports.MaxRemembered { // the list is bounded
		s = take(create(s, fmt.Sprint(iqn, i), -1), true)
	}
	if len(Encode(s).Remembered) != exports.MaxRemembered {
		t.Errorf("%d LUNs are remembered", len(Encode(s).Remembered))
	}
	at(create(s, iqn, -1), 0, false)
}

func TestLUNPairIsNeverReused(t *testing.T) {
	s := Build(t, InitCmd(), CreateCmd("a", 1, "iqn.2026-11.petal:t"), DeleteCmd("a"), CreateCmd("b", 2, "iqn.2026-11.petal:t"))
	if got := s.Exports(s.Disk("b").ID); len(got) != 1 || got[0].LUN != 1 {
		t.Fatalf("the second disk is exported at %v, want LUN 1", got)
	}
	_, err := s.Apply(meta.Command(&metapb.MapLun{Target: "iqn.2026-11.petal:t", Disk: "b", Number: 0}))
	if !errors.Is(err, change.ErrInUse) || phrase.HintOf(err) == "" {
		t.Fatalf("LUN 0, which disk a had: %v", err)
	}
}
