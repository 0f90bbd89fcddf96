package layout_test

import (
	"fmt"
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

func TestNewDisksHaveClasses(t *testing.T) {
	copyOf := SpreadDisk("copy", 6, "")
	copyOf.GetCreateDisk().Copy, copyOf.GetCreateDisk().FromDisk = true, "tiered"
	s := With(t, MixedCluster(t), SpreadDisk("plain", 1, ""), ClassedDisk("slow", 2, "mirror", "hdd", "hdd"),
		ClassedDisk("tiered", 3, "parity:2+2", "ssd", "hdd"), ClassedDisk("cold", 4, "parity:2+2", "hdd", "hdd"), DiskAt("home", 5, "mirror", 1), copyOf)
	s = Reread(t, s)
	for disk, want := range map[string]string{"plain": "{ssd ssd}", "slow": "{hdd hdd}", "tiered": "{ssd hdd}", "home": "{ssd ssd}", "copy": "{ssd hdd}"} {
		if got := fmt.Sprint(ClassesOf(s, disk)); got != want {
			t.Errorf("disk %s has the classes %s, want %s", disk, got, want)
		}
	}
	if parts := MisplacedParts(s); len(parts) > 0 {
		t.Error(parts)
	}
	Refused(t, s, ClassedDisk("x", 9, "mirror", "nvme", "nvme"), change.ErrNotFound, "nvme", "classes ssd and hdd")
	Refused(t, s, ClassedDisk("x", 9, "mirror", "ssd", "hdd"), change.ErrInvalid, "only a disk with parity")
	Refused(t, s, ClassedDisk("x", 9, "parity:2+2", "hdd", "ssd"), change.ErrInvalid, "4 nodes that hold data of class ssd", "has 3",
		"class with --sealed-class")
	Refused(t, With(t, s, ClassOf("n1", 0, "nvme")), ClassedDisk("x", 9, "parity:2+1", "nvme", "hdd"), change.ErrInvalid,
		"2 nodes that hold data of class nvme")
	Refused(t, s, DiskAt("x", 9, "mirror", 4), change.ErrInvalid, "no brick of class ssd")
	Refused(t, s, ClassOf("n1", 0, "fast one"), change.ErrInvalid, "not the name of a class")

	// A new disk does not share a placement whose data has yet to leave a brick of another class.
	s = With(t, s, ClassOf("n2", 1, "ssd"))
	before := MisplacedParts(s)
	s = With(t, s, ClassedDisk("later", 7, "mirror", "hdd", "hdd"))
	if gmap := s.Family(s.Disk("later").Family).GMap; len(before) == 0 || !slices.Equal(before, MisplacedParts(s)) || s.UsesUnfitBricks(s.GMap(gmap)) {
		t.Errorf("misplaced: %v, and with the new disk %v", before, MisplacedParts(s))
	}
}

// TestConfiguredClass checks that the later of a command and a change of the configuration decides.
func TestConfiguredClass(t *testing.T) {
	report := func(class string) *metapb.Command {
		return meta.Command(&metapb.BrickSpace{Node: 1, Incarnation: 1, Class: class})
	}
	s := ClusterOf(t, 2)
	for i, step := range []struct {
		cmd  *metapb.Command
		want placement.Class
	}{
		{report("hdd"), "hdd"}, {ClassOf("n1", 0, "ssd"), "ssd"}, {report("hdd"), "ssd"},
		{report(""), "ssd"}, {report("not valid"), "ssd"}, {report("default"), ""},
	} {
		if s = Reread(t, With(t, s, step.cmd)); s.Node(1).Brick(0).Class != step.want {
			t.Fatalf("step %d: class %s, want %s", i, s.Node(1).Brick(0).Class, step.want)
		}
	}
}

// TestFullClassIsNamed checks that the event about a full brick, and the reason why work waits for it, name its class.
func TestFullClassIsNamed(t *testing.T) {
	s := With(t, MixedCluster(t), ClassedDisk("tiered", 1, "parity:2+1", "ssd", "hdd"),
		meta.Command(&metapb.BrickSpace{Node: 2, Incarnation: 1, Path: "/ssd", FullPercent: layout.FullPercent}))
	if got := s.Events()[len(s.Events())-1].Text; got != "brick /ssd (class ssd) of node n2 is more than 95% full" {
		t.Errorf("the event is %q", got)
	}
	for class, want := range map[placement.Class]string{"ssd": "a brick of class ssd on n2 is nearly full", "hdd": ""} {
		if got := s.FullBrickIn(s.Disk("tiered"), class); got != want {
			t.Errorf("class %s: %q, want %q", class, got, want)
		}
	}
}
