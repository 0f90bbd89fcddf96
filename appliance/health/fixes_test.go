package health

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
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
	expect("one", `100% of disk "one" is unavailable`, "33%")
	expect("one", "`petal status` on "+s.NameOf(holder)+" may show a way that loses less", "was lost") // the brick's journal may only be damaged
	if h := NewDisks(s, true).Of(d); h.Served != 0 {
		t.Errorf("%d%% of the disk is served", h.Served)
	}

	// The node's refusal of an empty directory suggests a replacement without --accept-loss, which would be refused too.
	refusal := &change.Error{Kind: change.ErrNotFound, Advice: "run `petal drive replace /b --drive DRIVE`"}
	text := fmt.Sprint(Problems(s, Facts{Self: holder, Cluster: working, Bricks: []Brick{{Path: "/b", Failed: refusal}}}))
	if strings.Contains(text, "DRIVE`") || !strings.Contains(text, "DRIVE --accept-loss`") || !strings.Contains(text, "mount the drive") {
		t.Errorf("the fixes for the brick with the only copy: %s", text)
	}
	s = agree(meta.Command(layout.AcceptLoss([]placement.Brick{{Server: holder}})))
	expect("one", `100% of disk "one" was lost`, "systemctl restart")
	expect("three", "`petal drive replace /b --drive DRIVE`", "add a node")
}

// TestClearLossAwaitsReturn checks that the status offers --clear-loss only after a brick that was given up has been replaced.
func TestClearLossAwaitsReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agree, second := agreeing(t), start(2)
		second.GetStart().Bricks = [][]byte{append(make([]byte, 15), 2)}
		s := agree(start(1), join("n2"), second, create("one", 1, "stripe"), meta.Command(&metapb.BrickSpace{Node: 2, Incarnation: 1, Path: "/b"}),
			meta.Command(&metapb.BrickFailed{Node: 2, Incarnation: 1}))
		expect := func(s *meta.State, away bool) {
			t.Helper()
			text := fmt.Sprint(NewDisks(s, true).Of(s.Disk("one")).Fix)
			if strings.Contains(text, "--clear-loss") == away || strings.Contains(text, "accept-loss --away-copies n2") != away {
				t.Errorf("the brick is away: %t; the fixes are: %s", away, text)
			}
		}
		giveUp := meta.Command(layout.AcceptLoss([]placement.Brick{{Server: 2}}))
		s.AskToKeep(giveUp)
		s = agree(giveUp)
		expect(s, true)
		if text := fmt.Sprint(Members(metatest.With(t, s, metatest.DownSince(1, 2)), Facts{})); !strings.Contains(text, "--replace n2 --accept-loss") {
			t.Errorf("no replacement of the node would succeed: %s", text)
		}
		expect(agree(meta.Command(&metapb.ReplaceBrick{Node: 2, Incarnation: 1, Path: "/new"})), false)
	})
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

// TestDrainedNodeCanBeRemoved checks that the status offers to remove a node that is down only if it has been drained.
func TestDrainedNodeCanBeRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agree := agreeing(t)
		offered := func(s *meta.State) bool {
			return strings.Contains(fmt.Sprint(Members(s, Facts{Self: 1})), "`petal node remove n3`")
		}
		agree(start(1), join("n2"), start(2), create("d", 1, "mirror"), join("n3"), start(3))
		if offered(agree(meta.Command(&metapb.Reconfigure{Down: []uint32{3}}))) {
			t.Error("the removal is offered before the drain")
		}
		if !offered(agree(meta.Command(&metapb.Drain{Name: "n3"}))) {
			t.Error("the removal is not offered after the drain")
		}
		s := agree(meta.Command(&metapb.Drain{Name: "n2"}), meta.Command(&metapb.Reconfigure{Down: []uint32{2}}))
		if strings.Contains(fmt.Sprint(Members(s, Facts{Self: 1})), "remove n2") {
			t.Error("the removal of a node that still holds data is offered")
		}
	})
}

// TestRepairFailureBlamesNoDrive checks that a failed repair, which lost shards also cause, advises a new drive only if a brick has errors.
func TestRepairFailureBlamesNoDrive(t *testing.T) {
	found := Problems(&meta.State{}, Facts{Cluster: working, Scrub: api.Scrub{Unmended: 4096}})
	for _, f := range found[0].Fixes {
		if strings.Contains(f.Description, "replace") && !strings.Contains(f.Description, "checksum errors") {
			t.Errorf("%s has the fix %q", found[0].Code, f)
		}
	}
}

// TestFixesForALostJournal checks that a brick with the only copy is kept, and that a reload is advised where it suffices.
func TestFixesForALostJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agree := agreeing(t)
		fails := func(incarnation uint64) *metapb.Command {
			return meta.Command(&metapb.BrickFailed{Node: 2, Incarnation: incarnation, JournalFailed: true})
		}
		expect := func(s *meta.State, lacks string, has ...string) {
			t.Helper()
			facts := Facts{Self: 2, Cluster: working, Bricks: []Brick{{Path: "/b", Failed: errors.New("test")}}}
			events := s.Events()
			text := fmt.Sprint(Problems(s, facts), events[len(events)-1].Text)
			if d := s.Disk("one"); d != nil {
				text += fmt.Sprint(NewDisks(s, true).Of(d).Fix)
			}
			if strings.Contains(text, lacks) || slices.ContainsFunc(has, func(x string) bool { return !strings.Contains(text, x) }) {
				t.Errorf("want %q without %q in: %s", has, lacks, text)
			}
		}
		agree(start(1), join("n2"), start(2), create("one", 1, "stripe"), meta.Command(&metapb.BrickSpace{Node: 2, Incarnation: 1, Path: "/b"}))
		expect(agree(fails(1)), "cluster accept-loss")
		expect(agree(fails(1)), "drive replace", "`systemctl restart petal`", "`petal node serve --accept-loss-of /b`", "is restarted")

		again := start(2)
		again.GetStart().BricksFollow = true
		expect(agree(again, meta.Command(&metapb.DeleteDisk{Name: "one"}), fails(2)), "restart",
			"`systemctl reload petal`", "`petal drive replace /b --drive DRIVE --journal-path=`", "is reloaded")
	})
}

// TestLostJournalBesideLostNode checks that a journal is not given up while the other copy is on a node that may never return.
func TestLostJournalBesideLostNode(t *testing.T) {
	testenv.PastLoss(t)
	synctest.Test(t, func(t *testing.T) {
		agree := agreeing(t)
		agree(start(1), join("n2"), start(2), create("one", 1, "mirror"), meta.Command(&metapb.BrickSpace{Node: 2, Incarnation: 1, Path: "/b"}),
			meta.Command(&metapb.BrickFailed{Node: 2, Incarnation: 1, JournalFailed: true}))
		advises := func(s *meta.State, want, not string) {
			t.Helper()
			if text := fmt.Sprint(Problems(s, Facts{Self: 2, Cluster: working, Bricks: []Brick{{Path: "/b", Failed: errors.New("test")}}}),
				NewDisks(s, true).Of(s.Disk("one")).Fix); !strings.Contains(text, want) || strings.Contains(text, not) {
				t.Errorf("want %q without %q in: %s", want, not, text)
			}
		}
		advises(agree(meta.Command(&metapb.BrickFailed{Node: 1, Incarnation: 1})), "petal cluster accept-loss n1`", "--accept-loss-of")
		advises(agree(meta.Command(layout.AcceptLoss([]placement.Brick{{Server: 1}}))), "--accept-loss-of /b", "cluster accept-loss")
	})
}
