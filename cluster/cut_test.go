package cluster

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/cluster/volume"
	"petal/cluster/volume/volumetest"
	"petal/tools/testenv"
)

// TestSnapshots takes snapshots of two disks at one moment. It checks that the snapshots and a clone keep the
// old contents after both disks have changed, and that a rollback restores them.
func TestSnapshots(t *testing.T) { virtual(t, snapshots) }

func snapshots(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	n := c.nodes[1].Node
	for _, name := range []string{"a", "b"} {
		if _, err := n.CreateDisk(t.Context(), DiskSpec{Name: name, Size: 1 << 20, BlockSize: 4096}); err != nil {
			t.Fatal(err)
		}
	}
	write := func(v *volume.Volume, tag uint64, off int) []byte {
		t.Helper()
		data := volumetest.Pattern(tag, 128<<10)
		if err := <-volumetest.Write(v, uint64(off), data, false); err != nil {
			t.Fatal(err)
		}
		return data
	}
	check := func(what string, v *volume.Volume, want ...[]byte) {
		t.Helper()
		all := slices.Concat(want...)
		if r := <-volumetest.Read(v, 0, len(all)); r.Err != nil || !bytes.Equal(r.Data, all) {
			t.Fatalf("%s is not as it should be: %v", what, r.Err)
		}
	}
	a, b := c.volume(0, "a"), c.volume(2, "b")
	first, second := write(a, 1, 0), write(b, 2, 0)
	s, err := n.Snapshots().Take(t.Context(), []CutDisk{{Disk: "a", Snapshot: "one"}, {Disk: "b", Snapshot: "one"}}, []string{"by=test"})
	if err != nil {
		t.Fatal(err)
	}
	third := write(a, 3, 64<<10)
	zeros := make([]byte, 128<<10)
	disk := s.Disk("a")
	of := func(disk, name string) *volume.Volume {
		t.Helper()
		s := n.State()
		v, err := n.SnapshotVolume(s.Snapshot(s.Disk(disk).ID, name))
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
	check("snapshot of a", of("a", "one"), first, zeros)
	check("snapshot of b", of("b", "one"), second, zeros)
	check("disk a", a, first[:64<<10], third, zeros[:64<<10])

	create := &metapb.CreateDisk{Id: bytes.Repeat([]byte{7}, 16), Name: "clone", FromDisk: "a", FromSnapshot: "one"}
	if _, err = n.Propose(t.Context(), meta.Command(create)); err != nil {
		t.Fatal(err)
	}
	clone := c.volume(0, "clone")
	fourth := write(clone, 4, 128<<10)
	check("the clone", clone, first, fourth)
	check("the snapshot below it", of("a", "one"), first, zeros)

	if _, err = n.Snapshots().Take(t.Context(), []CutDisk{{Disk: "a", Snapshot: "two", BackTo: "one"}}, nil); err != nil {
		t.Fatal(err)
	}
	check("disk a after it was rolled back", a, first, zeros)
	check("what it was before", of("a", "two"), first[:64<<10], third, zeros[:64<<10])
	fifth := write(a, 5, 0)
	check("disk a at another node", c.volume(2, "a"), fifth, zeros)

	// The first disk is rolled back to a snapshot of its clone.
	if _, err = n.Snapshots().Take(t.Context(), []CutDisk{{Disk: "clone", Snapshot: "three"}}, nil); err != nil {
		t.Fatal(err)
	}
	for _, x := range []CutDisk{{Disk: "a", TakenFrom: "clone"}, {Disk: "clone", TakenFrom: "a"}, {Disk: "a", TakenFrom: "clone"}} {
		x.BackTo = "three"
		if _, err = n.Snapshots().Take(t.Context(), []CutDisk{x}, nil); err != nil {
			t.Fatal(err)
		}
		check("the snapshot that "+x.Disk+" has taken over", of(x.Disk, "three"), first, fourth)
	}
	if err = n.DeleteDisk(t.Context(), "clone", false, false); err != nil {
		t.Fatal(err)
	}
	check("disk a as the clone was", a, first, fourth)
	write(a, 6, 0)
	check("the snapshot that it has from there", of("a", "three"), first, fourth)

	for _, x := range []struct {
		what string
		err  error
		kind error
	}{
		{"a snapshot of another family",
			second1(n.Snapshots().Take(t.Context(), []CutDisk{{Disk: "b", BackTo: "three", TakenFrom: "a"}}, nil)), change.ErrNotFound},
		{"a name that there is", second1(n.Snapshots().Take(t.Context(), []CutDisk{{Disk: "a", Snapshot: "one"}}, nil)), change.ErrExists},
		{"a disk that there is not", second1(n.Snapshots().Take(t.Context(), []CutDisk{{Disk: "c", Snapshot: "one"}}, nil)), change.ErrNotFound},
		{"a disk with snapshots is deleted", n.DeleteDisk(t.Context(), "a", false, false), change.ErrInUse},
	} {
		if !errors.Is(x.err, x.kind) {
			t.Errorf("%s: %v", x.what, x.err)
		}
	}
	if now := n.State().DiskByID(disk.ID); now.Held || len(n.State().Holds()) > 0 {
		t.Error("writes wait for nothing")
	}
}

func second1(_ *meta.State, err error) error { return err }

// TestSchedule checks that snapshots are taken when they are due and deleted when they expire, also after the
// node that ran the schedule has failed.
func TestSchedule(t *testing.T) {
	testenv.Long(t)
	virtual(t, schedule)
}

func schedule(t *testing.T) {
	c := newMemCluster(t, 3, 1)
	disk, err := c.nodes[0].CreateDisk(t.Context(), DiskSpec{Name: "data", Size: 1 << 20, BlockSize: 4096})
	if err != nil {
		t.Fatal(err)
	}
	every := &plans.Schedule{Name: "often", Disks: []meta.ID{disk.ID}, Every: time.Minute, Keep: plans.Keep{Last: 3}}
	if _, err = c.nodes[0].Propose(t.Context(), meta.Command(every.Command())); err != nil {
		t.Fatal(err)
	}
	snapshots := func(i int) []*disks.Snapshot { return c.nodes[i].State().Snapshots(disk.ID) }
	three := func(i int, after time.Time) {
		t.Helper()
		eventually(t, c.nodes[i].Node, func(s *meta.State) bool {
			all := s.Snapshots(disk.ID)
			return len(all) == 3 && all[0].Created.After(after)
		})
	}
	began := time.Now()
	<-time.After(4 * time.Minute)
	three(0, began)
	for i, x := range snapshots(0)[1:] {
		if gap := x.Created.Sub(snapshots(0)[i].Created); gap < 50*time.Second || gap > 70*time.Second {
			t.Errorf("%s was made %v after %s", x.Name, gap, snapshots(0)[i].Name)
		}
	}
	c.kill(0)
	began = time.Now()
	<-time.After(4 * time.Minute)
	three(1, began)
}
