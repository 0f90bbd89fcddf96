package meta

import (
	"testing"

	"petal/cluster/meta/metapb"
)

// cutOne applies a hold and a cut to one disk.
func cutOne(t *testing.T, s *State, disk string, x *metapb.CutDisk, cut byte) (*State, error) {
	t.Helper()
	d, id := s.Disk(disk), ID{15: cut}
	x.Disk = d.ID[:]
	s = s.with(t, Command(&metapb.Hold{Cut: id[:], Disks: [][]byte{d.ID[:]}}))
	gmap := s.Family(d.Family).GMap
	return apply(s, Command(&metapb.Cut{Cut: id[:], Disks: []*metapb.CutDisk{x}, Versions: []*metapb.GMapVersions{{Gmap: gmap, Sum: s.Versions(gmap)}}}))
}

func mustCut(t *testing.T, s *State, disk string, x *metapb.CutDisk, cut byte) *State {
	t.Helper()
	s, err := cutOne(t, s, disk, x, cut)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// TestReplicaRules checks that a disk which has yielded leaves all targets and schedules, and accepts only
// increments until it is taken over.
func TestReplicaRules(t *testing.T) {
	s := clusterOf(t, 1).with(t, createCmd("a", 4, "iqn.2026-11.petal:a"))
	s = mustCut(t, s, "a", &metapb.CutDisk{Snapshot: "one"}, 1)
	cut := func(s *State, rule metapb.ReplicaRule) error {
		_, err := cutOne(t, s, "a", &metapb.CutDisk{BackTo: "one", Replica: rule}, 9)
		return err
	}
	if cut(s, metapb.ReplicaRule_NEXT) == nil || cut(s, metapb.ReplicaRule_TAKE_OVER) == nil || cut(s, metapb.ReplicaRule_NO_REPLICA) != nil {
		t.Error("an ordinary disk is taken for a replica")
	}
	replacement := copyOf("new", 5, "a", "")
	replacement.GetCreateDisk().Replaces = true
	if _, err := cutOne(t, s.with(t, replacement), "a", &metapb.CutDisk{Snapshot: "yielded", Replica: metapb.ReplicaRule_YIELD}, 2); err == nil {
		t.Error("a disk yields that is about to go on as its copy")
	}
	id := s.Disk("a").ID
	schedule := Command(&metapb.Schedule{Name: "hourly", Disks: [][]byte{id[:]}, EveryS: 3600, Last: 1})
	s = mustCut(t, s.with(t, schedule), "a", &metapb.CutDisk{Snapshot: "yielded", Replica: metapb.ReplicaRule_YIELD}, 2)
	if !s.Disk("a").Replica || len(s.Exports(id)) > 0 || len(s.Schedules()) > 0 {
		t.Errorf("%+v, exports %v, schedules %v", s.Disk("a"), s.Exports(id), s.Schedules())
	}
	size := uint64(1 << 30)
	refused(t, s, schedule, ErrInvalid, "petal replicate takeover")
	refused(t, s, Command(&metapb.UpdateDisk{Name: "a", Size: &size}), ErrInUse, "petal replicate takeover a")
	refused(t, s, Command(&metapb.UpdateDisk{Name: "a", Rename: "b"}), ErrInUse)
	refused(t, s, Command(&metapb.MapLun{Target: "iqn.2026-11.petal:a", Disk: "a", Auto: true}), ErrInUse)
	if cut(s, metapb.ReplicaRule_NO_REPLICA) == nil || cut(s, metapb.ReplicaRule_YIELD) == nil || cut(s, metapb.ReplicaRule_NEXT) != nil {
		t.Error("a replica is taken for an ordinary disk")
	}
	s = mustCut(t, s, "a", &metapb.CutDisk{BackTo: "one", Replica: metapb.ReplicaRule_TAKE_OVER}, 3)
	if s.Disk("a").Replica || cut(s, metapb.ReplicaRule_NEXT) == nil {
		t.Error("what was taken over is a replica still")
	}
}

// TestReplicationKeeps checks that the snapshots which a replication needs cannot be deleted, and that a disk
// is in at most one replication.
func TestReplicationKeeps(t *testing.T) {
	s := clusterOf(t, 1).with(t, diskOf("a", 4, "stripe"), diskOf("b", 5, "stripe"))
	for i, name := range []string{"one", "two", "three"} {
		s = mustCut(t, s, "a", &metapb.CutDisk{Snapshot: name}, byte(i+1))
	}
	a, b := s.Disk("a").ID, s.Disk("b").ID
	set := func(disks ...ID) *metapb.Command {
		x := &Replication{Disks: disks, Names: []string{"a", "b"}[:len(disks)], To: []string{"there"}, Token: []byte("sealed"), Keep: 1}
		return Command(x.Command())
	}
	drop := func(name string) *metapb.Command {
		return Command(&metapb.DeleteSnapshot{Disk: "a", Name: name})
	}
	classed := set(a, b)
	classed.GetSetReplication().Class = "hdd"
	refused(t, atRelease(s, 3), classed, ErrInvalid, "needs petal 0.3")
	s = s.with(t, set(a, b))
	note := s.Replication(b).Note(Replicated{Sent: ID{15: 2}, Sending: ID{15: 3}})
	s = s.with(t, Command(note), drop("one"))
	refused(t, s, drop("two"), ErrInUse, "petal replicate delete a")
	refused(t, s, drop("three"), ErrInUse)
	refused(t, s, set(a), ErrInUse, `together with disk "b"`)
	s = s.with(t, set(a, b)) // setting it again keeps the progress
	refused(t, s, drop("two"), ErrInUse)
	elsewhere := set(a, b)
	elsewhere.GetSetReplication().To, elsewhere.GetSetReplication().EncryptedToken = []string{"elsewhere"}, []byte("another")
	s = s.with(t, elsewhere)
	refused(t, s, Command(note), ErrStale) // a note about the previous destination
	if x := s.Replication(a); x.Sent != (ID{}) {
		t.Errorf("nothing has been sent there, but %+v", x)
	}
	s = s.with(t, Command(&metapb.DeleteDisk{Name: "a", Snapshots: true}))
	if x := s.Replication(b); x == nil || len(x.Disks) != 1 || x.Names[0] != "b" {
		t.Errorf("%+v", x)
	}
}
