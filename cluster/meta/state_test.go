package meta_test

import (
	"errors"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// checkState checks the invariants of a state. pairs records which disk each (target, LUN) pair has ever had.
func checkState(t *rapid.T, s *meta.State, pairs map[exports.Export]meta.ID) {
	for _, d := range s.Disks() {
		if s.Disk(d.Name) != d || s.DiskByID(d.ID) != d {
			t.Fatalf("disk %q is not found by its name and id", d.Name)
		}
		if f := s.Family(d.Family); f == nil || f.Dropped {
			t.Fatalf("disk %q has no living family", d.Name)
		}
		if err := disks.CheckSize(d.Size, d.BlockSize); err != nil {
			t.Fatal(err)
		}
		if d.Replica && len(s.Exports(d.ID)) > 0 {
			t.Fatalf("replica %q is exported", d.Name)
		}
		if d.Copy != nil && (s.DiskByID(d.Copy.Of) == nil || s.CopyOf(d.Copy.Of) != d) {
			t.Fatalf("disk %q is a copy of nothing that is known to be copied", d.Name)
		}
	}
	for _, d := range s.Copies() {
		if d == nil || d.Copy == nil {
			t.Fatalf("%+v is no copy", d)
		}
	}
	CheckSnapshots(t, s)
	dropped := slices.DeleteFunc(s.Families(), func(f *disks.Family) bool {
		for x := range f.Epochs() {
			awaited := func(id placement.NodeID) bool { return s.Node(id) != nil && !slices.Contains(x.Freed, id) }
			if x.Dropped && !slices.ContainsFunc(s.Holders(f.GMap), awaited) {
				t.Fatalf("node %d of family %d is freed everywhere, and still there", x.ID, f.ID)
			}
		}
		return !f.Dropped && !slices.ContainsFunc(slices.Collect(f.Epochs()), func(x disks.Epoch) bool { return x.Dropped })
	})
	s.DroppedSince(&disks.Catalog{}, func(f *disks.Family) {
		if len(dropped) == 0 || dropped[0] != f {
			t.Fatalf("family %d is told to be dropped", f.ID)
		}
		dropped = dropped[1:]
	})
	if len(dropped) > 0 {
		t.Fatalf("family %d is dropped, and nobody is told", dropped[0].ID)
	}
	for _, target := range s.Targets() {
		last := -1
		for _, l := range target.LUNs {
			if int(l.Number) <= last {
				t.Fatalf("LUNs of %s are out of order", target.Name)
			}
			last = int(l.Number)
			if s.DiskByID(l.Disk) == nil {
				t.Fatalf("LUN %d of %s maps no disk", l.Number, target.Name)
			}
			k := exports.Export{Target: target.Name, LUN: l.Number}
			if had, ok := pairs[k]; ok && had != l.Disk {
				t.Fatalf("LUN %d of %s was given to a second disk", l.Number, target.Name)
			}
			pairs[k] = l.Disk
		}
	}
	for _, d := range s.Disks() {
		var want []exports.Export
		for _, target := range s.Targets() {
			for _, l := range target.LUNs {
				if l.Disk == d.ID {
					want = append(want, exports.Export{Target: target.Name, LUN: l.Number})
				}
			}
		}
		if !slices.Equal(s.Exports(d.ID), want) {
			t.Fatalf("disk %q is exported at %v, and said to be at %v", d.Name, want, s.Exports(d.ID))
		}
	}
	s.ReservationsSince(&disks.Catalog{}, func(id meta.ID) {
		if s.DiskByID(id) == nil {
			t.Fatalf("reservations of no disk")
		}
	})
}

func TestNames(t *testing.T) {
	for name, ok := range map[string]bool{"a": true, "data-1.x_y": true, "": false, "A": false, "-a": false, "a b": false, "a/b": false,
		"a23456789012345678901234567890123456789012345678901234567890123": true, "a234567890123456789012345678901234567890123456789012345678901234": false} {
		if err := disks.CheckDiskName(name); (err == nil) != ok {
			t.Errorf("disk name %q: %v", name, err)
		}
	}
	for name, ok := range map[string]bool{"iqn.2026-11.petal:demo": true, "iqn.2026-11.com.example": true, "eui.02004567a425678d": true,
		"naa.52004567ba64678d": true,
		"iqn.2026-13.petal:x":  false, "iqn.2026-11.petal:": false, "IQN.2026-11.petal:x": false, "demo": false, "iqn.2026-11.petal:a b": false} {
		if err := exports.CheckISCSIName(name); (err == nil) != ok {
			t.Errorf("iSCSI name %q: %v", name, err)
		}
	}
}

func TestSeal(t *testing.T) {
	s, err := meta.NewCipher([32]byte{1})
	if err != nil {
		t.Fatal(err)
	}
	sealed := s.Encrypt("a", []byte("secret"))
	if got, err := s.Decrypt("a", sealed); err != nil || string(got) != "secret" {
		t.Fatalf("open: %q, %v", got, err)
	}
	if _, err := s.Decrypt("b", sealed); !errors.Is(err, meta.ErrDecrypt) {
		t.Errorf("another owner's secret opens: %v", err)
	}
	sealed[len(sealed)-1] ^= 1
	if _, err := s.Decrypt("a", sealed); !errors.Is(err, meta.ErrDecrypt) {
		t.Errorf("a changed secret opens: %v", err)
	}
	if _, err := s.Decrypt("a", nil); !errors.Is(err, meta.ErrDecrypt) {
		t.Errorf("nothing opens: %v", err)
	}
}
