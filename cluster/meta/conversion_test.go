package meta

import (
	"errors"
	"testing"
	"time"

	"petal/cluster/meta/metapb"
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

// TestConversion checks that twins are protected, that a disk does not switch while a snapshot lacks its twin,
// that a stale report of progress is refused, and that the position survives in the encoded state.
func TestConversion(t *testing.T) {
	s := clusterOf(t, 3).with(t, diskOf("data", 1, "stripe"))
	s = s.with(t, cutOf(s, "data", 11, &metapb.CutDisk{Snapshot: "one"})...)
	create := copyOf("to", 2, "data", "mirror")
	create.GetCreateDisk().Replaces, create.GetCreateDisk().WithSnapshots = true, true
	s = s.with(t, create)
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
	refused(t, s.with(t, become[0]), become[1], ErrStale, "all snapshots")
	if cancelled := s.with(t, deleteCmd("to")); cancelled.Snapshot(data.ID, "one").Family != data.Family || !cancelled.FamilyGone(to.Family) {
		t.Error("a cancelled conversion has left traces")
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
