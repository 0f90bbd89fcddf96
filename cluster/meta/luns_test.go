package meta

import (
	"testing"

	"petal/cluster/meta/metapb"
)

// TestTargetWithDisk checks that a target created with a disk and an access list is restricted from the
// start, and is deleted with its last disk.
func TestTargetWithDisk(t *testing.T) {
	const iqn = "iqn.2026-11.petal:a"
	first := createCmd("d", 1, iqn)
	first.GetCreateDisk().Acl = []string{"iqn.2026-11.host:a"}
	s := clusterOf(t, 1).with(t, first, createCmd("e", 2, iqn))
	if got := s.Target(iqn); len(got.ACL) != 1 || len(got.LUNs) != 2 {
		t.Fatalf("%+v", got)
	}
	again := createCmd("f", 3, iqn)
	again.GetCreateDisk().Acl = []string{"iqn.2026-11.host:b"}
	refused(t, s, again, ErrExists, "petal target acl")
	if s = s.with(t, deleteCmd("d")); s.Target(iqn) == nil {
		t.Error("the target is gone before its last disk")
	}
	if s = s.with(t, deleteCmd("e")); s.Target(iqn) != nil {
		t.Error("the target has outlived its disks")
	}
	if s = s.with(t, createCmd("g", 4, iqn), deleteCmd("g")); s.Target(iqn) == nil {
		t.Error("a target without a list is gone with its disk")
	}
}

// TestDeleteDiskOfTwoLUNs checks that deleting a disk removes both its LUNs, and the target that was created
// with it.
func TestDeleteDiskOfTwoLUNs(t *testing.T) {
	const iqn = "iqn.2026-11.petal:a"
	first := createCmd("d", 1, iqn)
	first.GetCreateDisk().Acl = []string{"iqn.2026-11.host:a"}
	second := Command(&metapb.MapLun{Target: iqn, Disk: "d", Number: 5})
	s := clusterOf(t, 1).with(t, first, second)
	if n := len(s.Target(iqn).LUNs); n != 2 {
		t.Fatalf("%d LUNs", n)
	}
	if s = s.with(t, deleteCmd("d")); s.Target(iqn) != nil {
		t.Error("the target has outlived its disk")
	}
}
