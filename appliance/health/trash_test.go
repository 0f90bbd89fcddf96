package health

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// TestTrashConditions checks that an entry of the trash is reported only as an entry, and that it is named if it blocks a drain.
func TestTrashConditions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agree := agreeing(t)
		s := agree(start(1), join("n2"), start(2), join("n3"), start(3), meta.Command(&metapb.SetTrash{KeepS: 3600}),
			create("one", 1, "stripe"), create("three", 2, "mirror3"),
			meta.Command(&metapb.DeleteDisk{Name: "one"}), meta.Command(&metapb.DeleteDisk{Name: "three"}), meta.Command(&metapb.Drain{Name: "n3"}))
		if found := problemsWith(s, trashDamaged); len(found) > 0 {
			t.Errorf("while all nodes are up: %v", found)
		}
		if found := fmt.Sprint(problemsWith(s, drainBlocked)); !strings.Contains(found, "`petal disk trash empty three~2`") {
			t.Errorf("the drain: %s", found)
		}
		s = agree(exclude(s, 3), meta.Command(&metapb.Reconfigure{Down: []uint32{3}}))
		if found := problemsWith(s, trashDamaged); len(found) != 1 || !strings.Contains(fmt.Sprint(found), "`petal disk trash empty one~1`") {
			t.Errorf("while a node is down: %v", found)
		}
		if unwell := Unwell(s, true); len(unwell) > 0 {
			t.Errorf("the disks %v are listed", unwell)
		}
	})
}

// TestFillingBrickNamesTheTrash checks that the fix for a brick that fills up mentions the trash if, and only if, that uses the brick.
func TestFillingBrickNamesTheTrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agree := agreeing(t)
		names := func(s *meta.State) bool {
			return strings.Contains(fmt.Sprint(problemsWith(s, brickFilling)), "petal disk trash empty")
		}
		before := agree(start(1), meta.Command(&metapb.SetTrash{KeepS: 3600}), create("one", 1, "stripe"),
			meta.Command(&metapb.BrickSpace{Node: 1, Incarnation: 1, FullPercent: 80, Bytes: 1 << 30}))
		if after := agree(meta.Command(&metapb.DeleteDisk{Name: "one"})); names(before) || !names(after) {
			t.Errorf("the trash is named before the deletion: %v, and after it: %v", names(before), names(after))
		}
	})
}
