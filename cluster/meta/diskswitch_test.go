package meta

import (
	"errors"
	"slices"
	"testing"

	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
)

// TestBecome checks that a disk switches to its copy only while reads are held, and that its old family
// remains until its last snapshot is deleted.
func TestBecome(t *testing.T) {
	s := build(t, initCmd(), start(1), createCmd("data", 1, "iqn.2026-11.petal:t"), createCmd("copy", 2, ""))
	data, to := s.Disk("data"), s.Disk("copy")
	was := data.Family
	hold := func(reads bool) *metapb.Command {
		return Command(&metapb.Hold{Cut: data.ID[:], Disks: [][]byte{data.ID[:]}, Reads: reads})
	}
	cut := func(on bool, x *metapb.CutDisk) *metapb.Command {
		x.Disk = data.ID[:]
		c := &metapb.Cut{Cut: data.ID[:], Disks: []*metapb.CutDisk{x}, HoldOn: on}
		for _, g := range s.GMaps() {
			c.Versions = append(c.Versions, &metapb.GMapVersions{Gmap: g.ID, Sum: s.Versions(g.ID)})
		}
		return Command(c)
	}
	become := func() *metapb.Command { return cut(false, &metapb.CutDisk{Become: to.ID[:]}) }
	if _, err := apply(s.with(t, hold(false)), become()); !errors.Is(err, ErrInvalid) {
		t.Errorf("readers of the old data do not wait: %v", err)
	}
	if _, err := apply(s, become()); !errors.Is(err, ErrStale) {
		t.Errorf("there is no hold: %v", err)
	}
	s = s.with(t, hold(true), cut(true, &metapb.CutDisk{Snapshot: "last"}))
	if d := s.Disk("data"); !d.Held || !d.ReadsHeld || len(s.Holds()) != 1 {
		t.Errorf("the hold does not last: %+v", d)
	}
	s = s.with(t, become())
	d := s.Disk("data")
	if d.ID != data.ID || d.Family != to.Family || d.Held || d.VVer <= data.VVer || len(s.Exports(d.ID)) != 1 || s.Disk("copy") != nil ||
		s.DiskByID(to.ID) != nil {
		t.Errorf("the disk is %+v", d)
	}
	again, err := decode(s.encode())
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range []*State{s, again} {
		if snap := s.Snapshot(d.ID, "last"); snap.Family != was || slices.Equal(s.Family(was).Lineage(snap.Epoch), nil) {
			t.Errorf("the snapshot is %+v", snap)
		}
	}
	if err := s.CheckCut(d, "", "last"); !errors.Is(err, ErrInvalid) || phrase.HintOf(err) == "" {
		t.Errorf("it goes back to another family: %v", err)
	}
	s = s.with(t, Command(&metapb.DeleteSnapshot{Disk: "data", Name: "last"}))
	if f := s.Family(was); f != nil && !f.Dropped {
		t.Errorf("nobody needs family %+v", f)
	}
}
