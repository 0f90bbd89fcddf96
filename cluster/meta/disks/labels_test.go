package disks_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
)

func wantLabels(t *testing.T, s *meta.State, disk string, want ...string) {
	t.Helper()
	stored, err := Decode(Encode(s))
	if err != nil {
		t.Fatal(err)
	}
	if got := stored.Disk(disk).Labels; !slices.Equal(got, want) {
		t.Fatalf("disk %s has the labels %q, want %q", disk, got, want)
	}
}

// TestDiskLabels checks that labels change together with a name or not at all, and that a clone gets only its own.
func TestDiskLabels(t *testing.T) {
	s := With(t, withTrash(t), meta.Command(&metapb.UpdateDisk{Name: "data", Labels: []string{"b=2", "a=1", "ab=3"}}),
		meta.Command(&metapb.CreateDisk{Id: append(make([]byte, 15), 9), Name: "clone", FromDisk: "data", FromSnapshot: "s", Labels: []string{"c="}}))
	wantLabels(t, s, "clone", "c=")
	changed := With(t, s, meta.Command(&metapb.UpdateDisk{Name: "data", Rename: "new", Labels: []string{"b=x=y"}, RemoveLabels: []string{"a", "none"}}))
	wantLabels(t, changed, "new", "ab=3", "b=x=y")
	wantLabels(t, s, "data", "a=1", "ab=3", "b=2")

	var many []string
	for i := range disks.MaxLabels - 2 {
		many = append(many, fmt.Sprint("k", i, "=v"))
	}
	Refused(t, s, meta.Command(&metapb.UpdateDisk{Name: "data", Rename: "new", Labels: many}), change.ErrInvalid, "at most 16")
	Refused(t, s, meta.Command(&metapb.UpdateDisk{Name: "data", Labels: []string{"k=" + strings.Repeat("v", disks.MaxLabel)}}), change.ErrInvalid, "key=value")
	Refused(t, s, meta.Command(&metapb.UpdateDisk{Name: "data", Rename: "clone", Labels: []string{"k=v"}}), change.ErrExists, "clone")
	for _, c := range []*metapb.Command{meta.Command(&metapb.CreateDisk{Labels: many}), meta.Command(&metapb.UpdateDisk{Labels: many}),
		meta.Command(&metapb.UpdateDisk{RemoveLabels: []string{"a"}})} {
		if release := meta.ReleaseOf(c); release != uint32(change.DiskLabels) {
			t.Errorf("%v is accepted from release %d on", c, release)
		}
	}
}

// TestDiskLabelsLast checks that a disk keeps its labels through a rollback, the trash and a conversion.
func TestDiskLabelsLast(t *testing.T) {
	label := meta.Command(&metapb.UpdateDisk{Name: "data", Labels: []string{"k=v"}})
	s := With(t, withTrash(t), label)
	s = With(t, s, oneDiskCut(s, s.Disk("data"), 7, &metapb.CutDisk{BackTo: "s"})...)
	wantLabels(t, s, "data", "k=v")
	wantLabels(t, With(t, s, deleteAllCmd("data"), meta.Command(&metapb.RestoreTrash{Entry: 2, Name: "back"})), "back", "k=v")

	s = With(t, withTwin(t), label)
	to := s.Disk("to")
	s = readBack(t, With(t, s, meta.Command(&metapb.AdvanceConversion{Disk: to.ID[:], Run: 2, Pass: 1})), "to")
	s = With(t, s, CutOf(s, "data", 13, &metapb.CutDisk{Become: to.ID[:]})...)
	if s.Disk("data").Family != to.Family {
		t.Fatal("the disk has not switched to its copy")
	}
	wantLabels(t, s, "data", "k=v")
}

// TestTransferLabelsTakeNoSlot checks that a disk with the most labels can be restored. A node of 0.4 would refuse that, so the
// others must agree with it.
func TestTransferLabelsTakeNoSlot(t *testing.T) {
	labels := []string{disks.ChangedLabel, disks.UnfinishedKey + "=restore"}
	for i := range disks.MaxLabels {
		labels = append(labels, fmt.Sprint("k", i, "=v"))
	}
	s := With(t, ClusterOf(t, 1), DiskOf("data", 1, "stripe"))
	update := meta.Command(&metapb.UpdateDisk{Name: "data", Labels: labels})
	With(t, s, update)
	Refused(t, AtRelease(s, uint32(change.DiskLabels)), update, change.ErrInvalid, "at most 16")
}
