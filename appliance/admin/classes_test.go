package admin

import (
	"strings"
	"testing"
	"testing/synctest"

	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// twoClasses returns a cluster with two nodes of class ssd, three of class hdd, and the disks fast, slow and tiered.
func twoClasses(t *testing.T) func(...*metapb.Command) *meta.State {
	agree := stateMachine(t)
	agree(start(1), join("n2"), start(2), join("n3"), start(3), join("n4"), start(4), join("n5"), start(5))
	for node, class := range map[string]string{"n1": "ssd", "n2": "ssd", "n3": "hdd", "n4": "hdd", "n5": "hdd"} {
		agree(meta.Command(&metapb.SetBrickClass{Node: node, Class: class}))
	}
	in := func(copies, shards placement.Class, c *metapb.Command) *metapb.Command {
		c.GetCreateDisk().Classes = layout.EncodeClasses(placement.Classes{Copies: copies, Shards: shards})
		return c
	}
	agree(in("ssd", "ssd", create("fast", 1, "mirror")), in("hdd", "hdd", create("slow", 2, "stripe")), in("ssd", "hdd", create("tiered", 3, "parity:2+1")))
	return agree
}

// TestHintNamesFullClass checks that the hint for a copy that does not fit adds a drive to the class that is full.
func TestHintNamesFullClass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := twoClasses(t)(meta.Command(&metapb.SetTrash{KeepS: 3600}))
		err := noSpaceForCopy(s, "fast", cluster.DiskSpec{Classes: &placement.Classes{Copies: "ssd", Shards: "hdd"}}, 0)
		if hint := phrase.HintOf(err); !strings.Contains(hint, "`petal drive add --drive DRIVE --class hdd`") {
			t.Errorf("the hint is %q", hint)
		}
	})
}
