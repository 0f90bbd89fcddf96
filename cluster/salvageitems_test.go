package cluster

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

// salvagingState returns a cluster whose third node has returned with its part of some striped disks, which are being filled from it.
func salvagingState(t testing.TB, numDisks, snapshotsEach int) *meta.State {
	s := metatest.ClusterOf(t, 3)
	for _, node := range s.Nodes() {
		node.SetBrick(layout.Brick{ID: meta.ID{byte(node.ID)}})
	}
	for i := range numDisks {
		create := metatest.DiskOf(fmt.Sprint("disk", i), byte(i+1), "stripe")
		create.GetCreateDisk().Links, create.GetCreateDisk().Size = 128, 1<<30
		s = metatest.With(t, s, create)
	}
	for i, d := range s.Disks() {
		for j := range snapshotsEach {
			cut := meta.ID{1, byte(i), byte(j), byte(j >> 8)}
			if err := metatest.CutInPlace(s, s.DiskByID(d.ID), &metapb.CutDisk{Snapshot: fmt.Sprint("s", j)}, cut, nil); err != nil {
				t.Fatal(err)
			}
		}
	}
	giveUp := meta.Command(layout.AcceptLoss([]placement.Brick{{Server: 3}}))
	giveUp.Keeps, giveUp.GetAcceptLoss().Over = true, []uint32{3}
	s = metatest.With(t, s, giveUp)
	for _, d := range s.Disks() {
		s = metatest.With(t, s, meta.Command(&metapb.Salvage{Disk: d.ID[:]}))
	}
	return s
}

// TestSalvageWaitsForUpgrade checks that a salvage which has begun on petal 0.4 pauses with a hint while a node runs that version.
func TestSalvageWaitsForUpgrade(t *testing.T) {
	testenv.PastLoss(t)
	s, n := salvagingState(t, 1, 0), &Node{base: base{self: 3}}
	during, after := n.salvageItems(metatest.AtRelease(s, 5)), n.salvageItems(s)
	if len(after) == 0 || len(during) != len(after) {
		t.Fatalf("there are %d items during the upgrade, and %d after it", len(during), len(after))
	}
	for i := range after {
		if !strings.Contains(during[i].PausedUntil, "petal 0.5") || after[i].PausedUntil != "" {
			t.Fatalf("an item pauses until %q during the upgrade, and until %q after it", during[i].PausedUntil, after[i].PausedUntil)
		}
	}
}

// allocated returns the bytes that a function allocates.
func allocated(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// TestListingJobsCopiesKeptOnce checks that the jobs do not copy the list of kept copies for each salvage or merge.
func TestListingJobsCopiesKeptOnce(t *testing.T) {
	s := salvagingState(t, 4, 0)
	for _, d := range s.Disks() { // as in the round for the sources
		s = metatest.With(t, s, meta.Command(&metapb.UpdateDisk{Name: d.Name, ClearLoss: true}))
	}
	var items []job.Item
	once := allocated(func() { s.Kept() })
	if got := allocated(func() { items = (&Node{base: base{self: 3}}).salvageItems(s) }); got > uint64(len(items))*once/2 {
		t.Errorf("%d salvages take %d bytes, and one list of the copies takes %d", len(items), got, once)
	}
	keeps, merge := s.KeepsReferences(), disks.Merge{Family: s.Disks()[0].Family, Into: 2, From: 2}
	if got := testing.AllocsPerRun(100, func() { keeps(merge) }); got > 0 {
		t.Errorf("each further merge takes %v allocations", got)
	}
}

// BenchmarkNeeded measures the search for the needed copies among 15,000 snapshots with gaps.
func BenchmarkNeeded(b *testing.B) {
	s := salvagingState(b, 30, 500)
	for b.Loop() {
		s.Needed()
	}
	b.ReportMetric(float64(len(s.Kept())), "copies")
}
