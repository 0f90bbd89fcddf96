package meta

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"petal/cluster/meta/metapb"
)

func wantLabels(t *testing.T, s *State, disk string, want ...string) {
	t.Helper()
	stored, err := decode(s.encode())
	if err != nil {
		t.Fatal(err)
	}
	if got := stored.Disk(disk).Labels; !slices.Equal(got, want) {
		t.Fatalf("disk %s has the labels %q, want %q", disk, got, want)
	}
}

// TestDiskLabels checks that labels change together with a name or not at all, and that a clone gets only its own.
func TestDiskLabels(t *testing.T) {
	s := withTrash(t).with(t, Command(&metapb.UpdateDisk{Name: "data", Labels: []string{"b=2", "a=1", "ab=3"}}),
		Command(&metapb.CreateDisk{Id: append(make([]byte, 15), 9), Name: "clone", FromDisk: "data", FromSnapshot: "s", Labels: []string{"c="}}))
	wantLabels(t, s, "clone", "c=")
	changed := s.with(t, Command(&metapb.UpdateDisk{Name: "data", Rename: "new", Labels: []string{"b=x=y"}, RemoveLabels: []string{"a", "none"}}))
	wantLabels(t, changed, "new", "ab=3", "b=x=y")
	wantLabels(t, s, "data", "a=1", "ab=3", "b=2")

	var many []string
	for i := range maxLabels - 2 {
		many = append(many, fmt.Sprint("k", i, "=v"))
	}
	refused(t, s, Command(&metapb.UpdateDisk{Name: "data", Rename: "new", Labels: many}), ErrInvalid, "at most 16")
	refused(t, s, Command(&metapb.UpdateDisk{Name: "data", Labels: []string{"k=" + strings.Repeat("v", maxLabel)}}), ErrInvalid, "key=value")
	refused(t, s, Command(&metapb.UpdateDisk{Name: "data", Rename: "clone", Labels: []string{"k=v"}}), ErrExists, "clone")
	for _, c := range []*metapb.Command{Command(&metapb.CreateDisk{Labels: many}), Command(&metapb.UpdateDisk{Labels: many}),
		Command(&metapb.UpdateDisk{RemoveLabels: []string{"a"}})} {
		if _, r := unwrap(c); r.release != uint32(DiskLabels) {
			t.Errorf("%v is accepted from release %d on", c, r.release)
		}
	}
}

// TestDiskLabelsLast checks that a disk keeps its labels through a rollback, the trash and a conversion.
func TestDiskLabelsLast(t *testing.T) {
	label := Command(&metapb.UpdateDisk{Name: "data", Labels: []string{"k=v"}})
	s := withTrash(t).with(t, label)
	s = s.with(t, oneDiskCut(s, s.Disk("data"), 7, &metapb.CutDisk{BackTo: "s"})...)
	wantLabels(t, s, "data", "k=v")
	wantLabels(t, s.with(t, deleteAllCmd("data"), Command(&metapb.RestoreTrash{Entry: 2, Name: "back"})), "back", "k=v")

	s = withTwin(t).with(t, label)
	to := s.Disk("to")
	s = s.with(t, Command(&metapb.AdvanceConversion{Disk: to.ID[:], Run: 2, Pass: 1}))
	s = s.with(t, cutOf(s, "data", 13, &metapb.CutDisk{Become: to.ID[:]})...)
	if s.Disk("data").Family != to.Family {
		t.Fatal("the disk has not switched to its copy")
	}
	wantLabels(t, s, "data", "k=v")
}
