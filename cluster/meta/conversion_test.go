package meta

import (
	"errors"
	"testing"
	"time"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// cutOf returns the commands that hold a disk, including its reads, and cut it.
func cutOf(s *State, disk string, id byte, x *metapb.CutDisk, labels ...string) []*metapb.Command {
	x.Disk = s.Disk(disk).ID[:]
	c := &metapb.Cut{Cut: append(make([]byte, 15), id), Disks: []*metapb.CutDisk{x}, Labels: labels}
	for _, g := range s.GMaps() {
		c.Versions = append(c.Versions, &metapb.GMapVersions{Gmap: g.ID, Sum: s.Versions(g.ID)})
	}
	return []*metapb.Command{Command(&metapb.Hold{Cut: c.Cut, Disks: [][]byte{x.Disk}, Reads: true}), Command(c)}
}

// converting returns a state in which the mirror "data" is being converted to the stripe "to". The disk has
// doubled in size since its snapshot "one".
func converting(t *testing.T) *State {
	s := clusterOf(t, 3).with(t, diskOf("data", 1, "mirror"))
	s = s.with(t, cutOf(s, "data", 11, &metapb.CutDisk{Snapshot: "one"})...)
	create := copyOf("to", 2, "data", "stripe")
	create.GetCreateDisk().Replaces, create.GetCreateDisk().WithSnapshots = true, true
	return s.with(t, Command(&metapb.UpdateDisk{Name: "data", Size: new(2 * s.Disk("data").Size)}), create)
}

// withTwin continues the conversion of converting until the snapshot "one" has its twin.
func withTwin(t *testing.T) *State {
	s := converting(t)
	to := s.Disk("to")
	s = s.with(t, cutOf(s, "data", 12, &metapb.CutDisk{Snapshot: to.PassSnapshot(1)}, to.CopyLabel())...)
	for run := range uint64(2) {
		s = s.with(t, Command(&metapb.AdvanceConversion{Disk: to.ID[:], Run: run, Pass: 1}))
	}
	return s
}

// TestLossCancelsConversion checks that the twins are deleted with a copy of which a part is given up.
func TestLossCancelsConversion(t *testing.T) {
	s := withTwin(t)
	to, c := s.Disk("to"), AcceptLoss([]placement.Brick{{Server: 3}})
	c.Over = []uint32{3}
	s = s.with(t, Command(c))
	if s.Disk("to") != nil || len(s.Snapshots(to.ID)) > 0 || !s.FamilyGone(to.Family) {
		t.Errorf("the copy is %+v, and has %d snapshots", s.Disk("to"), len(s.Snapshots(to.ID)))
	}
	if _, err := decode(s.encode()); err != nil {
		t.Error(err)
	}
}

// TestCloneOfTwin checks that a clone of a twin has the size of the original snapshot, not that of the copy.
func TestCloneOfTwin(t *testing.T) {
	s := withTwin(t).with(t, Command(&metapb.CreateDisk{Id: append(make([]byte, 15), 9), Name: "clone", FromDisk: "to", FromSnapshot: "one"}))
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
	advance := func(pass uint32, want Conversion) {
		t.Helper()
		s = s.with(t, Command(&metapb.AdvanceConversion{Disk: to.ID[:], Run: s.Disk("to").Copy.Run, Pass: pass}))
		again, err := decode(s.encode())
		if err != nil || *again.Disk("to").Copy.Conversion != want {
			t.Fatalf("the conversion is at %+v, want %+v: %v", s.Disk("to").Copy.Conversion, want, err)
		}
	}
	first, second := to.PassSnapshot(1), to.PassSnapshot(2)
	s = s.with(t, cutOf(s, "data", 12, &metapb.CutDisk{Snapshot: first}, to.CopyLabel())...)
	s = s.with(t, cutOf(s, "data", 13, &metapb.CutDisk{Snapshot: "two"})...)
	advance(1, Conversion{Next: "one"})
	late := step(s.Disk("to"), &metapb.StepCopy{Pass: 1, At: 512})
	advance(1, Conversion{Base: "one", Next: first})
	refused(t, s, late, ErrStale)
	refused(t, s, Command(&metapb.DeleteSnapshot{Disk: "to", Name: "one"}), ErrNotYet, "still being copied")
	if err := s.CheckCut(s.Disk("to"), "", "one"); !errors.Is(err, ErrNotYet) {
		t.Errorf("a rollback of the copy: %v", err)
	}
	if needless := s.NeedlessSnapshots(time.Now()); len(needless) > 0 {
		t.Errorf("snapshot %s would be deleted", needless[0].Name)
	}
	advance(1, Conversion{Base: first})
	become := cutOf(s, "data", 14, &metapb.CutDisk{Become: to.ID[:]})
	refused(t, s.with(t, become[0]), become[1], ErrStale, "have not been copied")
	if canceled := s.with(t, deleteCmd("to")); canceled.Snapshot(data.ID, "one").Family != data.Family || !canceled.FamilyGone(to.Family) {
		t.Error("a canceled conversion has left traces")
	}

	s = s.with(t, cutOf(s, "data", 15, &metapb.CutDisk{Snapshot: second}, to.CopyLabel())...)
	advance(2, Conversion{Base: first, Next: "two"})
	advance(2, Conversion{Base: "two", Next: second})
	advance(2, Conversion{Base: second})
	was := s.Snapshot(data.ID, "two")
	s = s.with(t, become...)
	if now := s.Snapshot(data.ID, "two"); now.Family != to.Family || now.AsDisk().ID != was.AsDisk().ID || s.SnapshotCount() != 4 {
		t.Errorf("after the switch there are %d snapshots, and the second is %+v", s.SnapshotCount(), now)
	}
	if err := s.CheckCut(s.Disk("data"), "", "one"); err != nil {
		t.Error(err)
	}
}
