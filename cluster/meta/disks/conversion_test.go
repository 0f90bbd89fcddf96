package disks_test

import (
	"errors"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// converting returns a state in which the mirror "data" is being converted to the stripe "to". The disk has
// doubled in size since its snapshot "one".
func converting(t *testing.T) *meta.State {
	s := With(t, ClusterOf(t, 3), DiskOf("data", 1, "mirror"))
	s = With(t, s, CutOf(s, "data", 11, &metapb.CutDisk{Snapshot: "one"})...)
	create := CopyOf("to", 2, "data", "stripe")
	create.GetCreateDisk().Replaces, create.GetCreateDisk().WithSnapshots = true, true
	return With(t, s, meta.Command(&metapb.UpdateDisk{Name: "data", Size: new(2 * s.Disk("data").Size)}), create)
}

// withTwin continues the conversion of converting until the snapshot "one" has its twin.
func withTwin(t *testing.T) *meta.State {
	s := converting(t)
	to := s.Disk("to")
	s = With(t, s, CutOf(s, "data", 12, &metapb.CutDisk{Snapshot: to.PassSnapshot(1)}, to.CopyLabel())...)
	for run := range uint64(2) {
		s = With(t, s, meta.Command(&metapb.AdvanceConversion{Disk: to.ID[:], Run: run, Pass: 1}))
	}
	return s
}

// TestLossCancelsConversion checks that the twins are deleted with a copy of which a part is given up.
func TestLossCancelsConversion(t *testing.T) {
	s := withTwin(t)
	to, c := s.Disk("to"), layout.AcceptLoss([]placement.Brick{{Server: 3}})
	c.Over = []uint32{3}
	s = With(t, s, meta.Command(c))
	if s.Disk("to") != nil || len(s.Snapshots(to.ID)) > 0 || !s.FamilyGone(to.Family) {
		t.Errorf("the copy is %+v, and has %d snapshots", s.Disk("to"), len(s.Snapshots(to.ID)))
	}
	if _, err := Decode(Encode(s)); err != nil {
		t.Error(err)
	}
}

// TestCloneOfTwin checks that a clone of a twin has the size of the original snapshot, not that of the copy.
func TestCloneOfTwin(t *testing.T) {
	s := With(t, withTwin(t), meta.Command(&metapb.CreateDisk{Id: append(make([]byte, 15), 9), Name: "clone", FromDisk: "to", FromSnapshot: "one"}))
	data := s.Disk("data")
	if got, want := s.Disk("clone").Size, s.Snapshot(data.ID, "one").Size; got != want || s.Disk("to").Size != data.Size {
		t.Errorf("the clone has %d bytes, want %d; the copy has %d, want %d", got, want, s.Disk("to").Size, data.Size)
	}
}

// TestConversion checks that twins are protected, that a disk does not switch while a snapshot lacks its twin,
// that a stale report of progress is refused, and that the position survives in the encoded state.
func TestConversion(t *testing.T) {
	s := converting(t)
	data, to := s.Disk("data"), s.Disk("to")
	advance := func(pass uint32, want disks.Conversion) {
		t.Helper()
		s = With(t, s, meta.Command(&metapb.AdvanceConversion{Disk: to.ID[:], Run: s.Disk("to").Copy.Run, Pass: pass}))
		again, err := Decode(Encode(s))
		if err != nil || *again.Disk("to").Copy.Conversion != want {
			t.Fatalf("the conversion is at %+v, want %+v: %v", s.Disk("to").Copy.Conversion, want, err)
		}
	}
	first, second := to.PassSnapshot(1), to.PassSnapshot(2)
	s = With(t, s, CutOf(s, "data", 12, &metapb.CutDisk{Snapshot: first}, to.CopyLabel())...)
	s = With(t, s, CutOf(s, "data", 13, &metapb.CutDisk{Snapshot: "two"})...)
	advance(1, disks.Conversion{Next: "one"})
	late := step(s.Disk("to"), &metapb.StepCopy{Pass: 1, At: 512})
	advance(1, disks.Conversion{Base: "one", Next: first})
	Refused(t, s, late, change.ErrStale)
	Refused(t, s, meta.Command(&metapb.DeleteSnapshot{Disk: "to", Name: "one"}), change.ErrNotYet, "still being copied")
	if err := s.CheckCut(s.Disk("to"), "", "one"); !errors.Is(err, change.ErrNotYet) {
		t.Errorf("a rollback of the copy: %v", err)
	}
	if needless := s.NeedlessSnapshots(time.Now()); len(needless) > 0 {
		t.Errorf("snapshot %s would be deleted", needless[0].Name)
	}
	advance(1, disks.Conversion{Base: first})
	s = readBack(t, s, "to")
	become := CutOf(s, "data", 14, &metapb.CutDisk{Become: to.ID[:]})
	Refused(t, With(t, s, become[0]), become[1], change.ErrStale, "have not been copied")
	if canceled := With(t, s, DeleteCmd("to")); canceled.Snapshot(data.ID, "one").Family != data.Family || !canceled.FamilyGone(to.Family) {
		t.Error("a canceled conversion has left traces")
	}

	s = With(t, s, CutOf(s, "data", 15, &metapb.CutDisk{Snapshot: second}, to.CopyLabel())...)
	advance(2, disks.Conversion{Base: first, Next: "two"})
	advance(2, disks.Conversion{Base: "two", Next: second})
	advance(2, disks.Conversion{Base: second})
	was := s.Snapshot(data.ID, "two")
	s = With(t, s, become...)
	if now := s.Snapshot(data.ID, "two"); now.Family != to.Family || now.AsDisk().ID != was.AsDisk().ID || s.SnapshotCount() != 4 {
		t.Errorf("after the switch there are %d snapshots, and the second is %+v", s.SnapshotCount(), now)
	}
	if err := s.CheckCut(s.Disk("data"), "", "one"); err != nil {
		t.Error(err)
	}
}
