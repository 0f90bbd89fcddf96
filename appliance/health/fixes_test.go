package health

import (
	"strings"
	"testing"
	"testing/synctest"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// TestFixesFitTheFailure checks that the status advises replacing what has failed instead of adding a node, and that it
// neither offers a restart nor understates the loss after a brick was given up.
func TestFixesFitTheFailure(t *testing.T) { synctest.Test(t, fixesFitTheFailure) }

func fixesFitTheFailure(t *testing.T) {
	agree := agreeing(t)
	small := create("one", 2, "stripe")
	small.GetCreateDisk().Size = placement.ChunkSize
	s := agree(start(1), join("n2"), start(2), join("n3"), start(3), create("three", 1, "mirror3"), small)
	expect := func(disk, has, lacks string) {
		t.Helper()
		h := NewDisks(s, true).Of(s.Disk(disk))
		text := strings.Join(append(h.Why, h.Fix...), "; ")
		for _, c := range Members(s, Facts{Self: 1}) {
			text += "; " + c.String()
		}
		if !strings.Contains(text, has) || strings.Contains(text, lacks) {
			t.Errorf("want %q without %q in: %s", has, lacks, text)
		}
	}
	s = agree(exclude(s, 3), meta.Command(&metapb.Reconfigure{Down: []uint32{3}}))
	expect("three", "`petal setup --token - --replace n3`", "add a node")

	// The disk has one chunk, so one link holds all of it.
	d := s.Disk("one")
	holder := s.LinkNodes(s.GMap(s.Family(d.Family).GMap).LinkOf(placement.BucketOf(d.Family, 0)))[0]
	node, incarnation := uint32(holder), s.Node(holder).Incarnation
	s = agree(meta.Command(&metapb.Reconfigure{Up: []uint32{3}}),
		meta.Command(&metapb.BrickSpace{Node: node, Incarnation: incarnation, Path: "/b"}),
		meta.Command(&metapb.BrickFailed{Node: node, Incarnation: incarnation}))
	expect("one", "bring the brick of "+s.NameOf(holder)+" back into service", "bring "+s.NameOf(holder))
	s = agree(meta.Command(meta.AcceptLoss([]placement.Brick{{Server: holder}})))
	expect("one", `100% of disk "one" was lost`, "systemctl restart")
	expect("three", "`petal brick replace /b --drive DRIVE`", "add a node")
}

// TestRemovedNodeIsOnlyStopped checks that the fixes of a removed node name its machine, and do not recover the cluster.
func TestRemovedNodeIsOnlyStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, stops := agreeing(t)(start(1), join("n2"), start(2)), 0
		for _, c := range Problems(s, Facts{Self: 3, Name: "n3", Removed: []string{"n1"}, Silent: []placement.NodeID{1}}) {
			for _, f := range c.Fixes {
				if f.Command == "systemctl stop petal" && f.Node == "n3" {
					stops++
				} else if f.Command != "" && c.Subject.Kind == "node" {
					t.Errorf("%s has the fix `%s` on %q", c.Code, f.Command, f.Node)
				}
			}
		}
		if stops == 0 {
			t.Error("no fix stops the node")
		}
	})
}
