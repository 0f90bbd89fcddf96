package snapshot

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
)

// TestPinnedScheduleIsNotIdle checks that a schedule deletes an expired snapshot once a replication has released it,
// although no snapshot has changed.
func TestPinnedScheduleIsNotIdle(t *testing.T) {
	s, id, now := &meta.State{}, meta.ID{1}, time.Date(2026, 3, 2, 0, 30, 0, 0, time.UTC)
	apply := func(messages ...proto.Message) {
		for _, msg := range messages {
			cmd := meta.Command(msg)
			cmd.UnixMs = now.UnixMilli()
			var err error
			if s, err = s.Apply(cmd); err != nil {
				t.Fatal(err)
			}
		}
	}
	replication := &plans.Replication{Disks: []meta.ID{id}, Names: []string{"a"}, To: []string{"there"}, Token: []byte{1}, Keep: 1}
	apply(&metapb.Init{ClusterId: id[:], NodeName: "n1", Release: change.Release}, &metapb.CreateDisk{Id: id[:], Name: "a", Size: 512, BlockSize: 512},
		&metapb.Schedule{Name: "hourly", Disks: [][]byte{id[:]}, EveryS: 3600, Last: 1},
		replication.Command(), replication.Note(plans.Replicated{Sent: meta.ID{'x'}}))
	for _, name := range []string{"x", "y"} {
		cut := meta.ID{name[0]}
		apply(&metapb.Hold{Cut: cut[:], Disks: [][]byte{id[:]}}, &metapb.Cut{Cut: cut[:], Disks: []*metapb.CutDisk{{Disk: id[:], Snapshot: name}},
			Labels: []string{disks.ScheduleLabel + "hourly"}, Versions: []*metapb.GMapVersions{{Gmap: 1, Sum: s.Versions(1)}}})
	}
	var idle idleSchedules
	for _, released := range []bool{false, true} {
		if released {
			apply(&metapb.RemoveReplication{Disk: id[:]})
		}
		idle.follow(s)
		if due, prunes := idle.work(s.NamedSchedule("hourly"), time.UTC, now); due || prunes != released {
			t.Errorf("released %t: due %t, prunes %t", released, due, prunes)
		}
	}
}
