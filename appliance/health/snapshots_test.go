package health

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// leaveSnapshotBehind creates the snapshot NAME@old, and changes the disk to a mirror without it, as petal 0.2 does.
func leaveSnapshotBehind(agree func(...*metapb.Command) *meta.State, name string, id byte, scheme string) *meta.State {
	s := agree(create(name, id, scheme), create("copy", id+100, "mirror"))
	for i, x := range []*metapb.CutDisk{{Snapshot: "old"}, {Become: s.Disk("copy").ID[:]}} {
		x.Disk = s.Disk(name).ID[:]
		c := &metapb.Cut{Cut: append(make([]byte, 14), id, byte(i)), Disks: []*metapb.CutDisk{x}}
		for _, g := range s.GMaps() {
			c.Versions = append(c.Versions, &metapb.GMapVersions{Gmap: g.ID, Sum: s.Versions(g.ID)})
		}
		s = agree(meta.Command(&metapb.Hold{Cut: c.Cut, Disks: [][]byte{x.Disk}, Reads: true}), meta.Command(c))
	}
	return s
}

// TestEarlierSnapshots checks the conditions of snapshots that have an earlier scheme of their disk, and of the
// drains that they block.
func TestEarlierSnapshots(t *testing.T) { synctest.Test(t, earlierSnapshots) }

func earlierSnapshots(t *testing.T) {
	agree := agreeing(t)
	agree(start(1), join("n2"), start(2), join("n3"), start(3))
	leaveSnapshotBehind(agree, "one", 1, "stripe")
	s := leaveSnapshotBehind(agree, "three", 2, "mirror3")
	says := func(code Code, words ...string) {
		t.Helper()
		found := problemsWith(s, code)
		if (len(found) == 0) != (len(words) == 0) {
			t.Errorf("%s: %v", code, found)
		}
		for _, word := range words {
			if !strings.Contains(fmt.Sprint(found), word) {
				t.Errorf("%s lacks %q: %v", code, word, found)
			}
		}
	}
	says(snapshotDegraded)
	says(snapshotUnavailable)

	s = agree(meta.Command(&metapb.Drain{Name: "n3"}))
	says(drainBlocked, "earlier scheme of snapshot three@old", "`petal disk set three --scheme mirror`")

	s = agree(exclude(s, 3), meta.Command(&metapb.Reconfigure{Down: []uint32{3}}))
	says(snapshotDegraded, "snapshot three@old", "n3 is down", "`petal disk set three --scheme mirror`")
	says(snapshotUnavailable, "snapshot one@old", "only current copy is on n3", "systemctl start petal", "`petal snapshot delete one@old`")
	says(drainBlocked, "a part of snapshot one@old", "`petal snapshot delete one@old`")
	if got := NewDisks(s, true).OfSnapshot(s.Snapshot(s.Disk("one").ID, "old")); got != api.DiskUnavailable {
		t.Errorf("the snapshot is %s", got)
	}

	s = agree(meta.Command(&metapb.DeleteSnapshot{Disk: "one", Name: "old"}), meta.Command(&metapb.DeleteSnapshot{Disk: "three", Name: "old"}))
	says(snapshotDegraded)
	says(snapshotUnavailable)
	if why, _ := SnapshotObstacle(s, s.Node(3), time.Now()); why != "" {
		t.Errorf("without snapshots: %s", why)
	}
}
