package plans_test

import (
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/cluster/meta/plans"
)

// TestReplicaRules checks that a disk which has yielded leaves all targets and schedules, and accepts only
// increments until it is taken over.
func TestReplicaRules(t *testing.T) {
	s := With(t, ClusterOf(t, 1), CreateCmd("a", 4, "iqn.2026-11.petal:a"))
	s = MustCut(t, s, "a", &metapb.CutDisk{Snapshot: "one"}, 1)
	cut := func(s *meta.State, rule metapb.ReplicaRule) error {
		_, err := CutOne(t, s, "a", &metapb.CutDisk{BackTo: "one", Replica: rule}, 9)
		return err
	}
	if cut(s, metapb.ReplicaRule_NEXT) == nil || cut(s, metapb.ReplicaRule_TAKE_OVER) == nil || cut(s, metapb.ReplicaRule_NO_REPLICA) != nil {
		t.Error("an ordinary disk is taken for a replica")
	}
	replacement := CopyOf("new", 5, "a", "")
	replacement.GetCreateDisk().Replaces = true
	if _, err := CutOne(t, With(t, s, replacement), "a", &metapb.CutDisk{Snapshot: "yielded", Replica: metapb.ReplicaRule_YIELD}, 2); err == nil {
		t.Error("a disk yields that is about to go on as its copy")
	}
	id := s.Disk("a").ID
	schedule := meta.Command(&metapb.Schedule{Name: "hourly", Disks: [][]byte{id[:]}, EveryS: 3600, Last: 1})
	s = MustCut(t, With(t, s, schedule), "a", &metapb.CutDisk{Snapshot: "yielded", Replica: metapb.ReplicaRule_YIELD}, 2)
	if !s.Disk("a").Replica || len(s.Exports(id)) > 0 || len(s.Schedules()) > 0 {
		t.Errorf("%+v, exports %v, schedules %v", s.Disk("a"), s.Exports(id), s.Schedules())
	}
	size := uint64(1 << 30)
	Refused(t, s, schedule, change.ErrInvalid, "petal replicate takeover")
	Refused(t, s, meta.Command(&metapb.UpdateDisk{Name: "a", Size: &size}), change.ErrInUse, "petal replicate takeover a")
	Refused(t, s, meta.Command(&metapb.UpdateDisk{Name: "a", Rename: "b"}), change.ErrInUse)
	Refused(t, s, meta.Command(&metapb.MapLun{Target: "iqn.2026-11.petal:a", Disk: "a", Auto: true}), change.ErrInUse)
	if cut(s, metapb.ReplicaRule_NO_REPLICA) == nil || cut(s, metapb.ReplicaRule_YIELD) == nil || cut(s, metapb.ReplicaRule_NEXT) != nil {
		t.Error("a replica is taken for an ordinary disk")
	}
	s = MustCut(t, s, "a", &metapb.CutDisk{BackTo: "one", Replica: metapb.ReplicaRule_TAKE_OVER}, 3)
	if s.Disk("a").Replica || cut(s, metapb.ReplicaRule_NEXT) == nil {
		t.Error("what was taken over is a replica still")
	}
}

// TestReplicationKeeps checks that the snapshots which a replication needs cannot be deleted, and that a disk
// is in at most one replication.
func TestReplicationKeeps(t *testing.T) {
	s := With(t, ClusterOf(t, 1), DiskOf("a", 4, "stripe"), DiskOf("b", 5, "stripe"))
	for i, name := range []string{"one", "two", "three"} {
		s = MustCut(t, s, "a", &metapb.CutDisk{Snapshot: name}, byte(i+1))
	}
	a, b := s.Disk("a").ID, s.Disk("b").ID
	set := func(disks ...meta.ID) *metapb.Command {
		x := &plans.Replication{Disks: disks, Names: []string{"a", "b"}[:len(disks)], To: []string{"there"}, Token: []byte("sealed"), Keep: 1}
		return meta.Command(x.Command())
	}
	drop := func(name string) *metapb.Command {
		return meta.Command(&metapb.DeleteSnapshot{Disk: "a", Name: name})
	}
	classed := set(a, b)
	classed.GetSetReplication().Class = "hdd"
	Refused(t, AtRelease(s, 3), classed, change.ErrInvalid, "needs petal 0.3")
	s = With(t, s, set(a, b))
	note := s.Replication(b).Note(plans.Replicated{Sent: meta.ID{15: 2}, Sending: meta.ID{15: 3}})
	s = With(t, s, meta.Command(note), drop("one"))
	Refused(t, s, drop("two"), change.ErrInUse, "petal replicate delete a")
	Refused(t, s, drop("three"), change.ErrInUse)
	Refused(t, s, set(a), change.ErrInUse, `together with disk "b"`)
	s = With(t, s, set(a, b)) // setting it again keeps the progress
	Refused(t, s, drop("two"), change.ErrInUse)
	elsewhere := set(a, b)
	elsewhere.GetSetReplication().To, elsewhere.GetSetReplication().EncryptedToken = []string{"elsewhere"}, []byte("another")
	s = With(t, s, elsewhere)
	Refused(t, s, meta.Command(note), change.ErrStale) // a note about the previous destination
	if x := s.Replication(a); x.Sent != (meta.ID{}) {
		t.Errorf("nothing has been sent there, but %+v", x)
	}
	s = With(t, s, meta.Command(&metapb.DeleteDisk{Name: "a", Snapshots: true}))
	if x := s.Replication(b); x == nil || len(x.Disks) != 1 || x.Names[0] != "b" {
		t.Errorf("%+v", x)
	}
}
